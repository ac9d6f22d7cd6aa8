//! An issuer's keys: asked for when a token names one that is not known, and kept while the issuer is away.

use std::{
    fs, io,
    path::{Path, PathBuf},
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
use serde::Deserialize;
use thiserror::Error;
use tokio::{sync::Mutex, task::spawn_blocking, time::timeout};
use tracing::{debug, warn};

use super::https::Https;

/// Keys are asked for no more often, whatever tokens name.
const BETWEEN_QUESTIONS: Duration = Duration::from_secs(10);
/// Keys that are older are asked for again: one that the issuer has withdrawn is not to count for ever.
const FRESH: Duration = Duration::from_secs(900);
/// A client that logs in waits for no longer.
const ISSUER_KEYS_TIMEOUT: Duration = Duration::from_secs(5);

/// Where OpenID Connect Discovery begins.
const DISCOVERY: &str = "/.well-known/openid-configuration";
/// Where the API server has its keys.
const API_SERVER_KEYS: &str = "/openid/v1/jwks";

/// Why nobody can say that an issuer has signed a token.
#[derive(Debug, Error)]
pub enum Unproven {
    /// It has not.
    #[error("the token is not taken: {0}")]
    Refused(TokenError),
    /// It does not tell its keys.
    #[error("the issuer's keys are not known: {0}")]
    NoKeys(String),
}

impl From<Unproven> for Denied {
    fn from(why: Unproven) -> Denied {
        Denied::silently(why.to_string())
    }
}

/// An issuer of tokens.
pub struct Issuer {
    source: Source,
    keys: ArcSwap<Jwks>,
    /// When they were asked for last.
    asked: Mutex<Option<Instant>>,
}

/// Where an issuer has its keys.
enum Source {
    /// The Kubernetes API server. The file has those that were seen last.
    ApiServer { client: ApiClient, file: PathBuf },
    /// Where discovery leads to.
    Discovered { issuer: String, https: Https },
    /// Where the listener says.
    Given { keys: String, https: Https },
}

impl Issuer {
    /// The API server, whose last keys may be in a file.
    pub fn api_server(client: ApiClient, file: PathBuf) -> Issuer {
        let known = fs::read(&file).ok().and_then(|text| Jwks::parse(&text).ok()).unwrap_or_default();
        Issuer::new(Source::ApiServer { client, file }, known)
    }

    /// Another one: where it is, where its keys are, and whose certificates it has.
    ///
    /// # Errors
    /// What the listener has to say.
    pub fn other(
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
        Issuer { source, keys: ArcSwap::from_pointee(known), asked: Mutex::default() }
    }

    /// Checks that the issuer has signed a token.
    ///
    /// # Errors
    /// It has not, or its keys are not known.
    pub async fn verify(self: &Arc<Self>, token: &Jwt<'_>) -> Result<(), Unproven> {
        match self.keys.load().verify(token) {
            Err(TokenError::UnknownKey(_)) => {}
            known => {
                self.keep_fresh();
                return known.map_err(Unproven::Refused);
            }
        }
        self.ask(BETWEEN_QUESTIONS).await.map_err(Unproven::NoKeys)?;
        let keys = self.keys.load();
        if keys.is_empty() {
            return Err(Unproven::NoKeys("it was asked a moment ago, and did not tell".to_owned()));
        }
        keys.verify(token).map_err(Unproven::Refused)
    }

    /// Asks for keys that are old, and has nobody wait for that.
    pub fn keep_fresh(self: &Arc<Self>) {
        let is_fresh = |asked: &Option<Instant>| asked.is_some_and(|asked| asked.elapsed() < FRESH);
        // One that is being asked is asked for this, too.
        if self.asked.try_lock().is_ok_and(|asked| !is_fresh(&asked)) {
            let issuer = self.clone();
            tokio::spawn(async move {
                if let Err(error) = issuer.ask(FRESH).await {
                    warn!(%error, "the issuer's keys that are known are gone by further");
                }
            });
        }
    }

    /// Asks for the keys, unless they were asked for within that time.
    async fn ask(&self, pause: Duration) -> Result<(), String> {
        let mut asked = self.asked.lock().await;
        if asked.is_some_and(|asked| asked.elapsed() < pause) {
            return Ok(());
        }
        *asked = Some(Instant::now());
        let answer = timeout(ISSUER_KEYS_TIMEOUT, self.source.keys()).await;
        let document = answer.unwrap_or_else(|_| Err(format!("no answer within {ISSUER_KEYS_TIMEOUT:?}")))?;
        let keys = Jwks::parse(&document).map_err(|error| format!("no set of keys: {error}"))?;
        if keys.is_empty() {
            return Err("none of the keys can be used".to_owned());
        }
        self.keys.store(Arc::new(keys));
        if let Source::ApiServer { file, .. } = &self.source {
            let file = file.clone();
            let written = spawn_blocking(move || write(&file, &document)).await;
            if let Ok(Err(error)) = written {
                debug!(%error, "the API server's keys are kept in memory alone");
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
                    return Err(format!("{place} speaks of the issuer {:?}", found.issuer));
                }
                check_https("jwks_uri", &found.jwks_uri)?;
                https.get(&found.jwks_uri).await
            }
        }
    }
}

/// Whole or not at all.
fn write(file: &Path, document: &[u8]) -> io::Result<()> {
    let new = file.with_extension("new");
    fs::write(&new, document)?;
    fs::rename(new, file)
}
