//! Validates bearer tokens. Results for ServiceAccount tokens are cached by hash for a few minutes.

use std::{
    collections::HashMap,
    path::Path,
    sync::{Arc, OnceLock},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use milena_auth::{
    Denied, Principal,
    jwt::{Expected, Identity, Jwt, TokenError},
};
use milena_crds::listeners::{AuthenticationType, ListenerAuthentication, ServedListener};
use milena_node::auth::ApiClient;
use parking_lot::Mutex;
use ring::digest;

use super::{
    exchange::Proven,
    issuer::Issuer,
    reviews::{ApiServer, Checked},
};

/// Default audience if the listener sets none.
const AUDIENCE: &str = "milena";

/// Name of the file that caches the keys with which the API server signs ServiceAccount tokens. It is stored
/// in a log directory, where Apache Kafka would ignore it.
const KEYS: &str = "service-account-keys";

/// Maximum number of cached results.
const MAX_CACHED_TOKENS: usize = 20_000;
/// Maximum number of cached issuers.
const MAX_CACHED_ISSUERS: usize = 64;

/// Validates bearer tokens, and caches their issuers and the results.
#[derive(Default)]
pub struct Tokens {
    /// Validator for ServiceAccount tokens; unset in standalone mode.
    api_server: OnceLock<ApiServer>,
    known: Mutex<HashMap<TokenHash, CachedResult>>,
    issuers: Mutex<HashMap<IssuerKey, Arc<Issuer>>>,
}

type TokenHash = [u8; digest::SHA256_OUTPUT_LEN];

/// A cached validation result and its expiry.
struct CachedResult {
    outcome: Result<Principal, Denied>,
    until: Instant,
}

/// Cache key of an issuer: its URL, its JWKS URL and its CAs.
type IssuerKey = [Option<String>; 3];

impl Tokens {
    /// Enables authentication with ServiceAccount tokens, which are validated by the API server behind
    /// `client`. The server's signing keys are cached in `folder`.
    pub fn ask(&self, client: ApiClient, folder: &Path) {
        // The result is ignored, because this is called only once, at startup.
        let _ = self.api_server.set(ApiServer::new(client, folder.join(KEYS)));
    }

    /// Validates a token presented on a listener.
    ///
    /// # Errors
    /// The token is rejected.
    pub async fn check(&self, listener: &ServedListener, token: &str) -> Result<Proven, Denied> {
        let way = listener.authentication.as_ref();
        let way = way.ok_or_else(|| Denied::silently("the listener does not accept tokens"))?;
        let token = ParsedToken { text: token, jwt: Jwt::parse(token).map_err(invalid_token)? };
        match way.kind {
            AuthenticationType::ServiceAccount => self.check_service_account(way, &token).await,
            AuthenticationType::OAuth => self.check_oauth(listener, way, &token).await,
            _ => Err(Denied::silently("the listener does not accept tokens")),
        }
    }

    async fn check_service_account(
        &self,
        way: &ListenerAuthentication,
        token: &ParsedToken<'_>,
    ) -> Result<Proven, Denied> {
        let audience = way.audience.as_deref().unwrap_or(AUDIENCE);
        // Check locally first, so that expired or misaddressed tokens cause no API server load.
        let expected = Expected { issuer: None, audience, takes_unaddressed: false, user_claim: "sub" };
        let identity = token.jwt.identity(expected, now()).map_err(invalid_token)?;
        let mark = mark(audience, token.text);
        let outcome = match self.remembered(&mark) {
            Some(outcome) => outcome,
            None => {
                let api_server = self.api_server.get().ok_or_else(|| {
                    Denied::silently(
                        "ServiceAccount tokens require Kubernetes; in standalone mode use type: oauth, with the API server's \
                         issuer as validIssuerUri",
                    )
                })?;
                let Checked { outcome, holds } =
                    api_server.check(token.text, &token.jwt, &identity, audience).await?;
                self.remember(mark, CachedResult { outcome: outcome.clone(), until: Instant::now() + holds });
                outcome
            }
        };
        outcome.map(|principal| Proven { principal, lifetime: Some(left(&identity)) })
    }

    async fn check_oauth(
        &self,
        listener: &ServedListener,
        way: &ListenerAuthentication,
        token: &ParsedToken<'_>,
    ) -> Result<Proven, Denied> {
        let expected = Expected {
            issuer: way.valid_issuer_uri.as_deref(),
            audience: way.audience.as_deref().unwrap_or(AUDIENCE),
            // If the listener configures no audience, also accept a token without an `aud` claim. Some
            // issuers never set that claim, and a token without it is not meant for another service.
            takes_unaddressed: way.audience.is_none(),
            user_claim: way.user_name_claim.as_deref().unwrap_or("sub"),
        };
        let identity = token.jwt.identity(expected, now()).map_err(invalid_token)?;
        self.issuer(listener, way)?.verify(&token.jwt).await?;
        let lifetime = Some(left(&identity));
        let delimiter = way.groups_claim_delimiter.as_deref().unwrap_or(",");
        let groups = way.groups_claim.as_ref().map(|claim| token.jwt.groups(claim, delimiter));
        let groups = groups.transpose().map_err(invalid_token)?.unwrap_or_default();
        Ok(Proven { principal: Principal::user(identity.user).with_oauth_groups(groups), lifetime })
    }

    /// Returns the listener's issuer, with its cached keys.
    fn issuer(&self, listener: &ServedListener, way: &ListenerAuthentication) -> Result<Arc<Issuer>, Denied> {
        let described: IssuerKey = [
            way.valid_issuer_uri.clone(),
            way.jwks_endpoint_uri.clone(),
            listener.issuer_authorities.clone(),
        ];
        let mut issuers = self.issuers.lock();
        if let Some(known) = issuers.get(&described) {
            return Ok(known.clone());
        }
        let [uri, keys, authorities] = described.each_ref().map(Option::as_deref);
        let issuer = Issuer::other(uri, keys, authorities).map_err(Denied::silently)?;
        if issuers.len() >= MAX_CACHED_ISSUERS {
            issuers.clear();
        }
        let issuer = Arc::new(issuer);
        issuers.insert(described, issuer.clone());
        Ok(issuer)
    }

    fn remembered(&self, mark: &TokenHash) -> Option<Result<Principal, Denied>> {
        let known = self.known.lock();
        known.get(mark).filter(|known| Instant::now() < known.until).map(|known| known.outcome.clone())
    }

    fn remember(&self, mark: TokenHash, outcome: CachedResult) {
        let mut known = self.known.lock();
        if known.len() >= MAX_CACHED_TOKENS {
            let now = Instant::now();
            known.retain(|_, known| now < known.until);
            // If no entry has expired, clear the cache to bound its size. Tokens that are still in use are
            // then validated again.
            if known.len() >= MAX_CACHED_TOKENS {
                known.clear();
            }
        }
        known.insert(mark, outcome);
    }
}

/// A token in raw and parsed form.
struct ParsedToken<'a> {
    text: &'a str,
    jwt: Jwt<'a>,
}

fn invalid_token(error: TokenError) -> Denied {
    Denied::silently(format!("the token is invalid: {error}"))
}

/// Returns the Unix time in seconds.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs())
}

/// Returns a token's remaining lifetime, at least 1 second. A token that has just expired can still be
/// accepted, because validation allows for clock skew.
fn left(identity: &Identity) -> Duration {
    Duration::from_secs(identity.expires.saturating_sub(now()).max(1))
}

/// Returns the cache key for a token, so that the token itself is not stored.
fn mark(audience: &str, token: &str) -> TokenHash {
    let mut hash = digest::Context::new(&digest::SHA256);
    hash.update(&audience.len().to_be_bytes());
    hash.update(audience.as_bytes());
    hash.update(token.as_bytes());
    let mut mark = TokenHash::default();
    mark.iter_mut().zip(hash.finish().as_ref()).for_each(|(to, from)| *to = *from);
    mark
}
