//! Sets the socket options of a connection.

use std::{io, time::Duration};

use milena_config::BrokerConfig;
use milena_system::{set_congestion_control, set_unsent_limit};
use socket2::SockRef;
use tokio::net::TcpStream;
use tracing::debug;

/// Congestion control algorithm for same-host connections, which see no congestion.
///
/// A default that paces packets (BBR) would wait for a timer every 64 KiB. Reno sends as fast as the peer
/// reads and is always available.
const SAME_HOST_CONGESTION_CONTROL: &str = "reno";

/// Minimum limit on a connection's unsent bytes. With a much lower limit, the writer would be woken for every
/// packet.
const MIN_UNSENT_BYTES: usize = 16 * 1024;

/// Sets `TCP_NODELAY` and the configured buffer sizes. `open` is the number of open connections.
///
/// If the kernel rejects a size, the previous size stays, because the connection works with any.
///
/// # Errors
/// Fails if the connection is already closed.
pub(crate) fn prepare(stream: &TcpStream, config: &BrokerConfig, open: usize) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let sizes = [
        size(config.send_buffer)
            .map(|bytes| ("socket.send.buffer.bytes", socket.set_send_buffer_size(bytes))),
        size(config.receive_buffer)
            .map(|bytes| ("socket.receive.buffer.bytes", socket.set_recv_buffer_size(bytes))),
        unsent(config, open).map(|bytes| ("milena.socket.unsent.bytes", set_unsent_limit(stream, bytes))),
    ];
    for (setting, result) in sizes.into_iter().flatten() {
        if let Err(error) = result {
            debug!(setting, %error, "failed to set the socket option; keeping the default");
        }
    }
    if is_same_host(stream)?
        && let Err(error) = set_congestion_control(stream, SAME_HOST_CONGESTION_CONTROL)
    {
        debug!(%error, "failed to set congestion control for a same-host connection; keeping the default");
    }
    Ok(())
}

/// Limits the receive buffer to `bytes`. Keeps the previous size if the kernel rejects the new size.
pub(crate) fn limit_receive_buffer(stream: &TcpStream, bytes: usize) {
    // The kernel doubles the requested size.
    if let Err(error) = SockRef::from(stream).set_recv_buffer_size(bytes / 2) {
        debug!(%error, "failed to limit the receive buffer; keeping the default size");
    }
}

/// Makes closing the socket send a reset.
pub(crate) fn reset_on_close(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_linger(Some(Duration::ZERO))
}

/// Returns whether both ends of the connection are on this host.
fn is_same_host(stream: &TcpStream) -> io::Result<bool> {
    let (local, peer) = (stream.local_addr()?.ip(), stream.peer_addr()?.ip());
    Ok(local == peer || peer.to_canonical().is_loopback())
}

/// Returns the limit on unsent bytes (`TCP_NOTSENT_LOWAT`) for a new connection when `open` connections are
/// open.
///
/// The limit is the budget for all connections divided by `open`, but at least `MIN_UNSENT_BYTES`. If N
/// connections are opened one after another and all stall, they hold 1 + 1/2 + … + 1/N times the budget. That
/// is about ln(N) times the budget, plus what the minimum adds.
fn unsent(config: &BrokerConfig, open: usize) -> Option<u32> {
    let part = config.queued_unsent_bytes.checked_div(open).unwrap_or(usize::MAX).max(MIN_UNSENT_BYTES);
    let part = u32::try_from(part).unwrap_or(u32::MAX);
    (config.unsent_bytes > 0).then(|| config.unsent_bytes.min(part))
}

/// Returns the configured size, or `None` for -1, which keeps the operating system's default.
fn size(bytes: i32) -> Option<usize> {
    usize::try_from(bytes).ok()
}

#[cfg(test)]
mod tests {
    use milena_config::Values;

    use super::*;

    fn config(set: &[(&str, &str)]) -> BrokerConfig {
        let values = set.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
        BrokerConfig::new(Values::new(values).unwrap())
    }

    #[test]
    fn unsent_limit_shrinks_with_more_connections() {
        let defaults = config(&[]);
        let parts = [(0, 262_144), (256, 262_144), (512, 131_072), (4096, 16_384), (10_000, 16_384)];
        for (open, part) in parts {
            assert_eq!(unsent(&defaults, open), Some(part), "{open}");
        }
        let all: u64 = (1..=10_000).filter_map(|open| unsent(&defaults, open)).map(u64::from).sum();
        assert!(all < 350 << 20, "{all} bytes for 10,000 clients that read nothing");
        assert_eq!(unsent(&config(&[("milena.socket.unsent.bytes", "5000")]), 10_000), Some(5000));
        assert_eq!(unsent(&config(&[("milena.socket.unsent.bytes", "0")]), 10_000), None);
        assert_eq!(unsent(&config(&[("milena.queued.max.unsent.bytes", "1")]), 1), Some(16_384));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn configured_socket_options_are_applied() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = SockRef::from(&stream);
        let before = (socket.send_buffer_size().unwrap(), socket.recv_buffer_size().unwrap());
        let linux_options =
            || (socket.tcp_notsent_lowat().unwrap(), rustix::net::sockopt::tcp_congestion(&stream).unwrap());
        let unchanged = milena_test_support::platform::uses_fallbacks().then(linux_options);
        let expected = |unsent| unchanged.clone().unwrap_or_else(|| (unsent, "reno".to_owned()));
        prepare(&stream, &BrokerConfig::new(Values::default()), 1).unwrap();
        assert_eq!((socket.send_buffer_size().unwrap(), socket.recv_buffer_size().unwrap()), before);
        assert_eq!(linux_options(), expected(262_144));

        let set = [
            ("socket.send.buffer.bytes", "40000"),
            ("socket.receive.buffer.bytes", "50000"),
            ("milena.socket.unsent.bytes", "5000"),
        ];
        prepare(&stream, &config(&set), 1).unwrap();
        // The kernel doubles the requested size for its own bookkeeping.
        assert_eq!(
            (socket.send_buffer_size().unwrap(), socket.recv_buffer_size().unwrap()),
            (80_000, 100_000)
        );
        assert_eq!(linux_options(), expected(5000));
    }
}
