//! Claims the bucket prefix for this cluster. The claim is the object `cluster.json`, which names the
//! prefix's owner. A broker verifies the claim before it writes anything else to the bucket, and caches the
//! claim on disk, so that it can start while the bucket is unavailable.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use milena_archive::{
    bucket::{Bucket, BucketError, Location},
    catalog::{Catalog, Claim, Filter, RestorePlan, find_restore_point},
};
use milena_control::{Lineage, cluster::Topic, private_file};
use milena_coordinators_io::OFFSETS_TOPIC;
use milena_crds::partition::Member;
use milena_node::node::{Node, generation};
use milena_storage::StateFile;
use tokio::{
    sync::watch,
    task::block_in_place,
    time::{Instant, sleep, timeout_at},
};
use tracing::{debug, warn};
use uuid::Uuid;

use super::{
    Claimed, RETRY_DELAYS, Storage, condition, restore, runs_cluster_tasks,
    tiering::{DISCARD_STEPS, check_prefix},
    tokens::{self, COPY_DELAY, RENEW_INTERVAL},
};

/// Name of the file in the first log directory that caches the bucket URL and the prefix's claim
/// (`cluster.json`).
const FILE: &str = "object-storage";
/// Maximum size of the cached claim file, in bytes. It is large because a claim lists every restored topic.
const MAX_FILE: u64 = 256 << 20;
/// Interval between reads of the prefix's claim (`cluster.json`), which also serve as a health check of the
/// bucket.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Delays between attempts to write the prefix's claim (`cluster.json`). Brokers of one cluster race each
/// other for it.
const RACE_DELAYS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(25))
    .with_max_delay(Duration::from_millis(200))
    .with_jitter()
    .with_max_times(7);
/// Delay between a change in the control plane and the next check of who owns the bucket prefix. A broker
/// writes a new ownership token to its Lease before it writes the token to the bucket. A check right after
/// the Lease changed would therefore still find the old token in the bucket.
const CHANGE_DELAY: Duration = Duration::from_millis(500);

impl Storage {
    pub(super) fn take_claim(&self, claim: Claim) -> Result<(), String> {
        let open =
            |beginning: &RestorePlan| Ok::<_, String>(self.ungated.at(&beginning.url.parse()?)?.read_only());
        let origin = claim.beginning.as_ref().map(open).transpose()?;
        self.claimed.send_replace(Some(Arc::new(Claimed { claim, origin })));
        Ok(())
    }
}

fn file(node: &Node) -> Option<PathBuf> {
    Some(node.dirs.in_service().next()?.path().join(FILE))
}

/// Returns the claim (`cluster.json`) that is cached on disk, if it is for the prefix at `url`.
pub(super) fn remembered(node: &Node, url: &Location) -> Option<Claim> {
    let (of, claim) = read_file(node)?;
    (of == url.to_string()).then_some(claim)
}

/// Returns the bucket URL that this broker used last, if it differs from `url`.
pub(super) fn previous_url(node: &Node, url: &Location) -> Option<Location> {
    read_file(node).filter(|(previous, _)| *previous != url.to_string())?.0.parse().ok()
}

fn read_file(node: &Node) -> Option<(String, Claim)> {
    serde_json::from_slice(&private_file::read(&file(node)?, MAX_FILE).ok()??).ok()
}

fn remember(node: &Node, url: &Location, claim: &Claim) {
    let (Some(file), Ok(bytes)) = (file(node), serde_json::to_vec(&(url.to_string(), claim))) else { return };
    if let Err(error) = block_in_place(|| StateFile::at(&file).private().write(&bytes)) {
        warn!(file = %file.display(), %error, "failed to cache the bucket's cluster.json on disk; the next start must read it from the bucket");
    }
}

/// Returns whether this data directory has been used with a bucket.
pub(super) fn has_had_bucket(node: &Node) -> bool {
    node.dirs.in_service().any(|dir| dir.path().join(FILE).exists())
}

/// Returns whether the log directories contain any partition.
pub(super) fn has_logs(node: &Node) -> bool {
    node.dirs.in_service().any(|dir| dir.has_logs().unwrap_or(false))
}

/// Returns the bucket prefix's claim (`cluster.json`, which names the owner), and caches it in memory and on
/// disk. Writes a claim if there is none. Fails if the claim names another cluster.
pub(super) async fn acquire_claim(storage: &Storage, node: &Node) -> Result<Claim, BucketError> {
    let (bucket, url) = (&storage.ungated, storage.ungated.location());
    let cluster_id = node.control.image().borrow().cluster_id.to_string();
    if cluster_id.is_empty() {
        return Err(BucketError::Unavailable("the cluster ID is not assigned yet".to_owned()));
    }
    let claimant = storage.claimant.as_ref();
    let own = Claim {
        cluster_id,
        name: claimant.map(|claimant| claimant.name.clone()).unwrap_or_default(),
        uids: claimant.map(|claimant| claimant.uids()).transpose()?.unwrap_or_default(),
        incarnation: Some(Uuid::new_v4()),
        beginning: None,
    };
    let known = storage.claimed.borrow().as_ref().map(|claimed| claimed.claim.clone());
    let mut delays = RACE_DELAYS.build();
    let claim = loop {
        let (claim, version) = match Claim::read(bucket).await? {
            Some((claim, version)) => {
                check_owner(storage, &claim, &own)
                    .inspect_err(|error| storage.gate.set(Err(error.clone())))?;
                if known.is_none() {
                    check_prefix(bucket, node).await?;
                }
                // Do not update `cluster.json` while the cluster is being restored. The restoring broker
                // marks the restore as done with a conditional write to that file. An update in between would
                // make that write fail, and the restore would have to run again.
                let may_wait = claim.is_restoring() && claim.belongs_to(&own);
                if may_wait || own.uids.iter().all(|uid| claim.uids.contains(uid)) {
                    break claim;
                }
                let is_takeover = claimant.is_some_and(|claimant| !claimant.shares_uid_with(&claim));
                let incarnation = if is_takeover { own.incarnation } else { claim.incarnation };
                (Claim { uids: own.uids.clone(), incarnation, ..claim }, Some(version))
            }
            None => match known.clone().filter(|known| known.has_same_names(&own)) {
                Some(known) => {
                    // A bucket prefix that this cluster has claimed before should not be empty. Skip that
                    // check for a disposable copy of another cluster (`--copy-of`), because deleting such a
                    // copy empties its prefix.
                    if !known.is_copy() {
                        check_not_empty(bucket)
                            .await
                            .inspect_err(|error| storage.gate.set(Err(error.clone())))?;
                    }
                    // `cluster.json` is missing, so write it again. If this cluster still owns the bucket
                    // prefix, keep the file's incarnation ID. Otherwise an administrator may have deleted the
                    // file to let this fenced cluster take over the prefix. Use a new ID in that case,
                    // because it invalidates the previous owner's token in `owner.json`.
                    let is_owner =
                        storage.was_open.load(Ordering::Relaxed) && storage.ownership.fenced().is_none();
                    let incarnation = if is_owner { known.incarnation } else { own.incarnation };
                    (Claim { uids: own.uids.clone(), incarnation, ..known }, None)
                }
                None => (Claim { beginning: plan_restore(storage, node).await?, ..own.clone() }, None),
            },
        };
        if version.is_none() {
            check_prefix(bucket, node).await.map_err(|error| match condition::ignored_origin(storage) {
                Some(message) if matches!(error, BucketError::Denied(_)) && !has_logs(node) => {
                    BucketError::Denied(message)
                }
                _ => error,
            })?;
        }
        match claim.write(bucket, version.as_ref()).await {
            Err(BucketError::LostRace) => {
                let contended = || format!("{url}/cluster.json changed during every attempt to write it");
                sleep(delays.next().ok_or_else(|| BucketError::Unavailable(contended()))?).await;
            }
            written => break written.map(|()| claim)?,
        }
    };
    if let Some(claimant) = claimant {
        claimant.remember_verified_uids(&claim);
    }
    if known.as_ref() != Some(&claim) {
        remember(node, url, &claim);
        storage.take_claim(claim.clone()).map_err(BucketError::Denied)?;
    }
    Ok(claim)
}

/// Fails if a bucket prefix that this cluster has claimed before is now empty. The prefix may be the mount
/// point of a volume that is not mounted, and segments uploaded there would disappear when the volume is
/// mounted.
async fn check_not_empty(bucket: &Bucket) -> Result<(), BucketError> {
    if !bucket.folders("").await?.is_empty() || !bucket.list("").await?.is_empty() {
        return Ok(());
    }
    Err(BucketError::Denied(format!(
        "{} is empty, although this cluster has written to it: check the endpoint and the volume mount. If its objects are \
         permanently gone, {DISCARD_STEPS}. Then use a new prefix",
        bucket.location()
    )))
}

/// Returns an error with instructions for the user if the prefix is claimed by another cluster.
fn check_owner(storage: &Storage, claim: &Claim, own: &Claim) -> Result<(), BucketError> {
    let url = storage.ungated.location();
    if claim.has_same_names(own) {
        return storage.claimant.as_ref().map_or(Ok(()), |claimant| claimant.check_resource_uids(claim, url));
    }
    // This cluster may have the only copy of its records, so the advice must not delete it.
    Err(BucketError::Denied(format!(
        "{url} belongs to the cluster {} {}: use another prefix for this cluster. If this cluster has that cluster's volumes \
         and that cluster no longer runs, delete {url}/cluster.json instead. If it still runs, {}. To restore that \
         cluster's records, {}",
        claim.name,
        claim.cluster_id,
        condition::skip_bucket_advice(storage.claimant.as_deref()),
        storage.restore_steps(&url.to_string())
    ).replace("  ", " ")))
}

/// Plans how a new cluster is restored from a backup. Returns `None` if no restore was requested, or if the
/// cluster has already served clients, even if its flags request a restore.
async fn plan_restore(storage: &Storage, node: &Node) -> Result<Option<RestorePlan>, BucketError> {
    let args = &storage.args;
    let me = Member { broker: node.id, generation: generation(&node.dirs) };
    let offsets = node.control.image().borrow().topic(OFFSETS_TOPIC).cloned();
    let has_served = has_logs(node) || offsets.is_some_and(|topic| !is_in_any_isr(&topic, me));
    let Some(url) = args.origin().filter(|_| !has_served) else { return Ok(None) };
    let origin = storage.ungated.at(url).map_err(BucketError::Denied)?.read_only();
    let catalog_ms = find_restore_point(&origin, args.moment).await?;
    let filter = Filter { topics: &args.topics, excluded: &args.exclude_topics };
    let catalog = Catalog::read(&origin, catalog_ms).await?;
    let topics = catalog.choose(filter).map_err(BucketError::Denied)?;
    restore::check_authorization(node, &catalog).map_err(BucketError::Denied)?;
    let is_copy = args.copy_of.is_some();
    if is_copy {
        Claim::check_unused(&storage.ungated).await?;
    }
    let mut beginning = RestorePlan {
        url: url.to_string(),
        is_copy,
        catalog_ms,
        until_ms: args.moment,
        topics,
        ..RestorePlan::default()
    };
    beginning.verify_or_fall_back(&catalog, &origin, filter).await?;
    Ok(Some(beginning))
}

/// Returns whether the ISR of any of the topic's partitions lists this broker with its current disk.
///
/// The caller uses this to recognize a topic that has never been used: an ISR member has all committed
/// records, so if its disk has no logs, there are no records. A new cluster can have such a topic if a
/// deleted cluster of the same name left the KafkaTopic behind.
fn is_in_any_isr(topic: &Topic, me: Member) -> bool {
    topic.partitions.iter().flatten().any(|state| state.isr.contains(&me))
}

/// Allows writes to the bucket if `cluster.json` names this cluster as the prefix's owner, the object store
/// enforces conditional writes, and no clone or restored backup of the cluster has taken over the prefix.
pub(super) async fn open_gate(storage: &Storage, node: &Node) -> Result<(), BucketError> {
    let verdict = async {
        let claim = acquire_claim(storage, node).await?;
        // After a crash or on an empty volume, this broker cannot tell whether it belongs to the original
        // cluster or to one restored from a backup. A recent backup even has the token that currently proves
        // ownership of the bucket prefix. So wait before writing, to give an original cluster that still runs
        // the time to replace that token.
        if let Some(claimant) = &storage.claimant
            && !storage.has_yielded.load(Ordering::Relaxed)
            && !claim.is_restoring()
            && !tokens::was_stopped_owner(&node.dirs)
        {
            let wait = claimant.yield_to_original(tokens::has_tokens(&node.dirs), COPY_DELAY);
            storage.ownership.check_no_heartbeat(wait).await?;
        }
        storage.has_yielded.store(true, Ordering::Relaxed);
        // A fenced cluster must stop before the next check, whose write would re-create a `cluster.json` that an
        // administrator has just deleted to request a takeover.
        storage.ownership.check_may_acquire(claim.incarnation).await?;
        claim.check_conditions(&storage.ungated).await?;
        storage.ownership.acquire(claim.incarnation).await
    };
    let verdict = verdict.await;
    storage.gate.set(verdict.clone());
    storage.was_open.fetch_or(verdict.is_ok(), Ordering::Relaxed);
    verdict
}

/// Acquires and keeps ownership of the bucket prefix, and allows writes to the bucket only while this cluster
/// owns it. Never returns.
pub(super) async fn maintain_ownership(storage: &Storage, node: &Node) {
    let mut changes = storage.claimant.as_ref().map(|claimant| claimant.changes());
    loop {
        let mut delays = RETRY_DELAYS.build();
        while let Err(error) = open_gate(storage, node).await {
            storage.note_obstacle(Some(condition::ownership_problem(storage, node, &error)));
            wait_for_change(&mut changes, Instant::now() + delays.next().unwrap_or_default()).await;
        }
        storage.note_obstacle(None);
        let refusal = renew_until_denied(storage, node, &mut changes).await;
        storage.gate.set(Err(refusal));
    }
}

/// Periodically checks that `cluster.json` still names this cluster as the bucket prefix's owner, and renews
/// the token in `owner.json` that fences clones of the cluster. Returns only when the check or the renewal is
/// denied.
async fn renew_until_denied(
    storage: &Storage,
    node: &Node,
    changes: &mut Option<watch::Receiver<Lineage>>,
) -> BucketError {
    let (mut renew_at, mut settle_at) = (Instant::now() + RENEW_INTERVAL, Instant::now() + CHECK_INTERVAL);
    loop {
        wait_for_change(changes, renew_at).await;
        let now = Instant::now();
        let renews = now >= renew_at && runs_cluster_tasks(node);
        if now >= renew_at {
            renew_at = now + RENEW_INTERVAL;
        }
        let check = async {
            // `cluster.json` recognizes its owner by either of two UIDs: the KafkaCluster's and a
            // KafkaPartitions resource's. If one of these resources was re-created, write its new UID to the
            // file at once. Otherwise the cluster would lose its ownership if the second resource were
            // re-created too.
            if now >= settle_at
                || storage.claimant.as_ref().is_some_and(|claimant| claimant.has_unlisted_uids())
            {
                let claim = acquire_claim(storage, node).await?;
                // In its own task, because a hanging request must not delay the renewal.
                tokio::spawn(claim.probe_failures(storage.bucket.clone()));
                settle_at = now + CHECK_INTERVAL;
            }
            if renews { storage.ownership.renew().await } else { storage.ownership.verify().await }
        };
        match check.await {
            Err(refusal @ BucketError::Denied(_)) => return refusal,
            // Debug level is enough, because a bucket failure already shows in the `ObjectStorage` condition,
            // and an API server failure shows when this broker renews its Lease.
            Err(error) => debug!(%error, "cannot check who owns the bucket prefix; retrying"),
            Ok(()) => {}
        }
    }
}

/// Waits until `deadline`, or until the control plane changes something that ownership of the prefix depends
/// on.
async fn wait_for_change(changes: &mut Option<watch::Receiver<Lineage>>, deadline: Instant) {
    let changed = async {
        let Some(changes) = changes else { return std::future::pending().await };
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        sleep(CHANGE_DELAY).await;
    };
    let _ = timeout_at(deadline, changed).await;
}

#[cfg(test)]
mod tests {
    use milena_crds::partition::{Generation, PartitionState};

    use super::*;

    #[test]
    fn a_topic_on_an_earlier_disk_or_on_other_brokers_is_not_new() {
        let member = |broker, disk| Member { broker, generation: Generation { disk, unclean_starts: 0 } };
        let topic = Topic {
            id: uuid::Uuid::from_u128(1),
            name: OFFSETS_TOPIC.into(),
            config: Default::default(),
            replicas: None,
            partitions: vec![None, Some(PartitionState::create(vec![0], vec![member(0, 7)]).unwrap())],
            mirror: None,
            origin: None,
            remote: Default::default(),
            moves: Default::default(),
        };
        let placed = [member(0, 7), member(0, 8), member(1, 7)].map(|me| is_in_any_isr(&topic, me));
        assert_eq!(placed, [true, false, false]);
    }
}
