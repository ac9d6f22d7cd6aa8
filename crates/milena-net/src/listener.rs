//! A listening TCP socket. A broker may have several.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use futures::future::OptionFuture;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};
use tracing::warn;

use super::{Connection, Peer};

/// Default length of the accept queue, which is Linux's default maximum.
const BACKLOG: u16 = 4096;
/// Start of every [`BindError`]'s message. It must not change, because `pytest-milena` sees only the output of the
/// broker's process and matches this text.
const BIND_FAILED: &str = "cannot listen on";

/// Maps the wildcard addresses `0.0.0.0` and `[::]` to the dual-stack wildcard, or to `0.0.0.0` if the kernel
/// has no IPv6. Returns any other address unchanged.
pub fn with_both_families(address: SocketAddr) -> SocketAddr {
    if !address.ip().is_unspecified() {
        return address;
    }
    match bind_both_families(0) {
        Ok(_) => (Ipv6Addr::UNSPECIFIED, address.port()).into(),
        Err(_) => ([0, 0, 0, 0], address.port()).into(),
    }
}

/// Binds a dual-stack socket to `[::]`, regardless of `net.ipv6.bindv6only`.
fn bind_both_families(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v6()?;
    SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    Ok(socket)
}

/// Binds `::1` if `address` includes 127.0.0.1, because `localhost` can resolve to either. A failure is not an
/// error, because the host may have no IPv6.
async fn bind_ipv6_loopback(address: SocketAddr) -> Option<TcpListener> {
    if address.ip() != Ipv4Addr::LOCALHOST && address.ip() != Ipv4Addr::UNSPECIFIED {
        return None;
    }
    let port = address.port();
    let bound = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await;
    if bound.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
        warn!("[::1]:{port} is in use, so clients of localhost:{port} may reach another program");
    }
    bound.ok()
}

/// A failure to listen on an address. The message explains how to fix it.
#[derive(Debug, thiserror::Error)]
#[error("{BIND_FAILED} {address}: {reason}")]
pub struct BindError {
    address: SocketAddr,
    reason: String,
}

impl From<BindError> for String {
    fn from(error: BindError) -> String {
        error.to_string()
    }
}

/// Accepts connections on one port.
#[derive(Debug)]
pub struct Listener {
    tcp: TcpListener,
    ipv6_loopback: Option<TcpListener>,
    address: SocketAddr,
}

impl Listener {
    /// Listens on `address`, where `[::]` means all IPv4 and IPv6 addresses, and 127.0.0.1 includes `::1` if
    /// possible. `flag` is the command-line flag that sets the address, for error messages.
    ///
    /// # Errors
    /// The address is in use, needs privileges, or does not belong to this host.
    pub async fn bind(address: SocketAddr, flag: &str) -> Result<Listener, BindError> {
        let bound = async {
            let tcp = match address.ip() == Ipv6Addr::UNSPECIFIED {
                true => bind_both_families(address.port())?.listen(BACKLOG.into())?,
                false => TcpListener::bind(address).await?,
            };
            let address = tcp.local_addr()?;
            let listener = Listener { tcp, ipv6_loopback: bind_ipv6_loopback(address).await, address };
            listener.set_backlog(BACKLOG.into())?;
            Ok(listener)
        };
        bound.await.map_err(|error: io::Error| {
            let reason = match error.kind() {
                io::ErrorKind::AddrInUse => {
                    format!("address already in use (choose another port with {flag})")
                }
                io::ErrorKind::PermissionDenied => {
                    format!("permission denied (ports below 1024 need privileges; see {flag})")
                }
                io::ErrorKind::AddrNotAvailable => {
                    format!("the address is not assigned to this host (see {flag})")
                }
                _ => error.to_string(),
            };
            BindError { address, reason }
        })
    }

    /// Returns the bound address, including the assigned port if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the length of the accept queue.
    ///
    /// # Errors
    /// Returns the socket's error.
    pub fn set_backlog(&self, connections: i32) -> io::Result<()> {
        self.ipv6_loopback
            .iter()
            .chain([&self.tcp])
            .try_for_each(|tcp| SockRef::from(tcp).listen(connections))
    }

    /// Accepts the next connection.
    ///
    /// # Errors
    /// Returns the operating system's error, most likely that too many files are open.
    pub async fn accept(&self) -> io::Result<Connection> {
        loop {
            let ipv6 = OptionFuture::from(self.ipv6_loopback.as_ref().map(TcpListener::accept));
            let (tcp, remote) = tokio::select! {
                accepted = self.tcp.accept() => accepted?,
                Some(accepted) = ipv6 => {
                    // ACLs, quotas and zones for 127.0.0.1 must apply however a client resolves `localhost`.
                    let as_ipv4 = |address: SocketAddr| (Ipv4Addr::LOCALHOST, address.port()).into();
                    let (tcp, remote) = accepted?;
                    return Ok(Connection::with_peer(tcp, Peer::new(as_ipv4(remote), as_ipv4(self.address))));
                }
            };
            // Skip a connection that is already closed.
            if let Ok(connection) = Connection::new(tcp, remote) {
                return Ok(connection);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use tokio::net::TcpStream;

    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn accept_queue_holds_a_burst_of_connections() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "").await.unwrap();
        listener.set_backlog(300).unwrap();
        for _ in 0..300 {
            std::net::TcpStream::connect_timeout(&listener.address(), crate::testing::TEST_TIMEOUT).unwrap();
        }
    }

    #[tokio::test]
    async fn busy_port_is_a_bind_error() {
        let first = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), "").await.unwrap();
        let address = first.address();
        let message =
            format!("cannot listen on {address}: address already in use (choose another port with --listen)");
        assert_eq!(Listener::bind(address, "--listen").await.unwrap_err().to_string(), message);
    }

    #[tokio::test]
    async fn both_loopback_addresses_are_one_host() {
        if TcpListener::bind("[::1]:0").await.is_err() {
            return;
        }
        let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), "").await.unwrap();
        for host in ["::1", "127.0.0.1"] {
            let client = TcpStream::connect((host, listener.address().port())).await.unwrap();
            let accepted = listener.accept().await.unwrap();
            let remote = (Ipv4Addr::LOCALHOST, client.local_addr().unwrap().port()).into();
            assert_eq!((accepted.peer().remote, accepted.peer().local), (remote, listener.address()));
        }
    }

    #[tokio::test]
    async fn busy_ipv6_loopback_is_not_an_error() {
        let port = milena_test_support::standalone::free_ports(1);
        let _other = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await;
        let listener = Listener::bind((Ipv4Addr::LOCALHOST, port).into(), "").await.unwrap();
        let _client = TcpStream::connect(listener.address()).await.unwrap();
        listener.accept().await.unwrap();
    }

    #[tokio::test]
    async fn dual_stack_listener_reports_unmapped_addresses() {
        let one: SocketAddr = "10.0.0.1:9092".parse().unwrap();
        assert_eq!(with_both_families(one), one);
        let listener = Listener::bind(with_both_families(([0, 0, 0, 0], 0).into()), "").await.unwrap();
        let has_ipv6 = TcpListener::bind("[::1]:0").await.is_ok();
        let ipv6 = has_ipv6.then_some(IpAddr::from(Ipv6Addr::LOCALHOST));
        for host in ipv6.into_iter().chain([Ipv4Addr::LOCALHOST.into()]) {
            let client = TcpStream::connect((host, listener.address().port())).await.unwrap();
            let accepted = listener.accept().await.unwrap();
            assert_eq!(accepted.peer().remote, client.local_addr().unwrap());
            assert_eq!(accepted.peer().local, client.peer_addr().unwrap());
        }
    }
}
