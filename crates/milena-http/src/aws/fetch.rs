//! Requests credentials from STS, a container's agent or the instance metadata service.

use std::{fs, time::Duration};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use hyper::{
    Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE},
    http::request::Builder,
};
use jiff::Timestamp;
use object_store::aws::AwsCredential;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};

use super::{CredentialError, source::Source};
use crate::{CloudClient, error_chain, read_body};

type Result<T> = std::result::Result<T, CredentialError>;

const BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(Duration::from_millis(100)).with_max_times(4).with_jitter();
/// Time limit of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// Time after which no retry starts, so that callers get the cause before their own timeouts end.
const RETRY_PERIOD: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// The STS errors with status 400 that the SDKs retry.
const TRANSIENT_CODES: [&str; 5] = [
    "IDPCommunicationError",
    "InvalidIdentityToken",
    "RequestLimitExceeded",
    "Throttling",
    "ThrottlingException",
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Credentials {
    access_key_id: String,
    secret_access_key: String,
    #[serde(alias = "SessionToken")]
    token: Option<String>,
    expiration: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsResponse {
    assume_role_with_web_identity_result: Option<StsResult>,
    error: Option<StsError>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsResult {
    credentials: Credentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsError {
    code: String,
}

/// Returns the source's credentials and their expiration.
pub(crate) async fn with_retries(
    http: &CloudClient,
    source: &Source,
) -> Result<(AwsCredential, Option<Timestamp>)> {
    let (started, mut delays) = (Instant::now(), BACKOFF.build());
    let error = loop {
        let error = match timeout(ATTEMPT_TIMEOUT, fetch(http, source)).await {
            Ok(Ok(credentials)) => return credentials.validate(),
            Ok(Err(error)) => error,
            Err(_) => CredentialError::transient("the request timed out"),
        };
        match delays.next() {
            Some(delay) if error.is_transient && started.elapsed() + delay < RETRY_PERIOD => {
                sleep(delay).await
            }
            _ => break error,
        }
    };
    let context = match source {
        Source::Keys { .. } => "access keys",
        Source::WebIdentity { .. } => "STS",
        Source::Container { .. } => "container credentials",
        Source::Instance { .. } => {
            "no credentials are configured, and the instance metadata service provided none"
        }
    };
    Err(CredentialError { cause: format!("{context}: {}", error.cause), ..error })
}

async fn fetch(http: &CloudClient, source: &Source) -> Result<Credentials> {
    match source {
        Source::Keys { id, secret, token } => Ok(Credentials {
            access_key_id: id.clone(),
            secret_access_key: secret.clone(),
            token: token.clone(),
            expiration: None,
        }),
        Source::WebIdentity { endpoint, role, session, token_file } => {
            let form = form_urlencoded::Serializer::new(String::new())
                .append_pair("Action", "AssumeRoleWithWebIdentity")
                .append_pair("Version", "2011-06-15")
                .append_pair("RoleArn", role)
                .append_pair("RoleSessionName", session)
                .append_pair("WebIdentityToken", &read_token(token_file)?)
                .finish();
            let request = Request::post(endpoint).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            send(http, request, form).await?.sts_credentials()
        }
        Source::Container { url, token_file, token } => {
            let mut request = Request::get(url);
            if let Some(token) = token_file.as_deref().map(read_token).transpose()?.or_else(|| token.clone())
            {
                request = request.header(AUTHORIZATION, token);
            }
            send(http, request, String::new()).await?.json_credentials()
        }
        Source::Instance { endpoint, allows_v1 } => {
            let request = Request::put(format!("{endpoint}/latest/api/token"))
                .header("x-aws-ec2-metadata-token-ttl-seconds", 600)
                .header(CONTENT_LENGTH, 0);
            let response = send(http, request, String::new()).await?;
            let is_v1 = *allows_v1 && matches!(response.status.as_u16(), 403..=405);
            let token = if is_v1 { None } else { Some(response.text()?) };
            let get = |role: &str| {
                let mut request =
                    Request::get(format!("{endpoint}/latest/meta-data/iam/security-credentials/{role}"));
                if let Some(token) = token {
                    request = request.header("x-aws-ec2-metadata-token", token);
                }
                send(http, request, String::new())
            };
            let role = get("").await?;
            get(role.text()?).await?.json_credentials()
        }
    }
}

fn read_token(path: &str) -> Result<String> {
    let token =
        fs::read(path).and_then(|bytes| milena_text::decode(&bytes).strict().map_err(std::io::Error::other));
    Ok(token.map_err(|error| CredentialError::permanent(format!("{path}: {error}")))?.trim().to_owned())
}

async fn send(http: &CloudClient, request: Builder, body: String) -> Result<Response> {
    let request = request.body(body.into()).map_err(CredentialError::permanent)?;
    let response =
        http.0.request(request).await.map_err(|error| CredentialError::transient(error_chain(&error)))?;
    let status = response.status();
    let body =
        read_body(response.into_body(), MAX_RESPONSE_BYTES).await.map_err(CredentialError::transient)?;
    Ok(Response { status, body: String::from_utf8_lossy(&body).into_owned() })
}

/// A response. Errors quote neither its body nor a parser's message, because they can contain secrets.
struct Response {
    status: StatusCode,
    body: String,
}

impl Response {
    fn text(&self) -> Result<&str> {
        if self.status.is_success() { Ok(self.body.trim()) } else { Err(self.error("")) }
    }

    fn error(&self, code: &str) -> CredentialError {
        CredentialError {
            cause: format!("{} {code}", self.status).trim_end().to_owned(),
            is_transient: matches!(self.status.as_u16(), 200 | 408 | 429 | 500..)
                || TRANSIENT_CODES.contains(&code),
        }
    }

    fn json_credentials(&self) -> Result<Credentials> {
        serde_json::from_str(self.text()?).map_err(|_| self.error("without credentials"))
    }

    fn sts_credentials(&self) -> Result<Credentials> {
        match quick_xml::de::from_str(&self.body).unwrap_or_default() {
            StsResponse { error: Some(error), .. } => Err(self.error(&error.code)),
            StsResponse { assume_role_with_web_identity_result: Some(result), .. }
                if self.status.is_success() =>
            {
                Ok(result.credentials)
            }
            _ => Err(self.error("without credentials")),
        }
    }
}

impl Credentials {
    fn validate(self) -> Result<(AwsCredential, Option<Timestamp>)> {
        let Credentials { access_key_id: key_id, secret_access_key: secret_key, token, expiration } = self;
        let token = token.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty());
        // `object_store` panics if these are not valid in an HTTP header.
        if token.iter().chain([&key_id]).any(|text| text.bytes().any(|byte| !matches!(byte, b' '..=b'~'))) {
            return Err(CredentialError::permanent(
                "the access key or the session token contains invalid characters",
            ));
        }
        let expiration = expiration
            .map(|time| time.parse::<Timestamp>())
            .transpose()
            .map_err(CredentialError::permanent)?;
        Ok((AwsCredential { key_id, secret_key, token }, expiration))
    }
}
