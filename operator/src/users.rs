//! Reconciles KafkaUsers: creates, renews and removes their credentials.
//!
//! Each KafkaUser owns a Secret with its password or certificate. Brokers verify passwords against the
//! cluster's credentials Secret, which has one entry per user. Brokers also write entries there on behalf of
//! Kafka's tools.

mod certificate;
mod credentials;
mod decide;
mod password;
mod replaced;
mod restored;
mod status;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::ExponentialBuilder;
use futures::StreamExt as _;
use futures::stream;
use kube::{Resource as _, ResourceExt as _};
use milena_crds::{KafkaUser, names};
use milena_reasons::Reason;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use crate::api::owner;
use crate::cache::ClusterKey;
use crate::clock::unix_time;
use crate::context::Context;
use crate::error::Error;
use crate::leader::NamespaceClaims;
use crate::ownership::Owner;
use crate::reconciler::{self, Reconciler, Requeue};
use crate::secrets::{POLL_INTERVAL, SecretMetadata, Secrets};
use crate::state::{Clusters, Handle};
use crate::watch::name_of;
use certificate::Signer;
use credentials::Entries;
use decide::{Step, UserProblem};
use replaced::ReplacedCredentials;

pub(crate) use password::{jaas_config, read_password};

/// Maximum number of users reconciled concurrently.
const CONCURRENT_USERS: usize = 16;
/// Batch size. The users of one batch become ready before the next batch starts.
const BATCH_SIZE: usize = 64;
/// Longest wait for the initial list of Secrets.
const SECRETS_LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks for certificates that are due for renewal.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// State that is kept between reconciles.
#[derive(Default)]
struct UsersState {
    entries: Option<Entries>,
    replaced: ReplacedCredentials,
    /// The cluster CA, if a user needs it.
    signer: Option<Signer>,
    /// Why the credentials Secret could not be read or cleaned up in this reconcile.
    credentials_problem: Option<UserProblem>,
    /// When to check each user's Secret again if no event arrives.
    next_checks: BTreeMap<String, Instant>,
}

/// The cached KafkaCluster, KafkaUsers and Secret metadata that one reconcile works from.
struct Observed {
    cluster: Option<Owner>,
    /// Whether the KafkaCluster has `restoreFrom` or `copyOf`.
    has_origin: bool,
    users: Vec<Arc<KafkaUser>>,
    secrets: BTreeMap<String, SecretMetadata>,
}

/// Starts the controller. `secrets_listed` has the namespaces whose Secrets have been listed.
pub(crate) fn start(
    clusters: &Arc<Clusters>,
    claimed: &NamespaceClaims,
    secrets_listed: Receiver<BTreeSet<String>>,
) {
    let (keys, clusters, claimed) = (Arc::clone(&clusters.user_queue), Arc::clone(clusters), claimed.clone());
    reconciler::spawn(Arc::clone(&keys), keys.subscribe(), move |key: &Arc<ClusterKey>| {
        let (context, claim) = claimed.context_in(&key.namespace().unwrap_or_default());
        UsersReconciler {
            clusters: Arc::clone(&clusters),
            context,
            _claim: claim,
            secrets_listed: Some(secrets_listed.clone()),
            saved: UsersState::default(),
        }
    });
}

/// Reconciles all users of one cluster together, because their credentials share one Secret.
struct UsersReconciler {
    clusters: Arc<Clusters>,
    context: Context,
    /// While this guard exists, the operator keeps renewing the Lease with which it claims this namespace
    /// against other operator installations.
    _claim: Arc<()>,
    /// The namespaces in which the initial list of Secrets is complete. The first reconcile waits until the
    /// cluster's namespace is among them, and then sets this field to None.
    secrets_listed: Option<Receiver<BTreeSet<String>>>,
    saved: UsersState,
}

impl Reconciler for UsersReconciler {
    type Object = ClusterKey;
    const NAME: &'static str = "users";
    const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
        .with_min_delay(Duration::from_millis(500))
        .with_max_delay(POLL_INTERVAL)
        .without_max_times();

    async fn wait_until_active(&mut self) -> bool {
        self.context.wait_until_active().await && self.context.wait_for_user_cache().await
    }

    async fn reconcile(&mut self, key: Arc<ClusterKey>) -> Result<Requeue, Error> {
        let name = name_of(&*key);
        if let Some(mut listed) = self.secrets_listed.take() {
            // Continue even if the Secrets were not listed in time. The operator may lack permission to list
            // them, and then learns whether a user's Secret exists when it writes that Secret.
            let _ = timeout(SECRETS_LIST_TIMEOUT, listed.wait_for(|listed| listed.contains(&name.0))).await;
        }
        let handle = self.clusters.find(&name).ok_or(Error::NotFound)?;
        reconcile_all(&handle, &self.context, &observe(&handle), &mut self.saved).await.map(Requeue::After)
    }
}

fn observe(handle: &Handle) -> Observed {
    let state = handle.state();
    let cluster = state.cluster.as_ref().filter(|cluster| cluster.metadata.deletion_timestamp.is_none());
    let owner = |uid: String| Owner {
        namespace: handle.name.0.clone(),
        cluster: handle.name.1.clone(),
        reference: owner(&handle.name.1, &uid),
    };
    Observed {
        cluster: cluster.and_then(|cluster| cluster.uid()).map(owner),
        has_origin: cluster.is_some_and(|cluster| cluster.spec.origin().is_some()),
        users: state.users.values().cloned().collect(),
        secrets: state.secrets.clone(),
    }
}

/// The result for one user.
struct UserOutcome {
    user: Arc<KafkaUser>,
    /// The user's new entry for the credentials Secret, if any.
    entry: Option<(String, String)>,
    result: Result<(), UserProblem>,
}

/// Reconciles all users. Returns the delay until the next reconcile if no event arrives.
async fn reconcile_all(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    saved: &mut UsersState,
) -> Result<Duration, Error> {
    let Some(cluster) = &observed.cluster else {
        *saved = UsersState::default();
        let lost = observed.users.iter().map(|user| (Arc::clone(user), Err(UserProblem::no_cluster(user))));
        write_statuses(handle, context, lost.collect()).await?;
        return Ok(RENEWAL_CHECK_INTERVAL);
    };
    let is_paused =
        |user: &KafkaUser| user.annotations().get(names::PAUSED).is_some_and(|value| value == "true");
    let is_ours = |user: &&Arc<KafkaUser>| user.metadata.deletion_timestamp.is_none() && !is_paused(user);
    let users: Vec<&Arc<KafkaUser>> = observed.users.iter().filter(is_ours).collect();
    saved.replaced.expire(Instant::now());
    // No failed step stops a later one, and access is revoked first.
    let mut result = revoke_passwords(context, cluster, observed, saved).await;
    saved.credentials_problem = result.as_ref().err().and_then(UserProblem::of_error);
    result = result.and(restored::adopt(context, cluster, &users, observed.has_origin).await);
    if !users.iter().any(|user| decide::has_certificate(user)) {
        saved.signer = None;
    } else if saved.signer.as_ref().is_none_or(|signer| signer.is_outdated(cluster, &observed.secrets)) {
        saved.signer = None;
        let loaded = Signer::load(context, cluster, &observed.secrets).await;
        result = result.and(loaded.map(|signer| saved.signer = Some(signer)));
    }
    for some in due_steps(&users, observed, saved).chunks(BATCH_SIZE) {
        result = result.and(reconcile_batch(handle, context, cluster, some, saved).await);
    }
    result?;
    let next =
        saved.next_checks.values().copied().chain(saved.signer.as_ref().map(|signer| signer.next_check));
    Ok(next.min().map_or(RENEWAL_CHECK_INTERVAL, |at| at.saturating_duration_since(Instant::now())))
}

/// Reads the credentials Secret if it has changed, and removes the passwords that no user has any longer.
async fn revoke_passwords(
    context: &Context,
    cluster: &Owner,
    observed: &Observed,
    saved: &mut UsersState,
) -> Result<(), Error> {
    let credentials = names::credentials_secret(&cluster.cluster);
    let version = observed.secrets.get(&credentials).map(|known| known.version.as_str());
    if saved.entries.as_ref().is_none_or(|entries| Some(entries.version()) != version)
        && (version.is_some() || observed.users.iter().any(|user| decide::has_password(user)))
    {
        saved.entries = None;
        saved.entries = Some(credentials::load(context, cluster).await?);
    }
    let Some(entries) = &mut saved.entries else { return Ok(()) };
    let stale = entries.stale(&observed.users, &observed.secrets);
    let removals = stale.into_iter().map(|key| (key, None)).collect();
    entries.write(context, cluster, removals, &mut saved.replaced).await
}

/// Returns each KafkaUser with its next reconcile step, except unchanged users whose password poll is not due.
fn due_steps(
    users: &[&Arc<KafkaUser>],
    observed: &Observed,
    saved: &mut UsersState,
) -> Vec<(Arc<KafkaUser>, Step)> {
    let now = Instant::now();
    saved.next_checks.retain(|_, at| *at > now);
    let signer = saved.signer.as_ref().and_then(|signer| signer.authority.as_ref().ok());
    let signer = signer.map(certificate::ca_fingerprint);
    let step = |user: &&Arc<KafkaUser>| {
        let name = user.name_any();
        let entry = saved.entries.as_ref().and_then(|entries| entries.secret_of(&user.user_name()));
        let secret = observed.secrets.get(&name);
        if decide::has_password(user) && saved.entries.is_none() {
            return Some((Arc::clone(user), Step::Invalid(saved.credentials_problem.clone()?)));
        }
        let step = decide::decide(user, secret, entry, signer.as_deref(), unix_time());
        let step = match &saved.credentials_problem {
            // The user's password still works although it should not.
            Some(problem) if step == Step::Settled && entry.is_some() && !decide::has_password(user) => {
                Step::Invalid(problem.clone())
            }
            _ => step,
        };
        let has_certificate = secret.is_some_and(|secret| secret.certificate.is_some());
        if step == Step::Certificate && has_certificate && saved.signer.as_ref()?.awaits_brokers {
            return None;
        }
        let is_observed =
            user.status.as_ref().is_some_and(|status| status.observed_generation == user.metadata.generation);
        let is_waiting = step == Step::PollPassword && is_observed && saved.next_checks.contains_key(&name);
        (!is_waiting).then(|| (Arc::clone(user), step))
    };
    users.iter().filter_map(step).collect()
}

/// Reconciles a batch of users: writes their Secrets concurrently, then all their credentials entries in one
/// patch, then their statuses.
async fn reconcile_batch(
    handle: &Handle,
    context: &Context,
    cluster: &Owner,
    some: &[(Arc<KafkaUser>, Step)],
    saved: &mut UsersState,
) -> Result<(), Error> {
    let known = &*saved;
    let work = stream::iter(some.to_vec())
        .map(|(user, step)| reconcile_user(handle, context, cluster, user, step, known));
    let results: Vec<Result<UserOutcome, Error>> = work.buffer_unordered(CONCURRENT_USERS).collect().await;
    let (mut done, mut failed) = (Vec::new(), Ok(()));
    for response in results {
        match response {
            Ok(one) => done.push(one),
            Err(error) => failed = Err(error),
        }
    }
    let new =
        done.iter().filter_map(|one| one.entry.clone()).map(|(key, entry)| (key, Some(entry))).collect();
    if let Some(entries) = &mut saved.entries {
        match entries.write(context, cluster, new, &mut saved.replaced).await {
            Ok(()) => {}
            // The API server rejected the write, for example because the credentials Secret has reached the 1
            // MiB limit. Report that on each user whose password was not stored.
            Err(why @ (Error::Refused(_) | Error::Api(_))) => {
                for one in done.iter_mut().filter(|one| one.entry.is_some()) {
                    one.result = Err(UserProblem::new(
                        Reason::PasswordNotStored,
                        format!("{why}. If the Secret is full, delete unused users"),
                    ));
                }
            }
            Err(error) => return Err(error),
        }
    }
    let next_check = Instant::now() + POLL_INTERVAL;
    for one in &done {
        // Poll after a failure too, because fixing its cause does not always trigger a watch event.
        if one.result.is_err() || decide::has_password_reference(&one.user) {
            saved.next_checks.insert(one.user.name_any(), next_check);
        }
    }
    write_statuses(handle, context, done.into_iter().map(|one| (one.user, one.result)).collect()).await?;
    failed
}

/// Creates or updates one user's password or certificate.
async fn reconcile_user(
    handle: &Handle,
    context: &Context,
    cluster: &Owner,
    user: Arc<KafkaUser>,
    step: Step,
    saved: &UsersState,
) -> Result<UserOutcome, Error> {
    let secrets = Secrets::new(context, &cluster.namespace);
    let owner = Owner {
        namespace: cluster.namespace.clone(),
        cluster: cluster.cluster.clone(),
        reference: user.controller_owner_ref(&()).unwrap_or_default(),
    };
    let remember = |secret: SecretMetadata| handle.state().apply_secret_response(user.name_any(), secret);
    let mut entry = None;
    let response = match step {
        Step::Settled => Ok(Ok(())),
        Step::Invalid(problem) => Ok(Err(problem)),
        Step::RemoveSecret { uid } => secrets.delete(&user.name_any(), Some(uid)).await.map(Ok),
        Step::Password | Step::PollPassword => {
            let name = user.user_name();
            let current = saved.entries.as_ref().and_then(|entries| entries.get(&name));
            let known: Vec<_> = current.into_iter().chain(saved.replaced.of_user(&name)).collect();
            let made =
                password::sync_password(&secrets, &owner, &user, &known, step == Step::PollPassword).await;
            made.map(|made| {
                if let Some(made) = made? {
                    remember(made.secret);
                    entry = Some(made.entry);
                }
                Ok(())
            })
        }
        Step::Certificate => match &saved.signer.as_ref().ok_or(Error::Conflict)?.authority {
            Ok(authority) => certificate::issue(&secrets, &owner, &user, authority)
                .await
                .map(|issued| issued.map(remember)),
            Err(why) => Ok(Err(UserProblem::new(Reason::AuthorityNotUsable, why.clone()))),
        },
    };
    let result = response.or_else(|error| UserProblem::of_error(&error).map(Err).ok_or(error))?;
    Ok(UserOutcome { user, entry, result })
}

async fn write_statuses(
    handle: &Handle,
    context: &Context,
    verdicts: Vec<(Arc<KafkaUser>, Result<(), UserProblem>)>,
) -> Result<(), Error> {
    let writes = stream::iter(verdicts).map(|(user, verdict)| status::write(context, user, verdict));
    let results: Vec<Result<Option<KafkaUser>, Error>> =
        writes.buffer_unordered(CONCURRENT_USERS).collect().await;
    let mut failed = Ok(());
    for response in results {
        match response {
            Ok(written) => written.into_iter().for_each(|user| handle.state().apply_user_response(user)),
            Err(error) if error.is_benign() => {}
            Err(error) => failed = Err(error),
        }
    }
    failed
}
