//! A listening TCP socket. A broker may have several.

use std::{
    io,
    net::{Ipv6Addr, SocketAddr},
};

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

use super::Connection;

/// Default length of the accept queue, which is Linux's default maximum.
const BACKLOG: u16 = 4096;
/// Start of every error of [`Listener::bind`]. `pytest-milena` matches it too, so it must not change.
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

/// Accepts connections on one address.
#[derive(Debug)]
pub struct Listener {
    tcp: TcpListener,
    address: SocketAddr,
}

impl Listener {
    /// Listens on `address`, where `[::]` means all IPv4 and IPv6 addresses. `flag` is the command-line flag
    /// that sets the address, for error messages.
    ///
    /// # Errors
    /// Returns a message that explains the failure and how to fix it.
    pub async fn bind(address: SocketAddr, flag: &str) -> Result<Listener, String> {
        let bound = async {
            let tcp = match address.ip() == Ipv6Addr::UNSPECIFIED {
                true => bind_both_families(address.port())?.listen(BACKLOG.into())?,
                false => TcpListener::bind(address).await?,
            };
            SockRef::from(&tcp).listen(BACKLOG.into())?;
            Ok(Listener { address: tcp.local_addr()?, tcp })
        };
        bound.await.map_err(|error: io::Error| match error.kind() {
            io::ErrorKind::AddrInUse => {
                format!("{BIND_FAILED} {address}: address already in use (choose another port with {flag})")
            }
            io::ErrorKind::PermissionDenied => {
                format!(
                    "{BIND_FAILED} {address}: permission denied (ports below 1024 need privileges; see {flag})"
                )
            }
            io::ErrorKind::AddrNotAvailable => {
                format!("{BIND_FAILED} {address}: the address is not assigned to this host (see {flag})")
            }
            _ => format!("{BIND_FAILED} {address}: {error}"),
        })
    }

    /// Returns whether an error message comes from [`Listener::bind`].
    pub fn is_bind_error(message: &str) -> bool {
        message.starts_with(BIND_FAILED)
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
        SockRef::from(&self.tcp).listen(connections)
    }

    /// Accepts the next connection.
    ///
    /// # Errors
    /// Returns the operating system's error, most likely that too many files are open.
    pub async fn accept(&self) -> io::Result<Connection> {
        loop {
            let (tcp, remote) = self.tcp.accept().await?;
            // Skip a connection that is already closed.
            if let Ok(connection) = Connection::new(tcp, remote) {
                return Ok(connection);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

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
