//! A prefix is one cluster's. A broker finds out whether it is its own before it writes anything else there, and keeps a copy
//! of the claim on its disk, so that it can start while the bucket is away.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use milena_archive::{
    bucket::{BucketError, Location},
    catalog::{Beginning, Catalog, Claim, Filter, find_moment},
};
use milena_control::{cluster::Topic, private_file};
use milena_crds::partition::Member;
use tokio::{
    task::block_in_place,
    time::{sleep, timeout},
};
use tracing::warn;

use super::{Claimant, Claimed, RETRY_DELAY, Storage};
use crate::{coordinators::OFFSETS_TOPIC, disks::generation, node::Node};

/// In the first log directory: the URL and the claim.
const FILE: &str = "object-storage";
/// In bytes; a claim names every topic that its cluster began with.
const MAX_FILE: u64 = 256 << 20;
/// The claim is read again so often, which also shows whether the bucket answers.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

impl Storage {
    pub(super) fn take_claim(&self, claim: Claim) -> Result<(), String> {
        let open =
            |beginning: &Beginning| Ok::<_, String>(self.ungated.at(&beginning.url.parse()?)?.read_only());
        let origin = claim.beginning.as_ref().map(open).transpose()?;
        self.claimed.send_replace(Some(Arc::new(Claimed { claim, origin })));
        Ok(())
    }
}

fn file(node: &Node) -> Option<PathBuf> {
    Some(node.dirs.in_service().next()?.path().join(FILE))
}

/// The claim to that prefix as this broker read it last.
pub(super) fn remembered(node: &Node, url: &Location) -> Option<Claim> {
    let bytes = private_file::read(&file(node)?, MAX_FILE).ok()??;
    let (of, claim): (String, Claim) = serde_json::from_slice(&bytes).ok()?;
    (of == url.to_string()).then_some(claim)
}

fn remember(node: &Node, url: &Location, claim: &Claim) {
    let (Some(file), Ok(bytes)) = (file(node), serde_json::to_vec(&(url.to_string(), claim))) else { return };
    if let Err(error) = block_in_place(|| private_file::replace(&file, &bytes)) {
        warn!(file = %file.display(), %error, "the next start has to read the claim from the bucket");
    }
}

/// Whether any partition lies in the log directories.
pub(super) fn has_logs(node: &Node) -> bool {
    let mut names = node.dirs.in_service().flat_map(|dir| dir.partition_names().unwrap_or_default());
    // Without Kubernetes the objects lie in a folder that is named like a partition.
    names.any(|name| name.topic() != "__cluster_metadata")
}

/// Reads the claim to the prefix, which it writes where there is none, and takes it if it is this cluster's.
pub(super) async fn settle(storage: &Storage, node: &Node) -> Result<Claim, BucketError> {
    let (bucket, url) = (&storage.ungated, storage.ungated.location());
    let cluster_id = node.control.image().borrow().cluster_id.to_string();
    if cluster_id.is_empty() {
        return Err(BucketError::Unavailable("the cluster has no id yet".to_owned()));
    }
    let claimant = storage.claimant.as_ref();
    let own = Claim {
        cluster_id,
        name: claimant.map(|claimant| claimant.name.clone()).unwrap_or_default(),
        uids: claimant.map(Claimant::uids).transpose()?.unwrap_or_default(),
        beginning: None,
    };
    let known = storage.claimed.borrow().as_ref().map(|claimed| claimed.claim.clone());
    let claim = loop {
        let (claim, version) = match Claim::read(bucket).await? {
            Some((claim, version)) => {
                check_owner(storage, &claim, &own)
                    .inspect_err(|error| storage.gate.set(Err(error.clone())))?;
                // A restore that finds the claim changed is done once more.
                let may_wait = claim.is_restoring() && claim.belongs_to(&own);
                if may_wait || own.uids.iter().all(|uid| claim.uids.contains(uid)) {
                    break claim;
                }
                (Claim { uids: own.uids.clone(), ..claim }, Some(version))
            }
            // A lifecycle rule may have deleted it for its age.
            None => match known.clone().filter(|known| known.has_same_names(&own)) {
                Some(known) => (Claim { uids: own.uids.clone(), ..known }, None),
                None => (Claim { beginning: plan_beginning(storage, node).await?, ..own.clone() }, None),
            },
        };
        match claim.write(bucket, version.as_ref()).await {
            Err(BucketError::LostRace) => sleep(Duration::from_millis(50)).await,
            written => break written.map(|()| claim)?,
        }
    };
    if let Some(claimant) = claimant {
        claimant.note_held(&claim);
    }
    if known.as_ref() != Some(&claim) {
        remember(node, url, &claim);
        storage.take_claim(claim.clone()).map_err(BucketError::Denied)?;
    }
    Ok(claim)
}

/// Refuses the claim of another cluster, and says what to do.
fn check_owner(storage: &Storage, claim: &Claim, own: &Claim) -> Result<(), BucketError> {
    let url = storage.ungated.location();
    if claim.has_same_names(own) {
        return storage.claimant.as_ref().map_or(Ok(()), |claimant| claimant.check_objects(claim, url));
    }
    Err(BucketError::Denied(format!(
        "{url} belongs to the cluster {} {}: give this one another prefix. To begin with that cluster's records, name \
         {url} in restoreFrom (--restore-from). If this one has that cluster's volumes, and that one runs no more, keep \
         the prefix and delete {url}/cluster.json",
        claim.name, claim.cluster_id
    ).replace("  ", " ")))
}

/// What a new cluster begins with. One that has served clients begins with nothing, whatever it is told now.
async fn plan_beginning(storage: &Storage, node: &Node) -> Result<Option<Beginning>, BucketError> {
    let args = &storage.args;
    let me = Member { broker: node.id, generation: generation(&node.dirs) };
    let offsets = node.control.image().borrow().topic(OFFSETS_TOPIC).cloned();
    let has_served = has_logs(node) || offsets.is_some_and(|topic| !was_placed_on(&topic, me));
    let Some(url) = args.origin().filter(|_| !has_served) else { return Ok(None) };
    let origin = storage.ungated.at(url).map_err(BucketError::Denied)?.read_only();
    let catalog_ms = find_moment(&origin, args.moment).await?;
    let filter = Filter { topics: &args.topics, excluded: &args.exclude_topics };
    let topics = Catalog::read(&origin, catalog_ms).await?.choose(filter).map_err(BucketError::Denied)?;
    let is_copy = args.copy_of.is_some();
    if is_copy {
        Claim::check_unused(&storage.ungated).await?;
    }
    Ok(Some(Beginning {
        url: url.to_string(),
        is_copy,
        catalog_ms,
        until_ms: args.moment,
        topics,
        done: false,
    }))
}

/// Whether a topic counts on this broker's disk. While that has no logs, the topic's partitions were made only now: from a
/// KafkaTopic that a deleted cluster of the same name has left.
fn was_placed_on(topic: &Topic, me: Member) -> bool {
    topic.partitions.iter().flatten().any(|state| state.isr.contains(&me))
}

/// Reads the claim, and lets writes pass if it is this cluster's and the server obeys conditions.
pub(super) async fn open_gate(storage: &Storage, node: &Node) -> Result<(), BucketError> {
    let verdict = async { settle(storage, node).await?.check_conditions(&storage.ungated).await }.await;
    storage.gate.set(verdict.clone());
    storage.was_open.fetch_or(verdict.is_ok(), Ordering::Relaxed);
    verdict
}

/// Lets writes pass for as long as the prefix is this cluster's.
pub(super) async fn keep(storage: &Storage, node: &Node) {
    loop {
        while let Err(error) = open_gate(storage, node).await {
            storage.note_obstacle(Some(error.to_string()));
            sleep(RETRY_DELAY).await;
        }
        storage.note_obstacle(None);
        loop {
            // At once where the claim lacks an object: that may soon be the only one that is left.
            match &storage.claimant {
                Some(claimant) => drop(timeout(CHECK_INTERVAL, claimant.until_objects_change()).await),
                None => sleep(CHECK_INTERVAL).await,
            }
            match settle(storage, node).await {
                Ok(claim) if !claim.is_restoring() => {}
                Err(BucketError::Denied(_)) => break,
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }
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
        };
        let placed = [member(0, 7), member(0, 8), member(1, 7)].map(|me| was_placed_on(&topic, me));
        assert_eq!(placed, [true, false, false]);
    }
}
