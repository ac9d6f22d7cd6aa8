//! TCP helpers for listening, connecting and proxying.

use std::time::Duration;

use tokio::{
    io::{AsyncWriteExt as _, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{control::read_line, launch::socket_address};
use crate::{CliResult, plan::listeners::Address};

/// Delay before retrying an unreachable container.
pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Time without a response after which another container is considered down.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A buffered connection for the line-based protocol between the containers of a cluster.
pub(crate) type Lines = BufReader<TcpStream>;

/// Binds an address from `listeners`.
pub(crate) async fn bind(address: &Address) -> CliResult<TcpListener> {
    let bound = TcpListener::bind(socket_address(address)).await;
    Ok(bound.map_err(|error| format!("cannot listen on port {}: {error}", address.port))?)
}

/// Accepts connections in the background and handles each in its own task.
pub(crate) fn spawn_accept_loop<F>(listener: TcpListener, handle: impl Fn(Lines) -> F + Send + 'static)
where
    F: Future<Output = Option<()>> + Send + 'static,
{
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let _ = stream.set_nodelay(true);
                    tokio::spawn(handle(BufReader::new(stream)));
                }
                // Wait and retry. The process has most likely run out of file descriptors, which is
                // temporary.
                Err(_) => sleep(RECONNECT_PAUSE).await,
            }
        }
    });
}

/// Connects to an address. Returns `None` on failure or timeout.
pub(crate) async fn connect(address: &Address) -> Option<Lines> {
    let host = if address.host.is_empty() { "localhost" } else { &address.host };
    let stream = timeout(RESPONSE_TIMEOUT, TcpStream::connect((host, address.port))).await.ok()?.ok()?;
    stream.set_nodelay(true).ok()?;
    Some(BufReader::new(stream))
}

/// Writes a line. Returns `None` if the connection is closed.
pub(crate) async fn write_line(stream: &mut Lines, line: &str) -> Option<()> {
    stream.write_all(format!("{line}\n").as_bytes()).await.ok()
}

/// Sends a line and returns the response line.
pub(crate) async fn send_request(stream: &mut Lines, line: &str) -> Option<String> {
    write_line(stream, line).await?;
    timeout(RESPONSE_TIMEOUT, read_line(stream)).await.ok().filter(|response| !response.is_empty())
}

/// Copies bytes in both directions until both sides have closed.
pub(crate) async fn relay(mut client: Lines, mut server: Lines) -> Option<()> {
    copy_bidirectional(&mut client, &mut server).await.ok().map(drop)
}

/// Returns the loopback address with this port.
pub(crate) fn on_loopback(port: u16) -> Address {
    Address { host: "127.0.0.1".to_owned(), port }
}
