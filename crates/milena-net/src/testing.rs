//! Connection pairs for tests.
#![allow(clippy::unwrap_used, reason = "test helpers panic on failure")]

use std::time::Duration;

use tokio::net::TcpStream;

use crate::{Connection, Listener};

/// Timeout for events that must happen. It is long enough for a slow machine, and only a failing test reaches
/// it.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(240);

/// Returns both ends of a loopback connection: the client, then the server.
pub async fn pair() -> (Connection, Connection) {
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "").await.unwrap();
    let tcp = TcpStream::connect(listener.address()).await.unwrap();
    let one = Connection::new(tcp, listener.address()).unwrap();
    let other = listener.accept().await.unwrap();
    [&one, &other].iter().for_each(|end| end.tcp.set_nodelay(true).unwrap());
    (one, other)
}

/// Like [`pair`], but with TLS.
#[cfg(test)]
pub(crate) async fn encrypted_pair() -> (Connection, Connection) {
    let (one, other) = pair().await;
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (cert, key) = (cert.pem(), signing_key.serialize_pem());
    let server =
        milena_certificates::tls::config::server_config(cert.as_bytes(), key.as_bytes(), None).unwrap();
    let client = milena_certificates::tls::config::client_config(cert.as_bytes()).unwrap();
    let (time_limit, name) = (
        TEST_TIMEOUT,
        milena_certificates::tls::rustls::pki_types::ServerName::try_from("localhost").unwrap(),
    );
    tokio::try_join!(one.connect_tls(client, name, time_limit), other.accept_tls(server, time_limit)).unwrap()
}
