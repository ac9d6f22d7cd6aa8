//! Ports that a container opens, and connections that it passes on.

use std::time::Duration;

use tokio::{
    io::{AsyncWriteExt as _, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{launch::socket_address, orders::read_line};
use crate::{Done, plan::listeners::Address};

/// Before a container that is not there is tried again.
pub const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Another container is taken for gone where it has not answered after so long.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection on which lines are spoken.
pub type Lines = BufReader<TcpStream>;

/// Opens a port of `listeners`.
pub async fn bind(address: &Address) -> Done<TcpListener> {
    let bound = TcpListener::bind(socket_address(address)).await;
    Ok(bound.map_err(|error| format!("cannot listen on port {}: {error}", address.port))?)
}

/// Has each connection attended to by a task of its own, from now on.
pub fn attend_to_each<F>(listener: TcpListener, attend: impl Fn(Lines) -> F + Send + 'static)
where
    F: Future<Output = Option<()>> + Send + 'static,
{
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let _ = stream.set_nodelay(true);
                    tokio::spawn(attend(BufReader::new(stream)));
                }
                // Out of files, for now.
                Err(_) => sleep(RECONNECT_PAUSE).await,
            }
        }
    });
}

/// None where nothing is there.
pub async fn connect(address: &Address) -> Option<Lines> {
    let host = if address.host.is_empty() { "localhost" } else { &address.host };
    let stream = timeout(ANSWER_TIMEOUT, TcpStream::connect((host, address.port))).await.ok()?.ok()?;
    stream.set_nodelay(true).ok()?;
    Some(BufReader::new(stream))
}

/// None where the connection has ended.
pub async fn write_line(stream: &mut Lines, line: &str) -> Option<()> {
    stream.write_all(format!("{line}\n").as_bytes()).await.ok()
}

/// Says a line; the answer is the next one.
pub async fn ask(stream: &mut Lines, line: &str) -> Option<String> {
    write_line(stream, line).await?;
    timeout(ANSWER_TIMEOUT, read_line(stream)).await.ok().filter(|answer| !answer.is_empty())
}

/// Passes bytes both ways until both ends are done.
pub async fn relay(mut client: Lines, mut server: Lines) -> Option<()> {
    copy_bidirectional(&mut client, &mut server).await.ok().map(drop)
}

/// That port in this container.
pub fn on_loopback(port: u16) -> Address {
    Address { host: "127.0.0.1".to_owned(), port }
}
