//! Validates ServiceAccount tokens. After the signature check, a TokenReview confirms that the account still
//! exists. If the API server is unreachable or the broker may not create TokenReviews, the signature alone is
//! accepted.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, TokenReviewStatus, UserInfo};
use milena_auth::{
    Denied, Principal,
    jwt::{Identity, Jwt},
};
use milena_node::auth::ApiClient;
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::timeout};
use tracing::{info, warn};

use super::issuer::{Issuer, VerifyError};

/// Maximum number of concurrent TokenReviews, to protect the API server.
const MAX_CONCURRENT_REVIEWS: usize = 16;
/// Maximum time that an authenticating client waits for a review.
const TOKEN_REVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// Time during which reviews are skipped after a failed request.
const TOKEN_REVIEW_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Cache lifetime of a successful review, as in the kubelet.
const REVIEW_TTL: Duration = Duration::from_secs(300);
/// Cache lifetime of a token's rejection, and of a token that was accepted by its signature alone, without a
/// TokenReview.
const PROVISIONAL_TTL: Duration = Duration::from_secs(10);

/// Prefix of ServiceAccount usernames.
const PREFIX: &str = "system:serviceaccount:";

/// Validates ServiceAccount tokens with the API server's signing keys and with TokenReviews.
pub(crate) struct ApiServer {
    client: ApiClient,
    keys: Arc<Issuer>,
    at_a_time: Semaphore,
    /// Time until which no TokenReviews are sent, because the last TokenReview request failed.
    skip_until: Mutex<Option<Instant>>,
}

/// Result of validating a token.
pub(crate) struct Checked {
    /// The principal, or the reason for the rejection.
    pub outcome: Result<Principal, Denied>,
    /// How long the result may be cached.
    pub holds: Duration,
}

impl ApiServer {
    /// Creates a validator that caches the API server's keys in `file`.
    pub(crate) fn new(client: ApiClient, file: PathBuf) -> ApiServer {
        let keys = Arc::new(Issuer::api_server(client.clone(), file));
        ApiServer {
            client,
            keys,
            at_a_time: Semaphore::new(MAX_CONCURRENT_REVIEWS),
            skip_until: Mutex::default(),
        }
    }

    /// Validates a ServiceAccount token.
    ///
    /// # Errors
    /// The signature is invalid. Unlike other rejections, this error is not cached, because detecting it
    /// needs no TokenReview and an attacker could fill the cache with forged tokens.
    pub(crate) async fn check(
        &self,
        token: &str,
        jwt: &Jwt<'_>,
        identity: &Identity,
        audience: &str,
    ) -> Result<Checked, Denied> {
        let signed = match self.keys.verify(jwt).await {
            Err(refused @ VerifyError::Refused(_)) => return Err(refused.into()),
            // Continue even if the signing keys are unavailable. The broker may lack the permission to read
            // them, and still be allowed to create TokenReviews.
            signed => signed,
        };
        Ok(match self.review(token, audience).await.map(|status| principal_from_review(status, audience)) {
            Some(outcome) if outcome.is_ok() => Checked { outcome, holds: REVIEW_TTL },
            Some(outcome) => Checked { outcome, holds: PROVISIONAL_TTL },
            None => {
                let outcome =
                    signed.map_err(Denied::from).and_then(|()| service_account_principal(&identity.user));
                Checked { outcome, holds: PROVISIONAL_TTL }
            }
        })
    }

    /// Sends a TokenReview. Returns `None` if the API server is unavailable.
    async fn review(&self, token: &str, audience: &str) -> Option<TokenReviewStatus> {
        // Wait for a permit before the timeout starts, so that a burst of clients is not mistaken for an API
        // server outage.
        let _turn = self.at_a_time.acquire().await;
        if self.skip_until.lock().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        let spec =
            TokenReviewSpec { audiences: Some(vec![audience.to_owned()]), token: Some(token.to_owned()) };
        let review = TokenReview { spec, ..TokenReview::default() };
        let response = timeout(TOKEN_REVIEW_TIMEOUT, self.client.review(&review))
            .await
            .unwrap_or_else(|_| Err("the request timed out".to_owned()));
        let (response, error) = match response {
            Ok(review) => (Some(review.status.unwrap_or_default()), None),
            Err(error) => (None, Some(error)),
        };
        let mut skip_until = self.skip_until.lock();
        match (&error, skip_until.is_some()) {
            (Some(error), false) => {
                warn!(%error, "TokenReview failed; validating ServiceAccount tokens by signature only")
            }
            (None, true) => info!("TokenReview is available again"),
            _ => {}
        }
        *skip_until = error.map(|_| Instant::now() + TOKEN_REVIEW_RETRY_DELAY);
        response
    }
}

/// Returns the principal of a TokenReview result.
fn principal_from_review(status: TokenReviewStatus, audience: &str) -> Result<Principal, Denied> {
    let is_meant = status.audiences.unwrap_or_default().iter().any(|meant| meant == audience);
    let UserInfo { username, groups, .. } = status.user.unwrap_or_default();
    match username {
        Some(user) if status.authenticated == Some(true) && is_meant && user.starts_with(PREFIX) => {
            Ok(Principal::user(user).in_groups(groups.unwrap_or_default()))
        }
        _ => {
            let why =
                status.error.unwrap_or_else(|| "not a ServiceAccount token for this audience".to_owned());
            Err(Denied::silently(format!("the API server rejected the token: {why}")))
        }
    }
}

/// Returns the principal of a ServiceAccount, with its standard Kubernetes groups.
fn service_account_principal(user: &str) -> Result<Principal, Denied> {
    let place = user.strip_prefix(PREFIX).and_then(|account| account.split_once(':'));
    let (namespace, _) = place
        .ok_or_else(|| Denied::silently(format!("the token's user {user:?} is not a ServiceAccount")))?;
    let groups = vec![
        "system:serviceaccounts".to_owned(),
        format!("system:serviceaccounts:{namespace}"),
        "system:authenticated".to_owned(),
    ];
    Ok(Principal::user(user).in_groups(groups))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(user: &str, audience: &str) -> TokenReviewStatus {
        TokenReviewStatus {
            audiences: Some(vec![audience.to_owned()]),
            authenticated: Some(true),
            error: None,
            user: Some(UserInfo {
                username: Some(user.to_owned()),
                groups: Some(vec!["system:serviceaccounts".to_owned()]),
                ..UserInfo::default()
            }),
        }
    }

    #[test]
    fn token_review_decides_principal() {
        let orders = "system:serviceaccount:shop:orders";
        let principal = principal_from_review(status(orders, "milena"), "milena").unwrap();
        assert_eq!(
            (principal.name(), principal.groups()),
            (orders, &["system:serviceaccounts".to_owned()][..])
        );
        let of_old = TokenReviewStatus { audiences: None, ..status(orders, "milena") };
        let refused = TokenReviewStatus { authenticated: None, ..status(orders, "milena") };
        for wrong in [
            status(orders, "other"),
            of_old,
            refused,
            status("admin", "milena"),
            TokenReviewStatus::default(),
        ] {
            assert!(principal_from_review(wrong.clone(), "milena").is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn groups_are_those_of_kubernetes() {
        let principal = service_account_principal("system:serviceaccount:shop:orders").unwrap();
        assert_eq!(
            principal.groups(),
            ["system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated"]
        );
        assert!(
            service_account_principal("system:node:a").is_err()
                && service_account_principal("system:serviceaccount:shop").is_err()
        );
    }
}
