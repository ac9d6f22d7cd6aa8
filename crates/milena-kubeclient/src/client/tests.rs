//! Tests the client against a local TLS server.

use std::{convert::Infallible, fs, time::Duration};

use futures::stream;
use http_body_util::StreamBody;
use hyper::{
    body::{Bytes, Frame},
    header::{AUTHORIZATION, HeaderValue, RETRY_AFTER, USER_AGENT},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::{Identity, Secret, Token, Trust};

/// Delay of a slow response's body.
const SLOW: Duration = Duration::from_millis(500);
/// Time limit that is generous enough for any machine. Only a failing test reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(240);

/// A certificate authority.
struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Authority {
        let mut params = CertificateParams::new([]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Authority(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn pem(&self) -> Vec<u8> {
        self.0.pem().into_bytes()
    }

    fn certify(&self, name: &str) -> Identity {
        let key = KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new([name.to_owned()]).unwrap().signed_by(&key, &self.0).unwrap();
        Identity { certificates: certificate.pem().into_bytes(), key: Secret(key.serialize_pem()) }
    }
}

/// A server that echoes a summary of each request. It responds with 429 if the first request is for `/busy`.
struct Server {
    access: Access,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    /// Starts a server with a certificate for `name`. If `clients` is set, it requires client certificates
    /// from that CA.
    async fn start(authority: &Authority, name: &str, clients: Option<&Authority>) -> Server {
        let identity = authority.certify(name);
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap();
        let builder = match clients {
            None => builder.with_no_client_auth(),
            Some(clients) => {
                let mut roots = RootCertStore::empty();
                roots.add(clients.0.der().clone()).unwrap();
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
                builder.with_client_cert_verifier(verifier.build().unwrap())
            }
        };
        let key = PrivateKeyDer::from_pem_slice(identity.key.0.as_bytes()).unwrap();
        let certificate = rustls::pki_types::CertificateDer::from_pem_slice(&identity.certificates).unwrap();
        let tls = TlsAcceptor::from(Arc::new(builder.with_single_cert(vec![certificate], key).unwrap()));
        let listener =
            TcpListener::bind(if name == "::1" { "[::1]:0" } else { "127.0.0.1:0" }).await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::default();
        tokio::spawn(serve(listener, tls, Arc::clone(&requests)));
        let access = Access {
            trust: Trust::Authorities(authority.pem()),
            ..Access::to(format!("https://{address}/below").parse().unwrap())
        };
        Server { access, requests }
    }

    fn requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }
}

async fn serve(listener: TcpListener, tls: TlsAcceptor, requests: Arc<Mutex<Vec<String>>>) {
    loop {
        let (socket, _) = listener.accept().await.unwrap();
        let (tls, requests) = (tls.clone(), requests.clone());
        tokio::spawn(async move {
            let Ok(stream) = tls.accept(socket).await else { return };
            let response = service_fn(|request: Request<Incoming>| {
                let header = |name| {
                    request.headers().get(name).map_or("", |value: &HeaderValue| value.to_str().unwrap())
                };
                let line = format!("{} {}, {}", request.uri(), header(AUTHORIZATION), header(USER_AGENT));
                let mut requests = requests.lock().unwrap();
                requests.push(line.clone());
                let busy = requests.len() == 1 && line.contains("busy");
                let status = if busy {
                    429
                } else if line.contains("/later Bearer stale") {
                    401
                } else {
                    200
                };
                let response = Response::builder().status(status).header(RETRY_AFTER, "0");
                let slow = request.uri().path().ends_with("slow");
                let body = stream::once(async move {
                    if slow {
                        sleep(SLOW).await;
                    }
                    Ok::<_, Infallible>(Frame::data(Bytes::from(line)))
                });
                let response = response.body(StreamBody::new(body)).unwrap();
                let silent = request.uri().path().ends_with("silent");
                async move {
                    if silent {
                        std::future::pending::<()>().await;
                    }
                    Ok::<_, Infallible>(response)
                }
            });
            // One response per connection, so that every request needs a new handshake.
            let _ = http1::Builder::new()
                .keep_alive(false)
                .serve_connection(TokioIo::new(stream), response)
                .await;
        });
    }
}

/// Returns the response body for `path`.
async fn get_body(client: &kube::Client, path: &str) -> Result<String, kube::Error> {
    client.request_text(Request::get(path).body(Vec::new()).unwrap()).await
}

/// Retries until a response arrives, because the client's timeout may be too short for a slow machine.
async fn get_with_retries(client: &kube::Client, path: &str) -> String {
    let receiver = async {
        loop {
            if let Ok(response) = get_body(client, path).await {
                return response;
            }
        }
    };
    timeout(TEST_TIMEOUT, receiver).await.expect("never answered")
}

fn connect(access: &Access) -> kube::Client {
    client_of(access).unwrap()
}

#[tokio::test]
async fn requests_go_below_the_servers_path_with_token_and_agent() {
    let server = Server::start(&Authority::new(), "127.0.0.1", None).await;
    let token = tempfile::NamedTempFile::new().unwrap();
    fs::write(token.path(), "one").unwrap();
    let client = connect(&Access { token: Token::File(token.path().to_owned()), ..server.access.clone() });
    assert_eq!(get_body(&client, "/api?watch=1").await.unwrap(), "/below/api?watch=1 Bearer one, test/1");
}

#[tokio::test]
async fn rejected_token_file_is_read_again() {
    let server = Server::start(&Authority::new(), "127.0.0.1", None).await;
    for (mark, newline) in [("", ""), ("", "\n"), ("\u{feff}", "")] {
        let token = tempfile::NamedTempFile::new().unwrap();
        fs::write(&token, format!("{mark}stale{newline}")).unwrap();
        let client =
            connect(&Access { token: Token::File(token.path().to_owned()), ..server.access.clone() });
        fs::write(&token, format!("{mark}fresh{newline}")).unwrap();
        assert_eq!(get_body(&client, "/later").await.unwrap(), "/below/later Bearer fresh, test/1");
    }
}

#[tokio::test]
async fn server_may_have_an_ipv6_address() {
    if TcpListener::bind("[::1]:0").await.is_err() {
        assert!(std::env::var_os("CI").is_none(), "this system has no IPv6");
        return;
    }
    let server = Server::start(&Authority::new(), "::1", None).await;
    get_body(&connect(&server.access), "/api").await.unwrap();
}

#[tokio::test]
async fn a_server_that_is_busy_is_asked_again() {
    let server = Server::start(&Authority::new(), "127.0.0.1", None).await;
    assert_eq!(get_body(&connect(&server.access), "/busy").await.unwrap(), "/below/busy , test/1");
    assert_eq!(server.requests().len(), 2);
}

#[tokio::test]
async fn silent_server_times_out() {
    let server = Server::start(&Authority::new(), "127.0.0.1", None).await;
    let client = connect(&Access { silence: Some(Duration::from_millis(100)), ..server.access.clone() });
    assert!(matches!(get_body(&client, "/silent").await, Err(kube::Error::Service(_))));
    assert_eq!(get_with_retries(&client, "/api").await, "/below/api , test/1");
}

#[tokio::test]
async fn never_connected_is_true_only_for_connect_errors() {
    let server = Server::start(&Authority::new(), "127.0.0.1", None).await;
    let client = connect(&Access { answer: Some(Duration::from_millis(100)), ..server.access.clone() });
    assert!(!never_connected(&get_body(&client, "/silent").await.unwrap_err()));
    // The kernel accepts the connection, but no handshake follows.
    let mute = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("https://{}", mute.local_addr().unwrap()).parse().unwrap();
    let access = Access { server: address, connect: Duration::from_millis(100), ..server.access.clone() };
    let client = connect(&access);
    assert!(never_connected(&get_body(&client, "/api").await.unwrap_err()));
    drop(mute);
    let error = get_body(&client, "/api").await.unwrap_err();
    assert!(never_connected(&error) && error.to_string().contains("Connection refused"), "{error}");
}

#[tokio::test]
async fn response_timeout_covers_headers_but_not_body() {
    let server = Server::start(&Authority::new(), "127.0.0.1", None).await;
    let client = connect(&Access { answer: Some(SLOW / 2), ..server.access.clone() });
    let refused = timeout(TEST_TIMEOUT, get_body(&client, "/silent")).await.unwrap().unwrap_err();
    assert!(format!("{refused:?}").contains("did not respond within"), "{refused:?}");
    // The headers arrive at once but the body is delayed, as for a watch without events.
    assert_eq!(get_with_retries(&client, "/slow").await, "/below/slow , test/1");
}

#[tokio::test]
async fn only_the_ca_in_the_file_is_trusted() {
    let ca = Authority::new();
    let server = Server::start(&ca, "127.0.0.1", None).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let access = Access { trust: Trust::File(file.path().to_owned()), ..server.access.clone() };
    assert!(client_of(&access).is_err());
    fs::write(&file, Authority::new().pem()).unwrap();
    let error = get_body(&connect(&access), "/api").await.unwrap_err();
    assert!(error.to_string().contains("invalid peer certificate"), "{error}");
    fs::write(&file, ca.pem()).unwrap();
    get_body(&connect(&access), "/api").await.unwrap();
    get_body(&connect(&Access { trust: Trust::Anyone, ..server.access.clone() }), "/api").await.unwrap();
}

#[tokio::test]
#[ignore = "takes a minute, which is kube's reload interval"]
async fn rotated_ca_and_token_files_are_reloaded() {
    let ca = Authority::new();
    let server = Server::start(&ca, "127.0.0.1", None).await;
    let [ca_file, token_file] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
    fs::write(&ca_file, Authority::new().pem()).unwrap();
    fs::write(&token_file, "one").unwrap();
    let (trust, token) = (Trust::File(ca_file.path().to_owned()), Token::File(token_file.path().to_owned()));
    let client = connect(&Access { trust, token, ..server.access.clone() });
    fs::write(&ca_file, ca.pem()).unwrap();
    fs::write(&token_file, "two").unwrap();
    let reloaded = async {
        while !get_body(&client, "/api").await.is_ok_and(|response| response.contains("Bearer two")) {
            sleep(SLOW).await;
        }
    };
    timeout(TEST_TIMEOUT, reloaded).await.unwrap();
}

/// Starts a proxy that runs through `dialog`, a list of expected request endings and their replies, and then forwards to `server`.
async fn start_proxy(server: &Server, dialog: Vec<(&'static [u8], &'static [u8])>) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, target) =
        (listener.local_addr().unwrap(), server.access.server.authority().unwrap().to_string());
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        for (ending, reply) in dialog {
            let mut request = Vec::new();
            while !request.ends_with(ending) {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(reply).await.unwrap();
        }
        copy_bidirectional(&mut stream, &mut TcpStream::connect(target).await.unwrap()).await
    });
    address
}

#[tokio::test]
async fn requests_pass_through_http_and_socks_proxies() {
    let server = Server::start(&Authority::new(), "api.invalid", None).await;
    let http: Vec<(&[u8], &[u8])> =
        vec![(b"CONNECT api.invalid:443", b""), (b"Basic YTpi\r\n\r\n", b"HTTP/1.1 200 OK\r\n\r\n")];
    let socks: Vec<(&[u8], &[u8])> = vec![
        (b"\x05\x01\x02", b"\x05\x02"),
        (b"\x01a\x01b", b"\x01\x00"),
        (b"api.invalid\x01\xbb", b"\x05\x00\x00\x01\0\0\0\0\0\0"),
    ];
    for (scheme, dialog) in [("http", http), ("socks5", socks)] {
        let proxy = Some(Secret(format!("{scheme}://a:b@{}", start_proxy(&server, dialog).await)));
        let access =
            Access { server: "https://api.invalid".parse().unwrap(), proxy, ..server.access.clone() };
        assert_eq!(get_body(&connect(&access), "/api").await.unwrap(), "/api , test/1");
    }
}

#[tokio::test]
async fn plugin_errors_do_not_show_secrets() {
    let server = Server::start(&Authority::new(), "127.0.0.1", None).await;
    for (command, script, expected) in [
        ("no-such-plugin", "", "no-such-plugin is not found. Ask for it."),
        ("sh", "echo $KEY; exit 3", "has failed (exit status: 3)"),
        ("sh", "echo $KEY", "no valid ExecCredential"),
    ] {
        let plugin = serde_json::json!({
            "command": command,
            "args": ["-c", script],
            "env": [{ "name": "KEY", "value": "s3cret" }],
            "installHint": "Ask for it.",
        });
        let access = Access { plugin: serde_json::from_value(plugin).unwrap(), ..server.access.clone() };
        let error = get_body(&connect(&access), "/api").await.unwrap_err();
        let formatted = format!("{error} {error:?} {access:?}");
        assert!(formatted.contains(expected) && !formatted.contains("s3cret"), "{formatted}");
    }
}

fn client_of(access: &Access) -> Result<kube::Client, Error> {
    client(access, "test/1")
}

#[tokio::test]
async fn certificate_must_match_server_name() {
    let server = Server::start(&Authority::new(), "kubernetes", None).await;
    let refused = get_body(&connect(&server.access), "/api").await.unwrap_err();
    assert!(format!("{refused:?}").contains("NotValidForName"), "{refused:?}");
    let named = Access { server_name: Some("kubernetes".to_owned()), ..server.access.clone() };
    get_body(&connect(&named), "/api").await.unwrap();
}

#[tokio::test]
async fn a_client_shows_its_certificate() {
    let (servers, clients) = (Authority::new(), Authority::new());
    let server = Server::start(&servers, "127.0.0.1", Some(&clients)).await;
    assert!(get_body(&connect(&server.access), "/api").await.is_err());
    let identity = Some(clients.certify("me"));
    get_body(&connect(&Access { identity, ..server.access.clone() }), "/api").await.unwrap();
    let identity = Some(Identity { certificates: b"no PEM".to_vec(), ..clients.certify("me") });
    assert!(matches!(client_of(&Access { identity, ..server.access.clone() }), Err(Error::Pem { .. })));
}

#[tokio::test]
async fn a_plugin_gives_a_certificate_and_another_when_that_has_expired() {
    let (authority, clients) = (Authority::new(), Authority::new());
    let server = Server::start(&authority, "127.0.0.1", Some(&clients)).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let version = "client.authentication.k8s.io/v1";
    let gives = |by: &Authority, expires: &str| {
        let Identity { certificates, key } = by.certify("me");
        let status = serde_json::json!({
            "clientCertificateData": String::from_utf8(certificates).unwrap(),
            "clientKeyData": key.0,
            "expirationTimestamp": expires,
        });
        fs::write(&file, serde_json::json!({ "apiVersion": version, "status": status }).to_string()).unwrap();
    };
    let plugin = serde_json::json!({ "apiVersion": version, "command": "cat", "args": [file.path()] });
    let client =
        connect(&Access { plugin: serde_json::from_value(plugin).unwrap(), ..server.access.clone() });
    gives(&authority, "2001-01-01T00:00:00Z");
    assert!(get_body(&client, "/api").await.is_err(), "the server does not trust that certificate");
    gives(&clients, "2999-01-01T00:00:00+02:00");
    get_body(&client, "/api").await.unwrap();
    fs::write(&file, "it is not asked again").unwrap();
    get_body(&client, "/api").await.unwrap();
}

#[tokio::test]
async fn rejected_plugin_token_is_renewed() {
    let server = Server::start(&Authority::new(), "127.0.0.1", None).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let version = "client.authentication.k8s.io/v1beta1";
    let gives = |token: &str| {
        fs::write(
            &file,
            serde_json::json!({ "apiVersion": version, "status": { "token": token } }).to_string(),
        )
        .unwrap();
    };
    let plugin = serde_json::json!({ "apiVersion": version, "command": "cat", "args": [file.path()] });
    let client =
        connect(&Access { plugin: serde_json::from_value(plugin).unwrap(), ..server.access.clone() });
    gives("stale");
    assert!(get_body(&client, "/later").await.is_err());
    assert_eq!(server.requests().len(), 1, "a token that was just made is not made again");
    get_body(&client, "/first").await.unwrap();
    gives("fresh");
    assert!(get_body(&client, "/first").await.unwrap().contains("Bearer stale"), "it is kept");
    assert!(get_body(&client, "/later").await.unwrap().contains("Bearer fresh"));
}
