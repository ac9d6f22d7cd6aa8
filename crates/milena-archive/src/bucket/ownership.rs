//! `owner.json`: decides which of several identical copies of a cluster may use a bucket prefix (safety rule
//! 22).
//!
//! A cloned data directory or a restored etcd backup has every identifier that the original cluster has, so
//! no fixed value can tell them apart. `owner.json` therefore holds a random ownership token, which the
//! owning cluster keeps replacing by compare-and-swap. The owner saves each token outside the bucket before
//! it writes the token to `owner.json`, so it recognizes its token after a crash at any point.
//!
//! A copy of the cluster knows only the tokens that existed when the copy was made. Once either cluster
//! replaces the token, the other cluster does not know the new token and is fenced.

#[cfg(test)]
mod tests;

use std::{
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};
use tracing::warn;
use uuid::Uuid;

use super::{Bucket, BucketError, Scheme, Version};

/// Name of the object that holds the prefix's current ownership token.
pub(crate) const OWNER_OBJECT: &str = "owner.json";
/// Highest format version of `owner.json` that this release can read.
const FORMAT: u32 = 1;
/// Maximum number of ownership tokens that a broker saves. There are more than 2 only after failed writes or
/// a change of prefix.
const MAX_SAVED_TOKENS: usize = 64;
/// Maximum number of compare-and-swap attempts per call. Brokers of one cluster that start together race each other.
const MAX_ATTEMPTS: usize = 8;
/// Google Cloud Storage accepts one write per second to an object.
const GOOGLE_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// An ownership token: the value in `owner.json` by which a cluster proves that it owns a bucket prefix. It
/// is valid until the owner replaces it with the next token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// ID shared by all ownership tokens that one cluster writes while it owns the bucket prefix. It changes
    /// when another cluster takes the prefix over.
    pub series: Uuid,
    /// Sequence number of this ownership token. It increases with each replacement, until a takeover starts a
    /// new `series`.
    pub sequence: u64,
    /// Random value that makes the token unique. Only the process that generated a token writes it to
    /// `owner.json`.
    pub nonce: Uuid,
}

impl Token {
    /// Generates the ownership token that follows `current`, or the first token of a new period of ownership.
    fn after(current: Option<Token>) -> Token {
        Token {
            series: current.map_or_else(Uuid::new_v4, |token| token.series),
            sequence: current.map_or(0, |token| token.sequence.saturating_add(1)),
            nonce: Uuid::new_v4(),
        }
    }
}

/// Content of `owner.json`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OwnerRecord {
    format: u32,
    token: Token,
    /// The value that the `incarnation` field of `cluster.json` had when `token` was written. A takeover
    /// changes that field, and `token` then no longer keeps other clusters out of the prefix.
    incarnation: Option<Uuid>,
    /// Whether the current owner took the bucket prefix over from another cluster. If so, the two clusters
    /// may have different records.
    taken_over: bool,
    /// Counter that shows that the owner is still running while `token` stays the same. The owner increments
    /// it instead of replacing the token whenever it cannot share a new token with its other brokers.
    #[serde(default)]
    heartbeats: u64,
}

impl OwnerRecord {
    fn encode(&self) -> Result<Bytes, BucketError> {
        serde_json::to_vec(self).map(Bytes::from).map_err(|error| BucketError::Denied(error.to_string()))
    }
}

/// Whether this cluster may use the bucket prefix, judging by the ownership token in `owner.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The ownership token in the bucket is this cluster's.
    Owner,
    /// The ownership token in the bucket is another cluster's, and an administrator has asked to take the
    /// prefix over.
    TakeoverRequested,
    /// The cluster must not use the bucket prefix. The string gives the reason.
    Fenced(String),
}

/// Durable storage, outside the bucket, for the tokens that prove a cluster's ownership of its prefix.
pub trait TokenStore: Send + Sync {
    /// Returns the ownership tokens that this broker saved last.
    fn load(&self) -> Vec<Token>;

    /// Durably saves `tokens` in place of the ownership tokens that this broker saved before.
    ///
    /// # Errors
    /// Returns the reason if the tokens could not be saved.
    fn save(&self, tokens: &[Token]) -> Result<(), String>;

    /// Publishes this broker's ownership tokens to the cluster's other brokers, so that they recognize those
    /// tokens in `owner.json`. Waits until the tokens are visible to them.
    fn share<'a>(&'a self, tokens: &'a [Token]) -> BoxFuture<'a, Result<(), String>>;

    /// Decides whether `token`, which was read from `owner.json`, belongs to this cluster. `is_saved` says
    /// whether it is among the ownership tokens that this broker has saved.
    fn standing(&self, token: Token, is_saved: bool) -> BoxFuture<'_, Standing>;
}

/// The reason why a cluster must not use its bucket prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fenced {
    /// The cause and the remedy.
    pub reason: String,
    /// Whether the cluster that now owns the prefix started with this cluster's records, as a clone or
    /// restored backup does. Both clusters then have the same records up to the point where they diverged.
    pub shares_history: bool,
}

/// Selects when the ownership token is replaced: before every write to the bucket, or only by explicit calls
/// of [`Ownership::acquire`] and [`Ownership::renew`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The ownership token is replaced before every write to the bucket. A clone or backup of the cluster
    /// that was made before an upload then has an outdated token, and is fenced.
    BeforeWrites,
    /// Writes to the bucket verify the ownership token but do not replace it. Each new token must be shared
    /// with the other brokers through the control plane, so replacing it would make every write depend on the
    /// control plane.
    Explicit,
}

#[derive(Clone, Copy)]
enum Check {
    Verify,
    Renew,
}

/// The result of the last completed ownership check, with the check's number. Checks are numbered in the
/// order in which they start.
type Completed = Option<(u64, Result<(), BucketError>)>;

#[derive(Default)]
struct State {
    saved: Vec<Token>,
    /// The content and object version of `owner.json` as last read or written, if it had this cluster's
    /// ownership token. Otherwise `None`.
    held: Option<(OwnerRecord, Version)>,
    /// The old and the new ownership token of a write to `owner.json` whose outcome is unknown. Retries write
    /// the same new token.
    pending: Option<(Option<Token>, Token)>,
    written_at: Option<Instant>,
    verified: Completed,
    renewed: Completed,
}

/// One broker process's state for acquiring and verifying its cluster's ownership of a bucket prefix.
pub struct Ownership {
    bucket: Bucket,
    store: Box<dyn TokenStore>,
    renewal: Renewal,
    /// Number of ownership checks started so far.
    started: AtomicU64,
    /// The ownership tokens that this process knows. The lock also serializes the requests for `owner.json`,
    /// which must run one at a time.
    state: tokio::sync::Mutex<State>,
    fenced: Mutex<Option<Fenced>>,
    /// If this cluster took the bucket prefix over from another cluster: the ID ([`Token::series`]) of the
    /// ownership tokens that it has written since.
    takeover: Mutex<Option<Uuid>>,
}

impl Ownership {
    /// Loads the saved ownership tokens. `bucket` must not come from [`Bucket::behind_gate`]: such a client
    /// delays writes until the cluster owns the prefix, so it could never write the first token.
    pub fn new(bucket: Bucket, store: Box<dyn TokenStore>, renewal: Renewal) -> Ownership {
        let state = State { saved: store.load(), ..State::default() }.into();
        let (started, fenced, takeover) = Default::default();
        Ownership { bucket, store, renewal, started, state, fenced, takeover }
    }

    pub(super) fn takeover(&self) -> Option<Uuid> {
        *self.takeover.lock()
    }

    /// Returns why the cluster must not use its bucket prefix (is fenced), if the last ownership check found
    /// a reason.
    pub fn fenced(&self) -> Option<Fenced> {
        self.fenced.lock().clone()
    }

    /// Takes ownership of the prefix, which fences every clone or restored backup of this cluster. Call this
    /// before the first write, right after checking that `cluster.json` names this cluster.
    ///
    /// `incarnation` is the current value of that field in `cluster.json`. If `owner.json` has another
    /// cluster's token but was written with a different `incarnation`, the token is obsolete and is
    /// overwritten.
    ///
    /// # Errors
    /// [`BucketError::Denied`] if the cluster is fenced, or any error of the bucket.
    pub async fn acquire(&self, incarnation: Option<Uuid>) -> Result<(), BucketError> {
        let state = &mut *self.state.lock().await;
        for _ in 0..MAX_ATTEMPTS {
            let (found, is_own) = self.read_replaceable(state, incarnation).await?;
            match self.replace(state, found, is_own, incarnation).await {
                Ok(()) if is_own => return Ok(()),
                // Retry if another writer changed `owner.json` first. A new owner also repeats the loop after
                // writing its first token. That second write checks that the object store accepts a write
                // with a matching If-Match header.
                Ok(()) | Err(BucketError::LostRace) => {}
                Err(error) => return Err(error),
            }
        }
        Err(self.contended())
    }

    /// Checks that [`Ownership::acquire`] would not find this cluster fenced. Writes nothing.
    ///
    /// # Errors
    /// As [`Ownership::acquire`].
    pub async fn check_may_acquire(&self, incarnation: Option<Uuid>) -> Result<(), BucketError> {
        self.read_replaceable(&mut *self.state.lock().await, incarnation).await.map(drop)
    }

    /// Returns `owner.json` and whether its token is this cluster's. Fails if this cluster may not replace the token.
    async fn read_replaceable(
        &self,
        state: &mut State,
        incarnation: Option<Uuid>,
    ) -> Result<(Option<(OwnerRecord, Version)>, bool), BucketError> {
        let found = self.read().await?;
        let Some((record, _)) = found else { return Ok((None, false)) };
        let is_void = incarnation.is_some() && incarnation != record.incarnation;
        match self.store.standing(record.token, state.saved.contains(&record.token)).await {
            Standing::Owner => Ok((found, true)),
            Standing::Fenced(reason) if !is_void => Err(self.fence(state, &record, reason)),
            Standing::Fenced(_) | Standing::TakeoverRequested => Ok((found, false)),
        }
    }

    /// Checks that the heartbeat count in `owner.json` does not change during `wait`. The prefix's owner
    /// increments the count instead of replacing its ownership token while it cannot reach its API server, so
    /// a change shows that the owner is still running.
    ///
    /// # Errors
    /// [`BucketError::Denied`] if such an owner is running, or any error of the bucket.
    pub async fn check_no_heartbeat(&self, wait: impl Future<Output = ()>) -> Result<(), BucketError> {
        let Some((before, _)) = self.read().await? else { return Ok(()) };
        wait.await;
        match self.read().await? {
            Some((after, _)) if after.token == before.token && after.heartbeats != before.heartbeats => {
                Err(BucketError::Denied(format!(
                    "a broker that cannot reach its API server still uses {}, and it may belong to the cluster that this \
                     cluster was restored from. Restore that broker's access to the API server, or stop that broker",
                    self.bucket.location()
                )))
            }
            _ => Ok(()),
        }
    }

    /// Checks that this cluster still owns the prefix, without replacing the ownership token. Detects any
    /// takeover that happened before this call.
    ///
    /// # Errors
    /// As [`Ownership::acquire`].
    pub async fn verify(&self) -> Result<(), BucketError> {
        self.check(Check::Verify).await
    }

    /// Replaces the ownership token in the bucket. This fences every clone or backup of this cluster that was
    /// made before this call.
    ///
    /// # Errors
    /// As [`Ownership::acquire`].
    pub async fn renew(&self) -> Result<(), BucketError> {
        self.check(Check::Renew).await
    }

    pub(super) async fn before_write(&self) -> Result<(), BucketError> {
        self.check(if self.renewal == Renewal::BeforeWrites { Check::Renew } else { Check::Verify }).await
    }

    /// Verifies or renews the ownership token. Concurrent callers share one request: if a check that started
    /// after this call finishes while this call waits for the lock, its result is returned.
    ///
    /// The future is boxed because it is recursive: bucket writes call this function, which writes to a
    /// bucket.
    fn check(&self, check: Check) -> BoxFuture<'_, Result<(), BucketError>> {
        Box::pin(async move {
            let started_before = self.started.load(SeqCst);
            let state = &mut *self.state.lock().await;
            if let Some((number, result)) = state.completed(check)
                && *number > started_before
            {
                return result.clone();
            }
            let number = self.started.fetch_add(1, SeqCst) + 1;
            let result = match check {
                Check::Verify => self.read_own(state).await,
                Check::Renew => self.replace_own(state).await,
            };
            *state.completed(check) = Some((number, result.clone()));
            result
        })
    }

    async fn read(&self) -> Result<Option<(OwnerRecord, Version)>, BucketError> {
        let (bytes, version) = match self.bucket.get(OWNER_OBJECT).await {
            Err(BucketError::NotFound) => return Ok(None),
            got => got?,
        };
        let problem = match serde_json::from_slice::<OwnerRecord>(&bytes) {
            Ok(record) if record.format <= FORMAT => return Ok(Some((record, version))),
            Ok(record) => format!("has the newer format version {}: upgrade this broker", record.format),
            Err(error) => {
                format!("is damaged ({error}): stop all copies of this cluster, then delete the object")
            }
        };
        Err(BucketError::Denied(format!("{}/{OWNER_OBJECT} {problem}", self.bucket.location())))
    }

    /// Reads `owner.json` into `state.held` if its token is this cluster's.
    async fn read_own(&self, state: &mut State) -> Result<(), BucketError> {
        state.held = None;
        let Some((record, version)) = self.read().await? else {
            // `owner.json` may be missing because older Milena versions did not write it, and `acquire` has
            // not created it yet. That is an error only if this cluster has owned the prefix before or is
            // fenced.
            return if state.has_owned() || self.fenced().is_some() { Err(self.missing()) } else { Ok(()) };
        };
        let is_saved = state.saved.contains(&record.token);
        match self.store.standing(record.token, is_saved).await {
            Standing::Owner => {}
            Standing::TakeoverRequested => {
                return Err(self.fence(
                    state,
                    &record,
                    "the takeover of the prefix is in progress".to_owned(),
                ));
            }
            Standing::Fenced(reason) => return Err(self.fence(state, &record, reason)),
        }
        if !is_saved && let Err(error) = self.save(state, Some(record.token), None) {
            warn!(
                %error,
                "failed to save the bucket's ownership token; this broker relies on the tokens that other \
                 brokers have saved"
            );
        }
        self.hold(state, record, version);
        Ok(())
    }

    async fn replace_own(&self, state: &mut State) -> Result<(), BucketError> {
        for _ in 0..MAX_ATTEMPTS {
            if state.held.is_none() {
                self.read_own(state).await?;
            }
            let held = state.held.take().ok_or_else(|| self.missing())?;
            match self.replace(state, Some(held), true, None).await {
                Err(BucketError::LostRace) => {}
                result => return result,
            }
        }
        Err(self.contended())
    }

    /// Saves a new ownership token, shares it with the other brokers, and then writes it to `owner.json`.
    /// `found` is the content and object version of `owner.json` that the write replaces.
    async fn replace(
        &self,
        state: &mut State,
        found: Option<(OwnerRecord, Version)>,
        is_own: bool,
        incarnation: Option<Uuid>,
    ) -> Result<(), BucketError> {
        let (old, version) = found.unzip();
        let (replaced, own) = (old.map(|record| record.token), old.filter(|_| is_own));
        let current = own.map(|record| record.token);
        let pending = state.pending.filter(|(base, _)| *base == replaced);
        let token = pending.map_or_else(|| Token::after(current), |(_, token)| token);
        let record = OwnerRecord {
            format: FORMAT,
            token,
            incarnation: incarnation.or(old.and_then(|record| record.incarnation)),
            taken_over: own.map_or(old.is_some() || state.has_owned(), |record| record.taken_over),
            heartbeats: 0,
        };
        (state.held, state.pending) = (None, Some((replaced, token)));
        self.save(state, current, Some(token))?;
        let series: Vec<Token> =
            state.saved.iter().filter(|one| one.series == token.series).copied().collect();
        if let Err(reason) = self.store.share(&series).await {
            if let Some(own) = own {
                // The ownership token cannot be replaced, so increment the heartbeat count instead. If
                // `owner.json` stayed unchanged, a restored backup that has the same token would conclude
                // that this cluster has stopped.
                let heartbeat = OwnerRecord { heartbeats: own.heartbeats.wrapping_add(1), ..own };
                self.bucket.put_if(OWNER_OBJECT, heartbeat.encode()?, version.as_ref()).await?;
            }
            return Err(BucketError::Unavailable(reason));
        }
        if let Some(written_at) =
            state.written_at.filter(|_| self.bucket.location().scheme() == Scheme::Google)
        {
            sleep_until(written_at + GOOGLE_WRITE_INTERVAL).await;
        }
        let version = self.bucket.put_if(OWNER_OBJECT, record.encode()?, version.as_ref()).await?;
        (state.pending, state.written_at) = (None, Some(Instant::now()));
        self.hold(state, record, version);
        Ok(())
    }

    fn save(
        &self,
        state: &mut State,
        current: Option<Token>,
        next: Option<Token>,
    ) -> Result<(), BucketError> {
        let tokens = tokens_to_save(&state.saved, current, next);
        if tokens != state.saved {
            self.store.save(&tokens).map_err(BucketError::Denied)?;
            state.saved = tokens;
        }
        Ok(())
    }

    fn hold(&self, state: &mut State, record: OwnerRecord, version: Version) {
        state.held = Some((record, version));
        *self.takeover.lock() = record.taken_over.then_some(record.token.series);
        *self.fenced.lock() = None;
    }

    fn fence(&self, state: &mut State, record: &OwnerRecord, reason: String) -> BucketError {
        let knows_series = state.saved.iter().any(|token| token.series == record.token.series);
        state.held = None;
        *self.fenced.lock() =
            Some(Fenced { reason: reason.clone(), shares_history: knows_series || !record.taken_over });
        BucketError::Denied(reason)
    }

    fn missing(&self) -> BucketError {
        BucketError::Denied(format!(
            "{}/{OWNER_OBJECT} is missing: check the URL, the endpoint and the volume mount",
            self.bucket.location()
        ))
    }

    fn contended(&self) -> BucketError {
        BucketError::Unavailable(format!(
            "{}/{OWNER_OBJECT} changed during each of {MAX_ATTEMPTS} attempts to replace it",
            self.bucket.location()
        ))
    }
}

impl State {
    fn completed(&mut self, check: Check) -> &mut Completed {
        match check {
            Check::Verify => &mut self.verified,
            Check::Renew => &mut self.renewed,
        }
    }

    /// Returns whether this cluster is known to have written an ownership token to a bucket.
    fn has_owned(&self) -> bool {
        self.saved.iter().any(|token| token.sequence > 0)
    }
}

/// Returns the ownership tokens that a broker must save in order to recognize `owner.json` as its own later.
/// `current` is the token in the bucket, and `next` is about to replace it.
///
/// Tokens of earlier write attempts are kept, because those writes may still reach the bucket. Tokens of
/// another [`Token::series`] are kept, because they may belong to a previous bucket URL that the cluster
/// returns to.
fn tokens_to_save(saved: &[Token], current: Option<Token>, next: Option<Token>) -> Vec<Token> {
    let is_superseded = |token: &Token| {
        current.is_some_and(|current| token.series == current.series && token.sequence <= current.sequence)
    };
    let kept = saved.iter().copied().filter(|token| !is_superseded(token) && Some(*token) != next);
    let mut tokens: Vec<Token> = kept.chain(current).chain(next).collect();
    tokens.drain(..tokens.len().saturating_sub(MAX_SAVED_TOKENS));
    tokens
}
