//! The credential chain of the AWS SDKs, for S3 and Amazon MSK.
//!
//! `object_store`'s own chain uses the node's role whenever it does not recognize a configuration, and AWS's crates
//! would add a second HTTP stack and cryptography library.

mod fetch;
mod profile;
mod source;

use std::{collections::BTreeMap, fmt, fs, sync::Arc};

use futures::future::BoxFuture;
use jiff::Timestamp;
use object_store::{CredentialProvider, aws::AwsCredential};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::CloudClient;
use source::{Source, Variables};

/// Seconds before their expiration at which credentials are refreshed.
const REFRESH_MARGIN: i64 = 300;
/// Seconds between attempts to refresh credentials that are still valid.
const REFRESH_INTERVAL: i64 = 10;

/// The reason why there are no credentials. It contains no secrets.
#[derive(Debug, thiserror::Error)]
#[error("cannot get AWS credentials: {cause}")]
pub struct CredentialError {
    cause: String,
    is_transient: bool,
}

impl CredentialError {
    fn permanent(cause: impl ToString) -> Self {
        Self { cause: cause.to_string(), is_transient: false }
    }

    fn transient(cause: impl ToString) -> Self {
        Self { cause: cause.to_string(), is_transient: true }
    }

    /// Returns whether a later attempt may succeed without a change of the configuration.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }
}

/// Finds, caches and refreshes credentials. If the configured source fails, no other source is tried.
pub struct CredentialChain {
    variables: Variables,
    region: String,
    http: CloudClient,
    cached: Mutex<Option<Cached>>,
    /// Lets callers without valid credentials share one request.
    fetching: Semaphore,
}

/// Credentials, with times in seconds since the Unix epoch.
struct Cached {
    credential: Arc<AwsCredential>,
    refresh_at: i64,
    expires_at: i64,
}

impl Cached {
    /// Returns the credentials if they are valid, and whether this caller should refresh them.
    fn read(&mut self, now: i64) -> Option<(Arc<AwsCredential>, bool)> {
        let is_due = now >= self.refresh_at;
        if is_due {
            self.refresh_at = now + REFRESH_INTERVAL;
        }
        (now < self.expires_at).then(|| (self.credential.clone(), is_due))
    }
}

impl CredentialChain {
    /// Creates a chain from environment variables, whose names may have any case. `region` selects the STS endpoint.
    pub fn new(
        variables: impl IntoIterator<Item = (String, String)>,
        region: &str,
        http: CloudClient,
    ) -> Self {
        let variables: BTreeMap<_, _> = variables
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| (name.to_ascii_uppercase(), value))
            .collect();
        Self {
            variables,
            region: region.to_owned(),
            http,
            cached: Mutex::default(),
            fetching: Semaphore::new(1),
        }
    }

    /// Returns the current credentials.
    ///
    /// # Errors
    /// No source is configured, or the source failed and the previous credentials have expired.
    pub async fn get(&self) -> Result<Arc<AwsCredential>, CredentialError> {
        let cached = || self.cached.lock().as_mut()?.read(Timestamp::now().as_second());
        match cached() {
            Some((credential, false)) => Ok(credential),
            Some((_, true)) => self.refresh().await.or_else(|error| Ok(cached().ok_or(error)?.0)),
            None => {
                let _permit = self.fetching.acquire().await;
                match cached() {
                    Some((credential, _)) => Ok(credential),
                    None => self.refresh().await,
                }
            }
        }
    }

    async fn refresh(&self) -> Result<Arc<AwsCredential>, CredentialError> {
        let source = Source::select(&self.variables, &self.region, |path| {
            fs::read(path).ok().map(|bytes| milena_text::decode(&bytes))
        });
        let (credential, expiration) =
            fetch::with_retries(&self.http, &source.map_err(CredentialError::permanent)?).await?;
        let (credential, now) = (Arc::new(credential), Timestamp::now().as_second());
        // Keys without an expiration are read again too, because tools rotate them in the credentials file.
        let expires_at = expiration.map_or(now + REFRESH_MARGIN, Timestamp::as_second);
        let refresh_at = expires_at - REFRESH_MARGIN.min((expires_at - now) / 2);
        *self.cached.lock() = Some(Cached { credential: credential.clone(), refresh_at, expires_at });
        Ok(credential)
    }
}

impl fmt::Debug for CredentialChain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialChain").finish_non_exhaustive()
    }
}

impl CredentialProvider for CredentialChain {
    type Credential = AwsCredential;

    // This signature is what `#[async_trait]` generates for an `async fn`.
    fn get_credential<'own, 'call>(&'own self) -> BoxFuture<'call, object_store::Result<Arc<AwsCredential>>>
    where
        'own: 'call,
        Self: 'call,
    {
        Box::pin(async {
            self.get()
                .await
                .map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::ClientConfig;

    #[tokio::test]
    async fn failed_refresh_keeps_credentials_until_they_expire() {
        let http = ClientConfig {
            ca_pem: None,
            https_only: true,
            connect_timeout: None,
            idle_timeout: Duration::ZERO,
        };
        let no_source = [("AWS_EC2_METADATA_DISABLED", "true"), ("AWS_ACCESS_KEY_ID", "without-secret")];
        let variables = no_source.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let chain = CredentialChain::new(variables, "eu-west-1", CloudClient(http.build().unwrap()));
        for (expires_at, is_valid) in [(i64::MAX, true), (0, false)] {
            let credential =
                Arc::new(AwsCredential { key_id: "a".into(), secret_key: "b".into(), token: None });
            *chain.cached.lock() = Some(Cached { credential, refresh_at: 0, expires_at });
            assert_eq!(chain.get().await.is_ok(), is_valid);
        }
    }
}
