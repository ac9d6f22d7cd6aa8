//! An address on which connections are accepted. A broker may have several.

use std::{io, net::SocketAddr};

use tokio::net::TcpListener;

use super::Connection;

/// Accepts connections on one address.
#[derive(Debug)]
pub struct Listener {
    tcp: TcpListener,
    address: SocketAddr,
}

impl Listener {
    /// Listens on an address, which `flag` of the command line chooses.
    ///
    /// # Errors
    /// Why that is not possible, and what to do.
    pub async fn bind(address: SocketAddr, flag: &str) -> Result<Listener, String> {
        let bound = async {
            let tcp = TcpListener::bind(address).await?;
            Ok(Listener { address: tcp.local_addr()?, tcp })
        };
        bound.await.map_err(|error: io::Error| match error.kind() {
            io::ErrorKind::AddrInUse => {
                format!("cannot listen on {address}: another program does (choose another port with {flag})")
            }
            io::ErrorKind::PermissionDenied => {
                format!(
                    "cannot listen on {address}: not permitted (ports below 1024 need privileges; see {flag})"
                )
            }
            io::ErrorKind::AddrNotAvailable => {
                format!("cannot listen on {address}: this machine has no such address (see {flag})")
            }
            _ => format!("cannot listen on {address}: {error}"),
        })
    }

    /// The address, with the port that the system chose where none was asked for.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The next connection.
    ///
    /// # Errors
    /// What the system says: most likely that too many files are open.
    pub async fn accept(&self) -> io::Result<Connection> {
        loop {
            let (tcp, remote) = self.tcp.accept().await?;
            // A connection that has ended already is passed over.
            if let Ok(connection) = Connection::new(tcp, remote) {
                return Ok(connection);
            }
        }
    }
}
