//! The server side of a connection.

use std::{convert::Infallible, time::Duration};

use hyper::{
    Request, Response,
    body::{Body, Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{self, AsyncRead, AsyncWrite},
    time::timeout,
};

/// The smallest buffer that hyper accepts, in bytes.
const MIN_HEAD_BYTES: usize = 8192;
/// Time for which input is discarded after the last response.
const LINGER: Duration = Duration::from_secs(2);

/// Limits of an HTTP server's connections.
#[derive(Clone, Copy, Debug)]
pub struct ServerConfig {
    /// Maximum size of a request line with its headers, in bytes.
    pub max_head_bytes: usize,
    /// Time limit for receiving the headers of a request.
    pub head_timeout: Duration,
    /// Whether a connection may carry more than one request.
    pub keep_alive: bool,
}

impl ServerConfig {
    /// The defaults of hyper.
    pub const DEFAULT: ServerConfig =
        ServerConfig { max_head_bytes: 408 * 1024, head_timeout: Duration::from_secs(30), keep_alive: true };

    /// Returns hyper's connection builder with these limits.
    pub fn builder(self) -> http1::Builder {
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(self.head_timeout)
            .max_buf_size(self.max_head_bytes.max(MIN_HEAD_BYTES))
            .keep_alive(self.keep_alive);
        builder
    }

    /// Passes each request on the stream to `handle`, until the connection closes.
    ///
    /// # Errors
    /// The connection failed, or the client exceeded a limit.
    pub async fn serve<B, F>(
        self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        handle: impl Fn(Request<Incoming>) -> F,
    ) -> hyper::Result<()>
    where
        B: Body<Data = Bytes, Error = Infallible> + 'static,
        F: Future<Output = Response<B>>,
    {
        let service = service_fn(move |request| {
            let response = handle(request);
            async move { Ok::<_, Infallible>(response.await) }
        });
        self.builder().serve_connection(TokioIo::new(&mut stream), service).await?;
        // A client that is still sending a rejected request would get a reset instead of the response.
        let _ = timeout(LINGER, io::copy(&mut stream, &mut io::sink())).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn client_can_finish_sending_a_rejected_request() {
        let (mut client, server) = io::duplex(1024);
        let send = async move {
            client.write_all(b"POST / HTTP/1.1\r\ncontent-length: 100000\r\n\r\n").await?;
            client.read_to_end(&mut Vec::new()).await?;
            client.write_all(&vec![0; 100_000]).await
        };
        let (served, sent) = tokio::join!(
            ServerConfig::DEFAULT.serve(server, |_| async { Response::new(String::new()) }),
            send
        );
        served.unwrap();
        sent.unwrap();
    }
}
