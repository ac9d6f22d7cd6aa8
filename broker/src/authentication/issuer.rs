//! Caches an issuer's JWKS. It is fetched when a token names an unknown key, and kept while the issuer is
//! unreachable.

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use milena_auth::{
    Denied,
    jwt::{Jwks, Jwt, TokenError},
    listener::check_https,
};
use milena_node::auth::ApiClient;
use milena_storage::StateFile;
use serde::Deserialize;
use thiserror::Error;
use tokio::{sync::Mutex, task::spawn_blocking, time::timeout};
use tracing::{debug, warn};

use super::https::Https;

/// Minimum interval between JWKS fetches, even if tokens name unknown keys.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// Age at which keys are refreshed, so that a withdrawn key is not trusted forever.
const REFRESH_INTERVAL: Duration = Duration::from_secs(900);
/// Maximum time that an authenticating client waits while the broker fetches the issuer's signing keys.
const ISSUER_KEYS_TIMEOUT: Duration = Duration::from_secs(8);

/// Path of the OpenID Connect discovery document.
const DISCOVERY: &str = "/.well-known/openid-configuration";
/// Path of the API server's JWKS.
const API_SERVER_KEYS: &str = "/openid/v1/jwks";

/// Failure to verify a token's signature.
#[derive(Debug, Error)]
pub enum VerifyError {
    /// The signature is invalid.
    #[error("the token is invalid: {0}")]
    Refused(TokenError),
    /// The issuer's keys could not be fetched.
    #[error("cannot fetch the issuer's keys: {0}")]
    NoKeys(String),
}

impl From<VerifyError> for Denied {
    fn from(why: VerifyError) -> Denied {
        Denied::silently(why.to_string())
    }
}

/// An issuer of bearer tokens, with its cached signing keys.
pub(crate) struct Issuer {
    source: Source,
    keys: ArcSwap<Jwks>,
    /// Time of the last JWKS fetch.
    last_fetch: Mutex<Option<Instant>>,
}

/// Source of an issuer's keys.
enum Source {
    /// The Kubernetes API server. `file` caches the keys that were last fetched.
    ApiServer { client: ApiClient, file: PathBuf },
    /// The JWKS URL that the issuer names in its OpenID Connect discovery document.
    Discovered { issuer: String, https: Https },
    /// The listener's `jwksEndpointUri`.
    Given { keys: String, https: Https },
}

impl Issuer {
    /// Creates the issuer for ServiceAccount tokens, starting with the keys cached in `file`.
    pub(crate) fn api_server(client: ApiClient, file: PathBuf) -> Issuer {
        let known = fs::read(&file).ok().and_then(|text| Jwks::parse(&text).ok()).unwrap_or_default();
        Issuer::new(Source::ApiServer { client, file }, known)
    }

    /// Creates an OAuth issuer from its URL, its JWKS URL and the CAs to trust.
    ///
    /// # Errors
    /// The listener's configuration is invalid.
    pub(crate) fn other(
        issuer: Option<&str>,
        keys: Option<&str>,
        authorities: Option<&str>,
    ) -> Result<Issuer, String> {
        let source = match (issuer, keys) {
            (_, Some(keys)) => {
                check_https("jwksEndpointUri", keys)?;
                Source::Given { keys: keys.to_owned(), https: Https::new(authorities)? }
            }
            (Some(issuer), None) => {
                check_https("validIssuerUri", issuer)?;
                Source::Discovered { issuer: issuer.to_owned(), https: Https::new(authorities)? }
            }
            (None, None) => {
                return Err("the listener names neither validIssuerUri nor jwksEndpointUri".to_owned());
            }
        };
        Ok(Issuer::new(source, Jwks::default()))
    }

    fn new(source: Source, known: Jwks) -> Issuer {
        Issuer { source, keys: ArcSwap::from_pointee(known), last_fetch: Mutex::default() }
    }

    /// Checks that the issuer has signed a token.
    ///
    /// # Errors
    /// The signature is invalid, or the keys are unavailable.
    pub(crate) async fn verify(self: &Arc<Self>, token: &Jwt<'_>) -> Result<(), VerifyError> {
        match self.keys.load().verify(token) {
            Err(TokenError::UnknownKey(_)) => {}
            known => {
                self.keep_fresh();
                return known.map_err(VerifyError::Refused);
            }
        }
        self.refresh_keys(MIN_FETCH_INTERVAL).await.map_err(VerifyError::NoKeys)?;
        let keys = self.keys.load();
        if keys.is_empty() {
            return Err(VerifyError::NoKeys(
                "the last JWKS fetch failed, and it is too early to retry".to_owned(),
            ));
        }
        keys.verify(token).map_err(VerifyError::Refused)
    }

    /// Starts a background fetch of the issuer's signing keys if the last fetch is older than
    /// `REFRESH_INTERVAL`.
    pub(crate) fn keep_fresh(self: &Arc<Self>) {
        let is_fresh = |last_fetch: &Option<Instant>| {
            last_fetch.is_some_and(|last_fetch| last_fetch.elapsed() < REFRESH_INTERVAL)
        };
        // If the lock is held, the keys are already being fetched, so do not start another fetch.
        if self.last_fetch.try_lock().is_ok_and(|last_fetch| !is_fresh(&last_fetch)) {
            let issuer = self.clone();
            tokio::spawn(async move {
                if let Err(error) = issuer.refresh_keys(REFRESH_INTERVAL).await {
                    warn!(%error, "JWKS refresh failed; using cached keys");
                }
            });
        }
    }

    /// Fetches the issuer's signing keys, unless the last fetch was less than `pause` ago.
    async fn refresh_keys(&self, pause: Duration) -> Result<(), String> {
        let mut last_fetch = self.last_fetch.lock().await;
        if last_fetch.is_some_and(|last_fetch| last_fetch.elapsed() < pause) {
            return Ok(());
        }
        *last_fetch = Some(Instant::now());
        let response = timeout(ISSUER_KEYS_TIMEOUT, self.source.keys()).await;
        let document =
            response.unwrap_or_else(|_| Err(format!("no response within {ISSUER_KEYS_TIMEOUT:?}")))?;
        let keys = Jwks::parse(&document).map_err(|error| format!("invalid JWKS: {error}"))?;
        if keys.is_empty() {
            return Err("the JWKS has no usable key".to_owned());
        }
        self.keys.store(Arc::new(keys));
        if let Source::ApiServer { file, .. } = &self.source {
            let file = file.clone();
            let written = spawn_blocking(move || StateFile::at(&file).unsynced().write(&document)).await;
            if let Ok(Err(error)) = written {
                debug!(%error, "cannot save the API server's JWKS to disk; caching them in memory only");
            }
        }
        Ok(())
    }
}

impl Source {
    async fn keys(&self) -> Result<Vec<u8>, String> {
        match self {
            Source::ApiServer { client, .. } => client.get(API_SERVER_KEYS).await.map(String::into_bytes),
            Source::Given { keys, https } => https.get(keys).await,
            Source::Discovered { issuer, https } => {
                #[derive(Deserialize)]
                struct Configuration {
                    issuer: String,
                    jwks_uri: String,
                }
                let place = format!("{}{DISCOVERY}", issuer.trim_end_matches('/'));
                let found: Configuration = serde_json::from_slice(&https.get(&place).await?)
                    .map_err(|error| format!("{place}: {error}"))?;
                if found.issuer != *issuer {
                    return Err(format!("{place} names a different issuer, {:?}", found.issuer));
                }
                check_https("jwks_uri", &found.jwks_uri)?;
                https.get(&found.jwks_uri).await
            }
        }
    }
}
