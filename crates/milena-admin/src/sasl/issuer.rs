//! Requests OAuth 2 tokens with the client credentials grant (RFC 6749, section 4.4).

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, Response, StatusCode, header};
use milena_http::{BoxError, Connection};
use serde_json::Value;

use crate::{Dial as _, Tcp, config::Issuer, host_and_port, tls::TlsClient};

/// Maximum response size, in bytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Requests a new OAuth token. Each broker connection gets its own token, so that no connection starts with a
/// token that is about to expire.
pub(crate) async fn request_token(issuer: &Issuer) -> Result<String, String> {
    let response = send(issuer).await.map_err(|error| error.to_string());
    let token = response.and_then(|response| read_token(response.status(), response.body()));
    token.map_err(|cause| format!("cannot get a token from {}: {cause}", issuer.endpoint))
}

async fn send(issuer: &Issuer) -> Result<Response<Bytes>, BoxError> {
    let mut stream = Tcp.dial(&issuer.endpoint).await?;
    if let Some(tls) = &issuer.tls {
        let encrypted = TlsClient::new(tls)?.encrypt(stream, &issuer.endpoint).await;
        stream = encrypted.map_err(|error| format!("TLS: {error}"))?;
    }
    let request = request(issuer)?;
    Connection::new(stream).await?.send(request, MAX_RESPONSE_BYTES).await
}

fn request(issuer: &Issuer) -> hyper::http::Result<Request<Full<Bytes>>> {
    let Issuer { endpoint, path, tls, client_id, client_secret, scope, .. } = issuer;
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials");
    form.extend_pairs(scope.iter().map(|scope| ("scope", scope)));
    let host = host_and_port(&endpoint.host, endpoint.port);
    let credentials = BASE64_STANDARD.encode(format!("{client_id}:{client_secret}"));
    Request::post(path)
        .header(header::HOST, host.strip_suffix(if tls.is_some() { ":443" } else { ":80" }).unwrap_or(&host))
        .header(header::AUTHORIZATION, format!("Basic {credentials}"))
        .header(header::ACCEPT, "application/json")
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(Full::from(form.finish()))
}

/// Extracts the access token from a response.
fn read_token(status: StatusCode, body: &[u8]) -> Result<String, String> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let field = |name| json.get(name).and_then(Value::as_str);
    match (status, field("access_token")) {
        (StatusCode::OK, Some(token)) => Ok(token.to_owned()),
        (StatusCode::OK, None) => Err("the response has no access_token".to_owned()),
        _ => {
            let reasons = ["error", "error_description"].into_iter().filter_map(field);
            Err(reasons.fold(format!("status {}", status.as_u16()), |all, reason| format!("{all}, {reason}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;
    use crate::{Config, Properties, sasl::SaslExchange};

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
            let response = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\n{\"access_\r\nd\r\ntoken\":\"t0k\"}\r\n0\r\n\r\n";
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        });
        let lines = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=http://{address}/token\n\
             sasl.jaas.config=a.B required clientId='id' clientSecret='secret' scope='a b' extension_logicalCluster='lkc-1';"
        );
        let sasl = Config::from_properties(&Properties::parse(&lines).unwrap()).unwrap().sasl.unwrap();
        let first = SaslExchange::new(&sasl).await.unwrap().next(&[]).unwrap().unwrap();
        assert_eq!(first, "n,,\u{1}auth=Bearer t0k\u{1}logicalCluster=lkc-1\u{1}\u{1}");
        let request = issuer.await.unwrap();
        assert!(
            request.starts_with("POST /token HTTP/1.1\r\n") && request.contains("Basic aWQ6c2VjcmV0\r\n")
        );
    }

    #[test]
    fn error_includes_the_oauth_error_code() {
        let refused = read_token(StatusCode::UNAUTHORIZED, b"{\"error\": \"invalid_client\"}");
        assert_eq!(refused.unwrap_err(), "status 401, invalid_client");
    }
}
