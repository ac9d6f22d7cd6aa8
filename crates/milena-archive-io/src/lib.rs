//! This broker's object storage: its cluster's claim to a prefix, the catalog that it writes there, and a beginning from
//! another cluster's. A broker without a bucket has none of it.

mod args;
mod catalog;
mod claim;
mod claimant;
mod condition;
mod marks;
mod metrics;
mod offsets;
mod restore;
pub mod tiering;
mod tokens;

use std::{
    any::Any,
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use milena_admin::BrokerCondition;
use milena_archive::{
    bucket::{Bucket, BucketError, Gate, Ownership, Renewal, Scheme},
    catalog::{Claim, RestorePoints, delete_copy},
    tier::Archive,
};
use milena_control::cluster::ClusterImage;
use milena_node::{
    coordinators::Coordinators,
    node::{Node, ObjectStorage},
    peers::Peers,
};
use parking_lot::Mutex;
use tokio::{
    join,
    sync::watch,
    time::{sleep, timeout},
};
use tracing::{info, warn};
use uuid::Uuid;

pub use args::ObjectStorageArgs;
pub use claimant::Claimant;
pub use marks::answer_restore_point;
pub use metrics::metrics_text;
pub use tokens::is_copy_of_bucket_owner;

/// Delays between attempts at work that the bucket keeps failing.
const RETRY_DELAYS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(500))
    .with_max_delay(Duration::from_secs(8))
    .with_jitter()
    .without_max_times();
/// A broker that stops spends no more on a last moment.
const LAST_MOMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The parts of a broker that restore points and restores need.
pub struct Services {
    /// The broker's state.
    pub node: Arc<Node>,
    /// Connections to the other brokers.
    pub peers: Arc<Peers>,
    /// Group and transaction coordinators.
    pub coordinators: Arc<Coordinators>,
}

/// A cluster's bucket as one broker has it.
pub struct Storage {
    /// Writes to it pass only while the prefix is this cluster's.
    pub bucket: Bucket,
    /// The same without that gate, for the claim itself.
    ungated: Bucket,
    gate: Gate,
    /// Shared by the brokers of a standalone process.
    ownership: Arc<Ownership>,
    /// Whether the bucket has been reached, and found to be this cluster's.
    was_open: AtomicBool,
    /// Whether this process has waited for a possible original to replace the token.
    has_yielded: AtomicBool,
    args: ObjectStorageArgs,
    /// None without Kubernetes.
    claimant: Option<Arc<Claimant>>,
    /// This cluster's claim, once it is known.
    claimed: watch::Sender<Option<Arc<Claimed>>>,
    /// Why the prefix is not claimed, or the restore does not get on.
    obstacle: Mutex<Option<String>>,
    /// Why this broker, whose turn it is, has not written the last moment.
    missed_moment: Mutex<Option<String>>,
    outlook: Mutex<condition::Outlook>,
    /// Locked for a whole attempt, so that the last restore point before a stop waits for the one in progress.
    restore_points: tokio::sync::Mutex<RestorePoints>,
    /// This broker's part in the restore point that is being taken.
    attempt: Mutex<marks::Attempt>,
    /// Whether a topic deletion was recorded in the bucket since restore points were last expired.
    has_deleted_topics: AtomicBool,
    /// Deleted topics that no restore point has, so that their objects can be deleted.
    unreferenced_topics: Mutex<Vec<Uuid>>,
    /// What tiered partitions share.
    archive: OnceLock<Arc<Archive>>,
}

/// A claim, with the bucket that it names as its origin.
struct Claimed {
    claim: Claim,
    origin: Option<Bucket>,
}

/// The topic of another cluster whose records a topic begins with.
pub struct OriginTopic {
    /// That cluster's prefix; writes to it are refused.
    pub bucket: Bucket,
    /// The topic's id there.
    pub id: Uuid,
    /// Up to when records are taken; none: all that there are.
    pub moment_ms: Option<i64>,
    /// Sequence number of the consistent cut to take instead, if there is one.
    pub sequence: Option<u64>,
}

impl ObjectStorage for Storage {
    fn is_restoring(&self) -> bool {
        Storage::is_restoring(self)
    }

    fn condition(&self) -> Option<BrokerCondition> {
        Storage::condition(self)
    }
}

impl Storage {
    /// Returns the storage that [`open`] gave to the node, if the broker has a bucket.
    pub fn of(node: &Node) -> Option<&Storage> {
        let storage: &dyn Any = node.object_storage.get()?.as_ref();
        storage.downcast_ref()
    }

    /// Returns the origin of a partition's first records. None if it begins empty, or its topic was deleted and re-created.
    pub fn partition_origin(&self, name: &str, id: Uuid, partition: i32) -> Option<OriginTopic> {
        self.find_origin(name, id, Some(partition))
    }

    /// Returns the origin of a topic's first records. None if the topic was deleted and re-created.
    #[deprecated(note = "use `partition_origin`, because some partitions of a restored topic begin empty")]
    pub fn origin_of(&self, name: &str, id: Uuid) -> Option<OriginTopic> {
        self.find_origin(name, id, None)
    }

    fn find_origin(&self, name: &str, id: Uuid, partition: Option<i32>) -> Option<OriginTopic> {
        let claimed = self.claimed.borrow().clone()?;
        let beginning = claimed.claim.beginning.as_ref()?;
        let topic = beginning
            .topics
            .get(name)
            .filter(|topic| topic.tiered && topic.id.is_none_or(|own| own == id))
            .filter(|topic| {
                partition.is_none_or(|index| {
                    index < topic.partitions && topic.empty.binary_search(&index).is_err()
                })
            })?;
        Some(OriginTopic {
            bucket: claimed.origin.clone()?,
            id: topic.origin_id,
            moment_ms: beginning.until_ms,
            sequence: topic.sequence,
        })
    }

    /// Whether clients have to wait until topics and offsets are in place.
    pub fn is_restoring(&self) -> bool {
        self.claimed.borrow().as_ref().is_some_and(|claimed| claimed.claim.is_restoring())
    }

    /// Returns whether the cluster began from a restore point and is not a copy.
    fn is_restored(&self) -> bool {
        self.claimed
            .borrow()
            .as_ref()
            .is_some_and(|claimed| claimed.claim.beginning.is_some() && !claimed.claim.is_copy())
    }

    /// Whether the cluster began as a copy, and is still said to be one.
    pub fn is_copy(&self) -> bool {
        self.args.copy_of.is_some()
            && self.claimed.borrow().as_ref().is_some_and(|claimed| claimed.claim.is_copy())
    }

    /// Deletes what a copy wrote, after its broker has stopped.
    pub async fn delete_copy(&self) {
        let Some(claimed) = self.claimed.borrow().clone() else { return };
        self.gate.set(Err(BucketError::Denied("the copy is deleted".to_owned())));
        let url = self.bucket.location();
        // The claim may be one that a restored volume has brought along.
        let uids = self.claimant.as_ref().map(|claimant| claimant.known_uids()).unwrap_or_default();
        let deletion = async {
            // A missing token is no obstacle: another broker of the copy may have deleted it already.
            if let Err(error @ BucketError::Unavailable(_)) = self.ownership.verify().await {
                return Err(error);
            }
            if let Some(fenced) = self.ownership.fenced() {
                return Err(BucketError::Denied(fenced.reason));
            }
            delete_copy(&self.ungated, Some(&Claim { uids, ..claimed.claim.clone() })).await
        };
        match deletion.await {
            Ok(objects) => info!(%url, objects, "the copy is deleted, and so is what it wrote"),
            Err(error) => warn!(%url, %error, "what the copy wrote stays: milena backup delete removes it"),
        }
    }

    /// Returns the condition ObjectStorage if it is false for this broker.
    pub fn condition(&self) -> Option<BrokerCondition> {
        self.outlook.lock().condition.clone()
    }

    fn note_obstacle(&self, obstacle: Option<String>) {
        if let Some(why) = obstacle.as_ref().filter(|why| self.obstacle.lock().as_ref() != Some(why)) {
            warn!(url = %self.bucket.location(), "{why}");
        }
        *self.obstacle.lock() = obstacle;
    }
}

/// Gives a broker its bucket, where one is named, before its logs are opened. Only a cluster that is yet to be made from another
/// waits for the bucket; in Kubernetes, as `claimant` says, for as long as that takes.
///
/// # Errors
/// What has to be changed.
pub async fn open(node: &Node, args: &ObjectStorageArgs, claimant: Option<Claimant>) -> Result<(), String> {
    open_with_sibling(node, args, claimant, None).await
}

/// Opens the bucket as [`open`] does. `sibling` is another broker of the same standalone process.
pub async fn open_with_sibling(
    node: &Node,
    args: &ObjectStorageArgs,
    claimant: Option<Claimant>,
    sibling: Option<&Node>,
) -> Result<(), String> {
    let Some(url) = &args.object_storage else { return Ok(()) };
    if let Some(origin) = args.origin().filter(|origin| origin.overlaps(url)) {
        return Err(format!(
            "a cluster that begins from {origin} needs a prefix beside that one, and {url} is not"
        ));
    }
    let remembered = claim::remembered(node, url);
    // One that was there before and is missing now is a volume that is not mounted.
    if url.scheme() == Scheme::File && remembered.is_none() {
        std::fs::create_dir_all(url.root()).map_err(|error| format!("cannot make {url}: {error}"))?;
    }
    let ungated = Bucket::open(url, &args.options())?;
    let claimant = claimant.map(Arc::new);
    let ownership = match sibling.and_then(Storage::of) {
        Some(storage) => storage.ownership.clone(),
        None => {
            let renewal = if claimant.is_some() { Renewal::Explicit } else { Renewal::BeforeWrites };
            let tokens = Box::new(tokens::ClusterTokens::new(node, url, claimant.clone()));
            Arc::new(Ownership::new(ungated.clone(), tokens, renewal))
        }
    };
    let (bucket, gate) = ungated.owned_by(ownership.clone()).behind_gate();
    node.object_storage.get_or_init(|| {
        let (was_open, claimed, obstacle, missed_moment, outlook, archive) = Default::default();
        Arc::new(Storage {
            restore_points: RestorePoints::new(bucket.clone()).into(),
            attempt: Mutex::default(),
            unreferenced_topics: Mutex::default(),
            has_deleted_topics: AtomicBool::new(false),
            has_yielded: AtomicBool::new(false),
            bucket,
            ungated,
            gate,
            ownership,
            was_open,
            args: args.clone(),
            claimant,
            claimed,
            obstacle,
            missed_moment,
            outlook,
            archive,
        })
    });
    let storage = Storage::of(node).ok_or("this broker already has another object storage")?;
    let waits = match &remembered {
        Some(claim) => claim.is_restoring(),
        None => args.origin().is_some() && !claim::has_logs(node),
    };
    if let Some(claim) = remembered {
        storage.take_claim(claim)?;
    }
    let mut delays = RETRY_DELAYS.build();
    while waits && let Err(error) = claim::settle(storage, node).await {
        if storage.claimant.is_none() {
            return Err(error.to_string());
        }
        storage.note_obstacle(Some(error.to_string()));
        node.control.report_object_storage(format!("CannotBegin: {error}"));
        sleep(delays.next().unwrap_or_default()).await;
    }
    storage.note_obstacle(None);
    match condition::ignored_origin(storage) {
        Some(why) if storage.claimant.is_none() => Err(why),
        _ => Ok(()),
    }
}

/// Keeps the claim and the catalog, restores, and tells the operator how that goes, until the stop.
pub fn start(broker: Services, mut stop: watch::Receiver<bool>) {
    tiering::start(&broker.node, stop.clone());
    tokio::spawn(async move {
        let Some(storage) = Storage::of(&broker.node) else { return };
        let work = async {
            restore::run(storage, &broker).await;
            join!(claim::keep(storage, &broker.node), catalog::keep(storage, &broker));
        };
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = work => {}
            () = condition::report(storage, &broker.node) => {}
        }
    });
}

/// Ends once clients may come, or the broker stops. A consumer that came before its group's offsets would begin elsewhere.
pub async fn until_restored(node: Arc<Node>, mut stop: watch::Receiver<bool>) {
    let Some(storage) = Storage::of(&node) else { return };
    let mut claims = storage.claimed.subscribe();
    tokio::select! {
        _ = claims.wait_for(|claimed| claimed.as_ref().is_none_or(|claimed| !claimed.claim.is_restoring())) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

/// Writes how the cluster is now, before a broker stops whose turn that is.
pub async fn write_last_moment(broker: &Services) {
    let Some(storage) = Storage::of(&broker.node) else { return };
    if storage.bucket.trouble().is_none() && !storage.is_restoring() && has_turn(&broker.node) {
        let _ = timeout(LAST_MOMENT_TIMEOUT, catalog::write(storage, broker)).await;
    }
}

/// Whether this is the broker that does what one does for all. Two that think so for a moment do it twice, and no harm.
fn has_turn(node: &Node) -> bool {
    let image = &node.view().image;
    !image.from_memory && first_live_broker(image) == Some(node.id)
}

fn first_live_broker(image: &ClusterImage) -> Option<i32> {
    image.brokers.iter().find(|(_, broker)| broker.alive).map(|(id, _)| *id)
}

fn now_ms() -> i64 {
    k8s_openapi::jiff::Timestamp::now().as_millisecond()
}
