//! ServiceAccounts: a token that the API server has signed is shown to it, which knows whether the account is still there. While
//! it is away, or where this broker may not ask, the signature is enough.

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

use super::issuer::{Issuer, Unproven};

/// Questions at a time: the API server has others to serve.
const AT_A_TIME: usize = 16;
/// A client that logs in waits for no longer.
const TOKEN_REVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// An API server that has not answered is asked again after so long.
const TOKEN_REVIEW_RETRY_DELAY: Duration = Duration::from_secs(10);

/// What the API server says of a token holds for so long: as long as a kubelet believes it.
const REVIEWED: Duration = Duration::from_secs(300);
/// A refusal, and what the signature says while the API server is away, hold for so long.
const PROVISIONAL: Duration = Duration::from_secs(10);

/// How ServiceAccounts are called.
const PREFIX: &str = "system:serviceaccount:";

/// The API server, and its keys.
pub struct ApiServer {
    client: ApiClient,
    keys: Arc<Issuer>,
    at_a_time: Semaphore,
    /// Until when it is not asked, because it did not answer.
    away: Mutex<Option<Instant>>,
}

/// Whose a token is, and for how long that is known.
pub struct Checked {
    /// The user, or why there is none.
    pub outcome: Result<Principal, Denied>,
    /// It need not be asked again for so long.
    pub holds: Duration,
}

impl ApiServer {
    /// One whose keys are kept in that file.
    pub fn new(client: ApiClient, file: PathBuf) -> ApiServer {
        let keys = Arc::new(Issuer::api_server(client.clone(), file));
        ApiServer { client, keys, at_a_time: Semaphore::new(AT_A_TIME), away: Mutex::default() }
    }

    /// Whose token this is.
    ///
    /// # Errors
    /// The API server has not signed it. That costs the API server nothing, and is not worth to be remembered: strangers can make
    /// as many as they like.
    pub async fn check(
        &self,
        token: &str,
        jwt: &Jwt<'_>,
        identity: &Identity,
        audience: &str,
    ) -> Result<Checked, Denied> {
        let signed = match self.keys.verify(jwt).await {
            Err(refused @ Unproven::Refused(_)) => return Err(refused.into()),
            // A broker may have no right to the keys, and one to ask.
            signed => signed,
        };
        Ok(match self.review(token, audience).await.map(|status| judge(status, audience)) {
            Some(outcome) if outcome.is_ok() => Checked { outcome, holds: REVIEWED },
            Some(outcome) => Checked { outcome, holds: PROVISIONAL },
            None => {
                let outcome = signed.map_err(Denied::from).and_then(|()| by_name(&identity.user));
                Checked { outcome, holds: PROVISIONAL }
            }
        })
    }

    /// The API server's answer; none where it gives none.
    async fn review(&self, token: &str, audience: &str) -> Option<TokenReviewStatus> {
        // Not a part of the answer's time: the API server is not away because many log in at a time.
        let _turn = self.at_a_time.acquire().await;
        if self.away.lock().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        let spec =
            TokenReviewSpec { audiences: Some(vec![audience.to_owned()]), token: Some(token.to_owned()) };
        let review = TokenReview { spec, ..TokenReview::default() };
        let answer = timeout(TOKEN_REVIEW_TIMEOUT, self.client.review(&review))
            .await
            .unwrap_or_else(|_| Err("no answer in time".to_owned()));
        let (answer, error) = match answer {
            Ok(review) => (Some(review.status.unwrap_or_default()), None),
            Err(error) => (None, Some(error)),
        };
        let mut away = self.away.lock();
        match (&error, away.is_some()) {
            (Some(error), false) => {
                warn!(%error, "the API server checks no tokens of ServiceAccounts: their signatures are gone by")
            }
            (None, true) => info!("the API server checks tokens of ServiceAccounts again"),
            _ => {}
        }
        *away = error.map(|_| Instant::now() + TOKEN_REVIEW_RETRY_DELAY);
        answer
    }
}

/// The user of whom the API server speaks.
fn judge(status: TokenReviewStatus, audience: &str) -> Result<Principal, Denied> {
    let is_meant = status.audiences.unwrap_or_default().iter().any(|meant| meant == audience);
    let UserInfo { username, groups, .. } = status.user.unwrap_or_default();
    match username {
        Some(user) if status.authenticated == Some(true) && is_meant && user.starts_with(PREFIX) => {
            Ok(Principal::user(user).in_groups(groups.unwrap_or_default()))
        }
        _ => {
            let why =
                status.error.unwrap_or_else(|| "it is no ServiceAccount's for this audience".to_owned());
            Err(Denied::silently(format!("the API server does not take the token: {why}")))
        }
    }
}

/// A ServiceAccount in the groups that Kubernetes has it in.
fn by_name(user: &str) -> Result<Principal, Denied> {
    let place = user.strip_prefix(PREFIX).and_then(|account| account.split_once(':'));
    let (namespace, _) =
        place.ok_or_else(|| Denied::silently(format!("the token's user {user:?} is no ServiceAccount")))?;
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
    fn what_the_api_server_says_counts() {
        let orders = "system:serviceaccount:shop:orders";
        let principal = judge(status(orders, "milena"), "milena").unwrap();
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
            assert!(judge(wrong.clone(), "milena").is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn groups_are_those_of_kubernetes() {
        let principal = by_name("system:serviceaccount:shop:orders").unwrap();
        assert_eq!(
            principal.groups(),
            ["system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated"]
        );
        assert!(by_name("system:node:a").is_err() && by_name("system:serviceaccount:shop").is_err());
    }
}
