use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        ApiKey, ApiVersionsRequest, MetadataRequest, RequestHeader, SaslAuthenticateRequest,
        SaslAuthenticateResponse, SaslHandshakeRequest,
    },
    protocol::{Decodable, Encodable, Request, StrBytes},
};
use milena_auth::scram::user_credentials;
use milena_config::{BrokerConfig, Values};
use milena_control::cluster::{ClusterImage, Users};
use milena_crds::listeners::ServedListener;
use milena_net::{Addresses, testing::pair};
use milena_replicas::View;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt},
    sync::watch,
};

use super::*;
use crate::{connections::client, testing};

// Kafka's codes of UNSUPPORTED_SASL_MECHANISM, ILLEGAL_SASL_STATE and SASL_AUTHENTICATION_FAILED.
const UNSUPPORTED: i16 = 33;
const ILLEGAL: i16 = 34;
const FAILED: i16 = 58;

/// A broker with the users alice (password `secret`) and bob (password `hidden`).
struct Fixture {
    broker: Arc<Broker>,
    _folder: TempDir,
}

/// A client connection.
struct Client(Connection);

impl Fixture {
    fn new(settings: &[(&str, &str)]) -> Fixture {
        let folder = tempfile::tempdir().unwrap();
        let broker = testing::broker(folder.path());
        let values = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
        broker.node.set_config(Arc::new(BrokerConfig::new(Values::new(values).unwrap())));
        let fixture = Fixture { broker, _folder: folder };
        fixture.set_passwords(&[("alice", "secret"), ("bob", "hidden")]);
        fixture
    }

    fn set_passwords(&self, known: &[(&str, &str)]) {
        let mut users = Users::default();
        users.set_credentials(known.iter().map(|(user, password)| user_credentials(user, password, [1; 17])));
        let image = ClusterImage { users: Arc::new(users), ..ClusterImage::default() };
        self.broker.peers.set_view(View { image: Arc::new(image), ..View::default() });
    }

    /// Connects to a listener with the given `authentication`.
    async fn connect(&self, authentication: Value) -> Client {
        let listener: ServedListener =
            serde_json::from_value(json!({"name": "test", "port": 9, "authentication": authentication}))
                .unwrap();
        let (client, server) = pair().await;
        let server = server.with_listener(&Arc::new(listener), &Addresses::default());
        let (broker, stop) = (self.broker.clone(), watch::Sender::new(false));
        tokio::spawn(async move {
            let served = client::serve(server, broker, stop.subscribe()).await;
            drop(stop);
            served
        });
        Client(client)
    }
}

impl Client {
    async fn send(&mut self, frame: &[u8]) {
        let length = i32::try_from(frame.len()).unwrap().to_be_bytes();
        // The broker may have closed the connection already.
        let _ = AsyncWriteExt::write_all(&mut self.0, &[&length, frame].concat()).await;
    }

    /// Returns the next frame, or `None` if the broker closed the connection.
    async fn receive(&mut self) -> Option<Bytes> {
        let mut frame = vec![0; usize::try_from(self.0.read_i32().await.ok()?).unwrap()];
        self.0.read_exact(&mut frame).await.ok()?;
        Some(frame.into())
    }

    async fn ask<R: Request + Encodable>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        let key = ApiKey::try_from(R::KEY).unwrap();
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_client_id(Some(StrBytes::from_static_str("test")));
        let mut frame = BytesMut::new();
        header.encode(&mut frame, key.request_header_version(version)).unwrap();
        request.encode(&mut frame, version).unwrap();
        self.send(&frame).await;
        let mut response = self.receive().await?;
        response.advance(if key.response_header_version(version) >= 1 { 5 } else { 4 });
        Some(R::Response::decode(&mut response, version).unwrap())
    }

    /// Sends SaslHandshake and returns the error code and the supported mechanisms.
    async fn choose(&mut self, mechanism: &'static str) -> (i16, Vec<String>) {
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
        let response = self.ask(1, &request).await.unwrap();
        (response.error_code, response.mechanisms.iter().map(ToString::to_string).collect())
    }

    async fn prove(&mut self, message: &'static [u8]) -> SaslAuthenticateResponse {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(message));
        self.ask(2, &request).await.unwrap()
    }

    async fn is_served(&mut self) -> bool {
        self.ask(9, &MetadataRequest::default()).await.is_some()
    }
}

fn plain() -> Value {
    json!({"type": "plain", "allowPlainText": true})
}

#[tokio::test(flavor = "multi_thread")]
async fn correct_password_authenticates() {
    let fixture = Fixture::new(&[]);
    let mut client = fixture.connect(plain()).await;
    assert!(client.ask(3, &versions()).await.is_some());
    assert_eq!(client.choose("PLAIN").await, (0, vec!["PLAIN".to_owned()]));
    let response = client.prove(b"\0alice\0secret").await;
    assert_eq!((response.error_code, response.session_lifetime_ms), (0, 0));
    assert!(client.is_served().await);
    // The broker allows re-authentication only for SASL sessions that expire, and this session does not.
    assert_eq!(client.choose("PLAIN").await.0, ILLEGAL);
    assert!(client.is_served().await);
}

fn versions() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("test"))
        .with_client_software_version(StrBytes::from_static_str("1"))
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_authentication_returns_kafka_error_and_closes_connection() {
    let fixture = Fixture::new(&[("connection.failed.authentication.delay.ms", "1")]);
    let invalid = "Authentication failed: Invalid username or password";
    for (message, expected) in [
        (&b"\0alice\0guess"[..], invalid),
        (b"\0nobody\0secret", invalid),
        (b"\0alice\0", "Authentication failed: password not specified"),
    ] {
        let mut client = fixture.connect(plain()).await;
        client.choose("PLAIN").await;
        let response = client.prove(message).await;
        assert_eq!((response.error_code, response.error_message.as_deref()), (FAILED, Some(expected)));
        assert!(!client.is_served().await);
    }
    let mut client = fixture.connect(json!({"type": "scram-sha-512"})).await;
    assert_eq!(client.choose("PLAIN").await, (UNSUPPORTED, vec!["SCRAM-SHA-512".to_owned()]));
    assert!(!client.is_served().await);
    let mut client = fixture.connect(json!({"type": "scram-sha-512"})).await;
    client.choose("SCRAM-SHA-512").await;
    let response = client.prove(b"n,,n=alice").await;
    let expected = "Authentication failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-512";
    assert_eq!((response.error_code, response.error_message.as_deref()), (FAILED, Some(expected)));
    assert_eq!(fixture.broker.node.metrics.failed_logins.get(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_do_not_go_in_plain_text_unless_that_is_allowed() {
    let fixture = Fixture::new(&[]);
    let mut client = fixture.connect(json!({"type": "plain"})).await;
    assert_eq!(client.choose("PLAIN").await, (UNSUPPORTED, vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_else_is_answered_before_the_login() {
    let fixture = Fixture::new(&[("connection.failed.authentication.delay.ms", "0")]);
    assert!(!fixture.connect(plain()).await.is_served().await);
    let mut client = fixture.connect(plain()).await;
    client.choose("PLAIN").await;
    assert!(!client.is_served().await, "authentication is incomplete");
    for garbage in [&b""[..], b"\0", b"\x60\x82garbage", &[0xff; 300]] {
        let mut client = fixture.connect(plain()).await;
        client.send(garbage).await;
        assert_eq!(client.receive().await, None, "{garbage:?}");
    }
    let mut client = fixture.connect(plain()).await;
    AsyncWriteExt::write_all(&mut client.0, &i32::MAX.to_be_bytes()).await.unwrap();
    assert_eq!(client.receive().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn handshake_v0_uses_raw_sasl_frames() {
    let fixture = Fixture::new(&[]);
    for (password, is_right) in [(&b"\0alice\0secret"[..], true), (b"\0alice\0guess", false)] {
        let mut client = fixture.connect(plain()).await;
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
        assert_eq!(client.ask(0, &request).await.unwrap().error_code, 0);
        client.send(password).await;
        assert_eq!(client.receive().await, is_right.then(Bytes::new));
        assert_eq!(client.is_served().await, is_right);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_unless_its_client_logs_in_again() {
    let fixture = Fixture::new(&[("connections.max.reauth.ms", "3600000")]);
    let mut client = fixture.connect(plain()).await;
    client.choose("PLAIN").await;
    assert_eq!(client.prove(b"\0alice\0secret").await.session_lifetime_ms, 3_600_000);
    let mut begun = Instant::now();
    assert_eq!(client.choose("PLAIN").await.0, 0);
    let code = loop {
        assert_eq!(client.prove(b"\0alice\0secret").await.error_code, 0);
        assert!(client.is_served().await);
        let started = Instant::now();
        let code = client.choose("PLAIN").await.0;
        // Re-authentication is limited to once per second. If the machine stalled for that long, this attempt
        // was rightly allowed, so try again.
        if code != 0 || begun.elapsed() < Duration::from_secs(1) {
            break code;
        }
        begun = started;
    };
    assert_eq!(code, ILLEGAL, "re-authentication is rate limited");
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(client.choose("PLAIN").await.0, 0);
    let response = client.prove(b"\0bob\0hidden").await;
    let expected = "Cannot change principals during re-authentication from User.alice: User.bob";
    assert_eq!((response.error_code, response.error_message.as_deref()), (FAILED, Some(expected)));

    let short = json!({"type": "plain", "allowPlainText": true, "maxSecondsWithoutReauthentication": 1});
    let mut client = fixture.connect(short).await;
    client.choose("PLAIN").await;
    assert_eq!(client.prove(b"\0alice\0secret").await.session_lifetime_ms, 1000);
    while client.is_served().await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(fixture.broker.node.metrics.expired_connections.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn reauthentication_waits_for_a_removed_password_to_return() {
    // A running blocking task keeps the paused clock from advancing.
    let (_frozen, thawed) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || thawed.recv());
    let fixture = Fixture::new(&[("connections.max.reauth.ms", "3600000")]);
    let mut alice = fixture.connect(plain()).await;
    let mut bob = fixture.connect(plain()).await;
    for (client, login) in [(&mut alice, &b"\0alice\0secret"[..]), (&mut bob, b"\0bob\0hidden")] {
        client.choose("PLAIN").await;
        assert_eq!(client.prove(login).await.error_code, 0);
    }
    fixture.set_passwords(&[]);
    let mut bystander = fixture.connect(Value::Null).await;
    let mut let_broker_run = async || {
        for _ in 0..20 {
            assert!(bystander.ask(3, &versions()).await.is_some());
        }
    };

    {
        let mut handshake = std::pin::pin!(alice.choose("PLAIN"));
        tokio::select! {
            _ = &mut handshake => panic!("the broker did not wait"),
            () = let_broker_run() => fixture.set_passwords(&[("alice", "secret")]),
        }
        assert_eq!(handshake.await.0, 0);
    }
    assert_eq!(alice.prove(b"\0alice\0secret").await.error_code, 0);

    let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
    let pass_grace_period = async {
        let_broker_run().await;
        tokio::time::advance(Duration::from_secs(11)).await;
    };
    let (response, ()) = tokio::join!(bob.ask(1, &handshake), pass_grace_period);
    assert!(response.is_none(), "the connection is closed");
    assert!(alice.ask(3, &versions()).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn logins_in_progress_survive_a_storm() {
    // A running blocking task keeps the paused clock from advancing.
    let (_frozen, thawed) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || thawed.recv());
    let (fixture, mut clients) = (Fixture::new(&[("milena.login.max.connections", "2")]), Vec::new());
    for _ in 0..20 {
        let mut client = fixture.connect(plain()).await;
        assert!(client.ask(3, &versions()).await.is_some());
        clients.push(client);
    }
    tokio::time::advance(MAX_SILENCE - SILENCE_CHECK_INTERVAL).await;
    for client in &mut clients {
        assert_eq!(client.choose("PLAIN").await.0, 0);
    }
    tokio::time::advance(MAX_SILENCE - SILENCE_CHECK_INTERVAL).await;
    for client in &mut clients {
        assert_eq!(client.prove(b"\0alice\0secret").await.error_code, 0);
    }
}

#[tokio::test]
async fn unauthenticated_connections_are_limited_in_time_and_number() {
    let fixture = Fixture::new(&[("milena.login.timeout.ms", "50")]);
    let mut client = fixture.connect(plain()).await;
    assert_eq!(client.receive().await, None);

    let (fixture, begun) =
        (Fixture::new(&[("milena.login.max.connections", "1")]), Instant::now().into_std());
    let mut first = fixture.connect(plain()).await;
    assert!(first.ask(3, &versions()).await.is_some());
    let mut second = fixture.connect(plain()).await;
    tokio::select! {
        closed = first.receive() => assert_eq!(closed, None),
        closed = second.receive() => {
            assert_eq!(closed, None);
            second = first;
        }
    }
    assert_eq!(fixture.broker.node.limits.overloads.list(begun)[0].0, "StalledLogins");
    second.choose("PLAIN").await;
    assert_eq!(second.prove(b"\0alice\0secret").await.error_code, 0);
    let _third = fixture.connect(plain()).await;
    assert!(second.is_served().await, "authenticated connections are not evicted");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_authentication_nothing_changes() {
    let fixture = Fixture::new(&[]);
    let mut client = fixture.connect(Value::Null).await;
    assert!(client.is_served().await);
    assert_eq!(client.choose("PLAIN").await.0, ILLEGAL);
    assert!(client.is_served().await);
}
