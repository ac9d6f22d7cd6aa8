//! Requests OAuth 2 tokens with the client credentials grant (RFC 6749, section 4.4).

use std::io::ErrorKind;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{Dial as _, Tcp, config::Issuer, host_and_port, tls::Encryption};

/// Maximum response size, in bytes.
const MAX_ANSWER_BYTES: u64 = 1 << 20;

/// Requests a new token. Each broker connection gets its own, so that none starts with a token that is about
/// to expire.
pub async fn request_token(issuer: &Issuer) -> Result<String, String> {
    let answer = exchange(issuer).await.and_then(|answer| read_token(&answer));
    answer.map_err(|why| format!("cannot get a token from {}: {why}", issuer.endpoint))
}

async fn exchange(issuer: &Issuer) -> Result<Vec<u8>, String> {
    let mut stream = Tcp.dial(&issuer.endpoint).await.map_err(|error| error.to_string())?;
    if let Some(tls) = &issuer.tls {
        let encryption = Encryption::new(tls).map_err(|error| error.to_string())?;
        stream =
            encryption.encrypt(stream, &issuer.endpoint).await.map_err(|error| format!("TLS: {error}"))?;
    }
    stream.write_all(request(issuer).as_bytes()).await.map_err(|error| error.to_string())?;
    stream.flush().await.map_err(|error| error.to_string())?;
    let mut answer = Vec::new();
    match stream.take(MAX_ANSWER_BYTES).read_to_end(&mut answer).await {
        // Many servers close without a TLS `close_notify`. That is safe, because a truncated response is not
        // valid JSON.
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error.to_string()),
        _ => Ok(answer),
    }
}

fn request(issuer: &Issuer) -> String {
    let Issuer { endpoint, path, tls, client_id, client_secret, scope, .. } = issuer;
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials");
    form.extend_pairs(scope.iter().map(|scope| ("scope", scope)));
    let body = form.finish();
    let host = host_and_port(&endpoint.host, endpoint.port);
    let host = host.strip_suffix(if tls.is_some() { ":443" } else { ":80" }).unwrap_or(&host);
    let login = BASE64_STANDARD.encode(format!("{client_id}:{client_secret}"));
    format!(
        "POST {path} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Basic {login}\r\nAccept: application/json\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

/// Extracts the access token from a complete HTTP response.
fn read_token(answer: &[u8]) -> Result<String, String> {
    let (head, body) = split_at_text(answer, b"\r\n\r\n").ok_or("the response is not valid HTTP")?;
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    let is_chunked =
        head.lines().any(|line| line.starts_with("transfer-encoding:") && line.contains("chunked"));
    let body = if is_chunked { join_chunks(body).unwrap_or_default() } else { body.to_vec() };
    let told: Value = serde_json::from_slice(&body).unwrap_or_default();
    let field = |name| told.get(name).and_then(Value::as_str);
    match (head.split(' ').nth(1).unwrap_or_default(), field("access_token")) {
        ("200", Some(token)) => Ok(token.to_owned()),
        ("200", None) => Err("the response has no access_token".to_owned()),
        (status, _) => {
            let reasons = ["error", "error_description"].into_iter().filter_map(field);
            Err(reasons.fold(format!("status {status}"), |all, reason| format!("{all}, {reason}")))
        }
    }
}

fn join_chunks(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let (size, behind) = split_at_text(rest, b"\r\n")?;
        let size = usize::from_str_radix(str::from_utf8(size).ok()?.split(';').next()?.trim(), 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        let (chunk, behind) = behind.split_at_checked(size)?;
        body.extend_from_slice(chunk);
        rest = behind.strip_prefix(b"\r\n")?;
    }
}

fn split_at_text<'a>(bytes: &'a [u8], text: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let place = bytes.windows(text.len()).position(|window| window == text)?;
    Some((bytes.get(..place)?, bytes.get(place + text.len()..)?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::net::TcpListener;

    use super::*;
    use crate::{Config, Properties, sasl::Proof};

    #[tokio::test]
    async fn client_credentials_token_is_sent_to_the_broker() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let issuer = tokio::spawn(async move {
            let (mut stream, _) = server.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"scope=a+b") {
                assert!(stream.read_buf(&mut request).await.unwrap() > 0);
            }
            let answer = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\n{\"access_\r\nd\r\ntoken\":\"t0k\"}\r\n0\r\n\r\n";
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        });
        let lines = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=http://{address}/token\n\
             sasl.jaas.config=a.B required clientId='id' clientSecret='secret' scope='a b' extension_logicalCluster='lkc-1';"
        );
        let sasl = Config::from_properties(&Properties::parse(&lines).unwrap()).unwrap().sasl.unwrap();
        let first = Proof::new(&sasl).await.unwrap().next(&[]).unwrap().unwrap();
        assert_eq!(first, "n,,\u{1}auth=Bearer t0k\u{1}logicalCluster=lkc-1\u{1}\u{1}");
        let request = issuer.await.unwrap();
        assert!(
            request.starts_with("POST /token HTTP/1.1\r\n") && request.contains("Basic aWQ6c2VjcmV0\r\n")
        );
    }

    #[test]
    fn error_includes_the_oauth_error_code() {
        let refused = read_token(b"HTTP/1.1 401 Unauthorized\r\n\r\n{\"error\": \"invalid_client\"}");
        assert_eq!(refused.unwrap_err(), "status 401, invalid_client");
    }

    proptest! {
        #[test]
        fn malformed_response_is_an_error(body in "[0-9a-f;\r\n{}\"]*") {
            let answer = ["HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", &body].concat();
            prop_assert!(read_token(answer.as_bytes()).is_err());
        }
    }
}
