//! TCP connections that leave a dead API server within seconds, but wait for a slow one.
//!
//! A highly available control plane has several servers behind one virtual IP. A server that vanishes with its
//! zone closes no connection, and still gets new connections for a while. A request timeout cannot tell that from
//! overload. TCP can, because the kernel of an overloaded server still acknowledges packets.

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Fuse, select_all},
};
use hyper::Uri;
use hyper_util::{
    client::legacy::connect::{Connected, Connection, HttpConnector},
    rt::TokioIo,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::watch,
    time::{sleep, timeout},
};
use tower::{ServiceExt as _, service_fn, util::BoxCloneSyncService};

/// Time without a TCP acknowledgment after which a server counts as dead.
const DEAD_AFTER: Duration = Duration::from_secs(3);
/// Idle time before a keepalive probe, and interval between probes.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// Number of unacknowledged keepalive probes that add up to [`DEAD_AFTER`].
const KEEPALIVE_PROBES: u32 = 2;
/// Delay between concurrent connection attempts, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of concurrent connection attempts. The virtual IP may send each one to the dead server.
const ATTEMPTS: u32 = 8;
/// Time limit for all attempts together, including DNS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Size in bytes up to which a request fits into the receive buffer of a server that does not read it yet.
const SMALL_REQUEST: usize = 32 * 1024;

/// The kind of network between a client and the API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Network {
    /// A cluster's own network, where seconds of silence mean that the server is dead.
    Cluster,
    /// A user's network, such as Wi-Fi or a VPN, which may pause and recover.
    Remote,
}

/// Returns a connector for one connection pool.
pub(crate) fn connector(network: Network) -> BoxCloneSyncService<Uri, TokioIo<Stream>, io::Error> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    if network == Network::Cluster {
        tcp.set_keepalive(Some(KEEPALIVE));
        tcp.set_keepalive_interval(Some(KEEPALIVE));
        tcp.set_keepalive_retries(Some(KEEPALIVE_PROBES));
    }
    let timeouts = watch::Sender::new(());
    BoxCloneSyncService::new(service_fn(move |uri: Uri| {
        let (tcp, timeouts) = (tcp.clone(), timeouts.clone());
        async move {
            let connect = || tcp.clone().oneshot(uri.clone());
            let socket = match network {
                Network::Cluster => timeout(CONNECT_TIMEOUT, race(connect)).await?,
                Network::Remote => connect().await,
            };
            Ok(TokioIo::new(Stream::new(socket.map_err(io::Error::other)?.into_inner(), network, timeouts)))
        }
    }))
}

/// Starts another attempt whenever [`ATTEMPT_DELAY`] has passed, and returns the first result.
async fn race<F: Future>(attempt: impl Fn() -> F) -> F::Output {
    let attempt = &attempt;
    let delayed = |number| async move {
        sleep(ATTEMPT_DELAY * number).await;
        attempt().await
    };
    select_all((0..ATTEMPTS).map(delayed).map(Box::pin)).await.0
}

/// A connection that fails when any connection of its pool times out.
///
/// The virtual IP hides which connections lead to the same server. Without this, a retry could take another dead
/// connection from the pool and wait all over again.
pub(crate) struct Stream {
    socket: TcpStream,
    network: Network,
    /// Announces a timeout to the pool's other connections.
    timeouts: watch::Sender<()>,
    /// Completes at the first timeout since this connection was opened.
    pool_timeout: Fuse<BoxFuture<'static, ()>>,
    /// Bytes written since the server last sent data.
    request_bytes: usize,
}

impl Stream {
    fn new(socket: TcpStream, network: Network, timeouts: watch::Sender<()>) -> Stream {
        let mut announced = timeouts.subscribe();
        let pool_timeout = async move { announced.changed().await.unwrap_or_default() }.boxed().fuse();
        Stream { socket, network, timeouts, pool_timeout, request_bytes: 0 }
    }

    /// Announces a timeout to the pool.
    fn report<T>(&self, result: io::Result<T>) -> io::Result<T> {
        // The kernel reports a timeout as the last ICMP error, if there was one.
        use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
        result.inspect_err(|error| {
            if matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable) {
                self.timeouts.send_replace(());
            }
        })
    }

    /// Limits the time for which written data may stay unacknowledged, because keepalive covers only idle
    /// connections. Large requests are exempt: Linux also applies the limit while the server's receive buffer is
    /// full, which would abort a request that merely waits in the server's queue.
    fn limit_retransmission(&self) {
        let is_limited = self.network == Network::Cluster && self.request_bytes <= SMALL_REQUEST;
        if let Err(error) = set_user_timeout(&self.socket, is_limited.then_some(DEAD_AFTER)) {
            tracing::debug!(%error, "cannot set TCP_USER_TIMEOUT");
        }
    }
}

#[cfg(target_os = "linux")]
fn set_user_timeout(socket: &TcpStream, limit: Option<Duration>) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_user_timeout(limit)
}

#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_: &TcpStream, _: Option<Duration>) -> io::Result<()> {
    Ok(())
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // hyper also reads from idle connections, so this removes them from the pool.
        if self.pool_timeout.poll_unpin(cx).is_ready() {
            let text = "another connection to the API server timed out";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, text)));
        }
        let result = ready!(Pin::new(&mut self.socket).poll_read(cx, buffer));
        self.request_bytes = 0;
        Poll::Ready(self.report(result))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.socket).poll_write(cx, bytes));
        let written = self.report(result)?;
        self.request_bytes = self.request_bytes.saturating_add(written);
        self.limit_retransmission();
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.socket.connected()
    }
}
