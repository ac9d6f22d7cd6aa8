//! Broker addresses, and the transport that connects to them.

use std::{fmt, io, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};

/// Number of connection attempts to a bootstrap address. It may be a load balancer that still routes to a dead
/// broker, as a Kubernetes Service does while the API server is down.
const BOOTSTRAP_ATTEMPTS: usize = 8;
/// Time after which the next attempt starts beside a pending one.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);

/// The address of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// The broker id, or `None` for a bootstrap address whose broker is unknown.
    pub broker: Option<i32>,
    /// The host, as advertised by the cluster or given by the user.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_and_port(&self.host, self.port))
    }
}

/// Formats `host:port`, with an IPv6 address in brackets.
pub fn host_and_port(host: &str, port: impl fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// A bidirectional byte stream to a broker.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A transport that opens connections to brokers.
pub trait Dial: Send + Sync {
    /// Opens a connection to a broker. The caller adds TLS and authentication.
    fn dial<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>>;

    /// Opens a connection to a schema registry, which listens on its own port on the broker's host.
    fn dial_registry<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        self.dial(endpoint)
    }
}

/// The default transport: a direct TCP connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

impl Dial for Tcp {
    fn dial<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let attempts = if endpoint.broker.is_none() { BOOTSTRAP_ATTEMPTS } else { 1 };
            let stream =
                first_success(attempts, || TcpStream::connect((endpoint.host.as_str(), endpoint.port)))
                    .await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}

/// Starts up to `attempts` overlapping attempts. Returns the first success, or else the last error.
async fn first_success<T, F: Future<Output = io::Result<T>>>(
    attempts: usize,
    mut start: impl FnMut() -> F,
) -> io::Result<T> {
    let (mut pending, mut left) = (FuturesUnordered::new(), attempts);
    loop {
        if left > 0 {
            left -= 1;
            pending.push(start());
        }
        if let Ok(Some(result)) = timeout(ATTEMPT_DELAY, pending.next()).await
            && (result.is_ok() || left == 0 && pending.is_empty())
        {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, future};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refused_and_hanging_attempts_are_repeated() {
        let refused = || future::err(io::ErrorKind::ConnectionRefused.into()).boxed();
        let mut backends = [refused(), future::pending().boxed(), future::ok(2).boxed()].into_iter();
        assert_eq!(first_success(3, || backends.next().unwrap()).await.unwrap(), 2);
        assert_eq!(first_success(3, refused).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}
