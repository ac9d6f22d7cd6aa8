//! Tests the limits of this crate's HTTP client and server against each other.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use http_body_util::Full;
use hyper::{Request, Response, StatusCode, body::Bytes};
use milena_http::{ClientConfig, Connection, ServerConfig, error_chain, read_body};
use tokio::{io::duplex, net::TcpListener};

/// Connects to a server that echoes request bodies.
async fn connect(config: ServerConfig) -> Connection {
    let (client, server) = duplex(1024);
    tokio::spawn(config.serve(server, |request| async move {
        Response::new(Full::new(read_body(request.into_body(), 1024).await.unwrap()))
    }));
    Connection::new(client).await.unwrap()
}

fn request(header_bytes: usize) -> Request<Full<Bytes>> {
    Request::post("/")
        .header("host", "test")
        .header("padding", "x".repeat(header_bytes))
        .body("hello".into())
        .unwrap()
}

#[tokio::test]
async fn response_body_is_limited() {
    let mut connection = connect(ServerConfig::DEFAULT).await;
    assert_eq!(connection.send(request(1), 5).await.unwrap().body(), "hello");
    let error = connection.send(request(1), 4).await.unwrap_err();
    assert!(error.to_string().contains("length limit"), "{error}");
}

#[tokio::test]
async fn request_head_is_limited() {
    let mut connection = connect(ServerConfig { max_head_bytes: 16 * 1024, ..ServerConfig::DEFAULT }).await;
    assert_eq!(connection.send(request(15 * 1024), 5).await.unwrap().status(), StatusCode::OK);
    let response = connection.send(request(20 * 1024), 5).await;
    assert!(!response.is_ok_and(|response| response.status().is_success()));
}

#[tokio::test]
async fn connection_without_keep_alive_serves_one_request() {
    let mut connection = connect(ServerConfig { keep_alive: false, ..ServerConfig::DEFAULT }).await;
    connection.send(request(1), 5).await.unwrap();
    assert!(connection.send(request(1), 5).await.is_err());
}

#[tokio::test]
async fn silent_client_is_disconnected() {
    let (_client, server) = duplex(1024);
    let config = ServerConfig { head_timeout: Duration::from_millis(1), ..ServerConfig::DEFAULT };
    assert!(
        config
            .serve(server, |_| async { Response::<Full<Bytes>>::default() })
            .await
            .unwrap_err()
            .is_timeout()
    );
}

#[tokio::test]
async fn https_only_client_rejects_plain_http() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        ServerConfig::DEFAULT.serve(stream, |_| async { Response::<Full<Bytes>>::default() }).await
    });
    let get = |https_only| {
        let config = ClientConfig {
            ca_pem: None,
            https_only,
            connect_timeout: None,
            idle_timeout: Duration::from_secs(1),
        };
        config.build::<Full<Bytes>>().unwrap().get(url.parse().unwrap())
    };
    let message = error_chain(&get(true).await.unwrap_err());
    assert!(message.contains("unsupported scheme"), "{message}");
    assert_eq!(get(false).await.unwrap().status(), StatusCode::OK);
}
