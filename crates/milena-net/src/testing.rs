//! Connections for tests.
#![allow(clippy::unwrap_used, reason = "a test ends where something is missing")]

use std::time::Duration;

use tokio::net::TcpStream;

use crate::{Connection, Listener};

/// So long is waited for what has to happen, however slow the machine is: only a failure takes it.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(240);

/// Both ends of a connection, for tests: the one that was accepted comes second.
pub async fn pair() -> (Connection, Connection) {
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "").await.unwrap();
    let tcp = TcpStream::connect(listener.address()).await.unwrap();
    let one = Connection::new(tcp, listener.address()).unwrap();
    let other = listener.accept().await.unwrap();
    [&one, &other].iter().for_each(|end| end.tcp.set_nodelay(true).unwrap());
    (one, other)
}

/// The same, encrypted.
#[cfg(test)]
pub async fn encrypted_pair() -> (Connection, Connection) {
    let (one, other) = pair().await;
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (cert, key) = (cert.pem(), signing_key.serialize_pem());
    let server = milena_tls::config::server_config(cert.as_bytes(), key.as_bytes(), None).unwrap();
    let client = milena_tls::config::client_config(cert.as_bytes()).unwrap();
    let (patience, name) =
        (TEST_TIMEOUT, milena_tls::rustls::pki_types::ServerName::try_from("localhost").unwrap());
    tokio::try_join!(one.connect_tls(client, name, patience), other.accept_tls(server, patience)).unwrap()
}
