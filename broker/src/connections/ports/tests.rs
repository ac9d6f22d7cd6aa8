//! A broker whose listeners change while clients are connected.

use milena_certificates::tls::{config::client_config, rustls::pki_types::ServerName};
use milena_cluster_protocol::KeyPair;
use milena_crds::listeners::{ServedListeners, ServerCertificate};
use milena_replicas::testing::TEST_TIMEOUT;
use rcgen::{CertifiedKey, generate_simple_self_signed};

use super::*;
use crate::testing;

/// ApiVersions 0, with correlation id 7.
const QUESTION: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 255, 255];

async fn responds(connection: &Connection) -> bool {
    let pending = connection.write_all(&mut [io::IoSlice::new(&QUESTION)]).await;
    let mut response = bytes::BytesMut::with_capacity(4096);
    while pending.is_ok() && response.len() < 8 {
        let readable = tokio::time::timeout(TEST_TIMEOUT, connection.readable()).await.unwrap();
        match readable.and_then(|()| connection.try_read(&mut response)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Ok(read) if read > 0 => {}
            _ => return false,
        }
    }
    response.get(4..8) == Some(&[0, 0, 0, 7])
}

async fn connect(port: u16) -> io::Result<Connection> {
    Connection::open("127.0.0.1", port, TEST_TIMEOUT).await
}

/// Connects, retrying until the port is open.
async fn patiently(port: u16) -> Connection {
    let connected = async {
        loop {
            match connect(port).await {
                Ok(connection) => return connection,
                Err(_) => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, connected).await.unwrap()
}

fn certificate() -> (ServerCertificate, String) {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (cert.pem(), signing_key.serialize_pem());
    (ServerCertificate { certificate: certificate.clone(), key, client_authorities: None }, certificate)
}

async fn encrypted(port: u16, authority: &str) -> io::Result<Connection> {
    let name = ServerName::try_from("localhost").unwrap();
    patiently(port).await.connect_tls(client_config(authority.as_bytes()).unwrap(), name, TEST_TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listeners_are_opened_changed_and_closed_while_the_others_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let control = testing::cluster(folder.path());
    let broker = testing::broker_of(&control, 0, folder.path(), &KeyPair::generate().unwrap());
    let socket = Listener::bind(([127, 0, 0, 1], 0).into(), "").await.unwrap();
    let (first, stop) = (socket.address().port(), watch::Sender::new(false));
    let free = Listener::bind(([127, 0, 0, 1], 0).into(), "").await.unwrap().address().port();
    let server = tokio::spawn(serve_clients(vec![socket], broker, stop.subscribe()));
    let plain = patiently(first).await;
    assert!(responds(&plain).await);

    let want = |listeners: Vec<ServedListener>| {
        let served = Some(Arc::new(ServedListeners { listeners }));
        control.set_listeners(0, WantedListeners { served, refused: None });
    };
    let with_tls =
        |tls| ServedListener { name: "tls".to_owned(), tls: Some(tls), ..ListenerState::plain(free) };
    let (old, old_authority) = certificate();
    want(vec![ListenerState::plain(first), with_tls(old)]);
    let before = encrypted(free, &old_authority).await.unwrap();
    assert!(responds(&before).await && responds(&plain).await);

    // A new certificate applies to new connections only.
    let (new, new_authority) = certificate();
    want(vec![ListenerState::plain(first), with_tls(new.clone())]);
    let renewed = async { while encrypted(free, &new_authority).await.is_err() {} };
    tokio::time::timeout(TEST_TIMEOUT, renewed).await.unwrap();
    assert!(responds(&before).await);

    // Removing the plaintext listener closes its connections.
    want(vec![with_tls(new)]);
    let closed = async { while responds(&plain).await || connect(first).await.is_ok() {} };
    tokio::time::timeout(TEST_TIMEOUT, closed).await.unwrap();
    assert!(responds(&before).await);
    stop.send_replace(true);
    tokio::time::timeout(TEST_TIMEOUT, server).await.unwrap().unwrap();
}
