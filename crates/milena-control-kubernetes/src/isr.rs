//! Writes two things to KafkaPartitions objects: ISR changes, and whether a partition has tiered records in
//! the bucket (its *remote state*).
//!
//! The ISR changes for one object are sent as one JSON Patch. For each changed partition, the patch has a
//! `test` and a `replace` operation on its state string. Other partitions are not touched (safety rule 1).

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use kube::{
    Api, Client, ResourceExt as _,
    api::{Patch, PatchParams},
};
use milena_cluster_protocol::introduction::members;
use milena_control::{IsrChange, OutcomeCallback};
use milena_crds::{
    KafkaPartitions,
    partition::{PartitionKey, RemoteChange},
};
use milena_kubeclient::{REQUEST_TIMEOUT, WriteTimeout};
use milena_replication::Outcome;
use parking_lot::RwLock;
use serde_json::{Value, json};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::{MANAGER, api_error::Failure, broker_identity::BrokerIdentity};

/// Maximum number of attempts to patch one KafkaPartitions object. Each retry omits the ISR changes that
/// conflicted.
const MAX_ATTEMPTS: u32 = 4;
/// Maximum number of KafkaPartitions objects that are written concurrently. Without a limit, all writes would
/// finish late together. With it, the ISR changes in the first objects take effect early.
const MAX_CONCURRENT_WRITES: usize = 4;
/// Timeout of a dry run. It starts 2 s after the operator's write, so it outlasts a write that waits for the default
/// timeout of an unresponsive webhook, which is also 10 s.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(10);

/// Maps each partition to the KafkaPartitions object that holds its state.
#[derive(Debug, Default)]
pub(crate) struct Objects {
    of: HashMap<PartitionKey, Arc<str>>,
    keys: HashMap<Arc<str>, Vec<PartitionKey>>,
}

impl Objects {
    /// Adds or updates an object.
    pub(crate) fn apply(&mut self, object: &KafkaPartitions) {
        let name: Arc<str> = Arc::from(object.name_any());
        let keys: Vec<PartitionKey> =
            object.spec.partitions.keys().filter_map(|key| key.parse().ok()).collect();
        if self.keys.get(&name) == Some(&keys) {
            return;
        }
        self.remove(&name);
        self.of.extend(keys.iter().map(|key| (*key, name.clone())));
        self.keys.insert(name, keys);
    }

    /// Forgets the partitions of the KafkaPartitions object with this name.
    pub(crate) fn remove(&mut self, name: &str) {
        for key in self.keys.remove(name).unwrap_or_default() {
            if self.of.get(&key).is_some_and(|object| **object == *name) {
                self.of.remove(&key);
            }
        }
    }
}

/// Writes ISR changes.
pub(crate) struct Isr {
    broker: i32,
    api: Api<KafkaPartitions>,
    /// Name of the object that lists the cluster's members. It is small, so dry runs on it cost the least.
    members: String,
    objects: Arc<RwLock<Objects>>,
    patience: WriteTimeout,
}

impl Isr {
    /// Creates a writer for this broker's cluster. A watch must keep `objects` up to date.
    pub(crate) fn new(client: Client, place: &BrokerIdentity, objects: Arc<RwLock<Objects>>) -> Isr {
        let api = Api::namespaced(client, &place.namespace);
        let members = members::object_name(&place.cluster);
        Isr { broker: place.broker, api, members, objects, patience: WriteTimeout::new(REQUEST_TIMEOUT) }
    }

    /// Writes the changes, and reports their outcomes to `on_outcome` as each object completes.
    pub(crate) async fn change(&self, changes: &[IsrChange], mut on_outcome: OutcomeCallback<'_>) {
        // The changes to partitions that are in no known KafkaPartitions object. Such a partition was
        // deleted, or the watch has not delivered its object yet.
        let mut unknown = Vec::new();
        let mut by_object: BTreeMap<Arc<str>, Vec<usize>> = BTreeMap::new();
        {
            let objects = self.objects.read();
            for (index, change) in changes.iter().enumerate() {
                match objects.of.get(&change.key) {
                    Some(object) => by_object.entry(object.clone()).or_default().push(index),
                    None => unknown.push(index),
                }
            }
        }
        unknown.into_iter().for_each(|index| on_outcome(index, Outcome::Unknown));
        let mut by_object: Vec<_> = by_object.into_iter().collect();
        let first = first_object_index(self.broker, by_object.len());
        by_object.rotate_left(first);
        let mut written = stream::iter(by_object)
            .map(|(object, indexes)| async move { self.change_object(&object, changes, indexes).await })
            .buffer_unordered(MAX_CONCURRENT_WRITES);
        while let Some(outcomes) = written.next().await {
            outcomes.into_iter().for_each(|(index, outcome)| on_outcome(index, outcome));
        }
    }

    /// Sends an empty patch as a dry run, and waits for any response or the timeout. It waits for the API
    /// server's queues, admission webhooks and a read from etcd, but it cannot cause a conflict.
    pub(crate) async fn dry_run(&self) {
        let (parameters, patch) = (PatchParams::default().dry_run(), Patch::Merge(json!({})));
        let _ = timeout(DRY_RUN_TIMEOUT, self.api.patch_metadata(&self.members, &parameters, &patch)).await;
    }

    /// Records in the KafkaPartitions objects whether each of these partitions has tiered records in the
    /// bucket (safety rule 18). A conflicting change is skipped without an error, so the caller must retry
    /// each change until the metadata image shows it.
    ///
    /// # Errors
    /// Tries all objects even if one fails, and returns the last failure.
    pub(crate) async fn change_remote(&self, changes: &[RemoteChange]) -> Result<(), Failure> {
        let mut by_object: BTreeMap<Arc<str>, Vec<RemoteChange>> = BTreeMap::new();
        for change in changes {
            if let Some(object) = self.objects.read().of.get(&change.key) {
                by_object.entry(object.clone()).or_default().push(*change);
            }
        }
        let mut outcome = Ok(());
        for (object, changes) in by_object {
            match self.patience.wait_for(self.patch_remote(&object, &changes)).await {
                Some(Ok(())) => {}
                // Another writer changed the object after it was read.
                Some(Err(kube::Error::Api(status))) if status.code == 409 => {}
                Some(Err(error)) => outcome = Err(Failure::from(error)),
                None => outcome = Err(Failure::Unknown("the request timed out".to_owned())),
            }
        }
        outcome
    }

    async fn patch_remote(&self, name: &str, changes: &[RemoteChange]) -> Result<(), kube::Error> {
        let mut object = self.api.get(name).await?;
        if changes.iter().filter(|change| object.spec.change_remote(change)).count() == 0 {
            return Ok(());
        }
        // `object.spec.change_remote` above accepted only changes from a partition's current leader epoch.
        // Include the resourceVersion, so that the patch fails if the object has changed since that check.
        let patch = json!({
            "metadata": { "resourceVersion": object.resource_version() },
            "spec": { "remote": object.spec.remote },
        });
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        self.api.patch_metadata(name, &parameters, &Patch::Merge(patch)).await.map(drop)
    }

    async fn change_object(
        &self,
        object: &str,
        changes: &[IsrChange],
        indexes: Vec<usize>,
    ) -> Vec<(usize, Outcome)> {
        let mut outcomes = Vec::with_capacity(indexes.len());
        let mut left = indexes;
        for _ in 0..MAX_ATTEMPTS {
            let of: Vec<&IsrChange> = left.iter().filter_map(|index| changes.get(*index)).collect();
            let together = self.attempt(object, &of).await;
            if together != Outcome::Conflict || left.len() == 1 {
                outcomes.extend(left.into_iter().map(|index| (index, together)));
                return outcomes;
            }
            // One conflicting change fails the whole patch, so find the changes that still apply.
            let Ok(Ok(there)) = timeout(REQUEST_TIMEOUT, self.api.get(object)).await else { break };
            let (stand, fall) = left.into_iter().partition(|index| {
                changes.get(*index).is_some_and(|change| has_expected_state(&there, change))
            });
            let fall: Vec<usize> = fall;
            outcomes.extend(fall.into_iter().map(|index| (index, Outcome::Conflict)));
            left = stand;
            if left.is_empty() {
                return outcomes;
            }
        }
        // Report the remaining ISR changes as `Unknown`, which makes the caller retry them. They were not
        // seen to succeed or to conflict.
        outcomes.extend(left.into_iter().map(|index| (index, Outcome::Unknown)));
        outcomes
    }

    async fn attempt(&self, object: &str, changes: &[&IsrChange]) -> Outcome {
        let Ok(operations) = serde_json::from_value(operations(changes)) else { return Outcome::Unknown };
        let patch: Patch<()> = Patch::Json(operations);
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        // Request only metadata in the response, because the watch delivers the updated KafkaPartitions
        // object anyway.
        let response =
            match self.patience.wait_for(self.api.patch_metadata(object, &parameters, &patch)).await {
                Some(response) => response.map(|_| ()).map_err(Failure::from),
                None => Err(Failure::Unknown("the request timed out".to_owned())),
            };
        match response {
            Ok(()) => Outcome::Succeeded,
            Err(Failure::Refused(status)) => {
                // An admission policy can deny with status 422, which is also the status of a failed `test`.
                if matches!(status.code, 400 | 401 | 403) || status.message.contains(" denied ") {
                    warn!(
                        object,
                        message = status.message,
                        "the API server denied an ISR change; check the brokers' Role and admission policies"
                    );
                }
                debug!(
                    object,
                    code = status.code,
                    message = status.message,
                    "the API server rejected an ISR change; treating it as a conflict"
                );
                Outcome::Conflict
            }
            Err(Failure::Unreachable(why) | Failure::Unknown(why)) => {
                debug!(object, why, "outcome of the ISR change is unknown");
                Outcome::Unknown
            }
        }
    }
}

/// Returns the index of the KafkaPartitions object to which a broker writes its ISR changes first.
///
/// After a broker dies, all leaders write the same objects, and concurrent writes to one object make the API
/// server retry. Each broker therefore starts at a different object.
fn first_object_index(broker: i32, objects: usize) -> usize {
    // Multiply the broker id by the golden ratio and keep the fractional part. This spreads the brokers
    // evenly over the objects, however many brokers there are.
    let turn = u64::from(broker.unsigned_abs()).wrapping_mul(0x9e37_79b9) & 0xffff_ffff;
    let objects = u64::try_from(objects).unwrap_or(0);
    usize::try_from(turn.saturating_mul(objects) >> 32).unwrap_or(0)
}

/// Returns whether the KafkaPartitions object still has the partition state that the ISR change is based on.
fn has_expected_state(object: &KafkaPartitions, change: &IsrChange) -> bool {
    let text = object.spec.partitions.get(&change.key.to_string());
    text.is_some_and(|text| *text == change.change.old.to_string())
}

fn operations(changes: &[&IsrChange]) -> Value {
    let of = |change: &&IsrChange| {
        let path = format!("/spec/partitions/{}", change.key.to_string().replace('/', "~1"));
        [
            json!({ "op": "test", "path": path, "value": change.change.old.to_string() }),
            json!({ "op": "replace", "path": path, "value": change.change.new.to_string() }),
        ]
    };
    Value::Array(changes.iter().flat_map(of).collect())
}

#[cfg(test)]
mod tests {
    use milena_crds::KafkaPartitionsSpec;
    use milena_replication::Change;

    use super::*;

    const ID: &str = "11111111-2222-3333-4444-555555555555";

    fn object(name: &str, keys: &[&str]) -> KafkaPartitions {
        let partitions = keys.iter().map(|key| (format!("{ID}/{key}"), String::new())).collect();
        KafkaPartitions::new(name, KafkaPartitionsSpec { partitions, ..KafkaPartitionsSpec::default() })
    }

    fn key(partition: i32) -> PartitionKey {
        PartitionKey { topic_id: ID.parse().unwrap(), partition }
    }

    #[test]
    fn partitions_map_to_their_objects() {
        let mut objects = Objects::default();
        objects.apply(&object("demo-0", &["0", "1"]));
        objects.apply(&object("demo-1", &["2"]));
        assert_eq!(objects.of.get(&key(1)).map(AsRef::as_ref), Some("demo-0"));
        objects.apply(&object("demo-0", &["0"]));
        assert_eq!(objects.of.get(&key(1)), None);
        objects.remove("demo-1");
        assert_eq!((objects.of.len(), objects.keys.len()), (1, 1));
    }

    #[test]
    fn brokers_start_at_different_objects() {
        assert_eq!([0, 1, 2, 3, 4].map(|broker| first_object_index(broker, 20)), [0, 12, 4, 17, 9]);
        assert_eq!([1, i32::MAX, i32::MIN].map(|broker| first_object_index(broker, 1)), [0; 3]);
        assert_eq!(first_object_index(7, 0), 0);
    }

    /// If the API server rejects a patch and then stops responding, the outcome of the patch's ISR changes is
    /// reported as unknown.
    #[tokio::test(start_paused = true)]
    async fn a_server_that_vanishes_leaves_changes_unknown() {
        use kube::client::Body;
        let response = |request: hyper::Request<Body>| async move {
            if request.method() == hyper::Method::GET {
                std::future::pending::<()>().await;
            }
            let status = json!({ "kind": "Status", "status": "Failure", "code": 422, "reason": "Invalid" });
            let body = Body::from(serde_json::to_vec(&status).unwrap());
            hyper::Response::builder().status(422).body(body).map_err(std::io::Error::other)
        };
        let objects = Arc::new(RwLock::new(Objects::default()));
        objects.write().apply(&object("demo-0", &["0", "1"]));
        let api = Api::namespaced(Client::new(tower::service_fn(response), "default"), "default");
        let members = members::object_name("demo");
        let isr = Isr { broker: 0, api, members, objects, patience: WriteTimeout::new(REQUEST_TIMEOUT) };
        let old = "replicas=0,1 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.0000000a-1 elr=";
        let change = Change { old: old.parse().unwrap(), new: old.parse().unwrap() };
        let changes = [0, 1].map(|partition| IsrChange { key: key(partition), change: change.clone() });
        let mut ended = Vec::new();
        let on_outcome = Box::new(|_, outcome| ended.push(outcome));
        timeout(3 * REQUEST_TIMEOUT, isr.change(&changes, on_outcome)).await.expect("the change times out");
        assert_eq!(ended, [Outcome::Unknown; 2]);
    }

    #[test]
    fn a_patch_tests_what_it_replaces() {
        let old = "replicas=0,1 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.0000000a-1 elr=";
        let new = "replicas=0,1 leader=0 leaderEpoch=3 partitionEpoch=6 isr=0.0000000a-1,1.0000000b-1 elr=";
        let change = Change { old: old.parse().unwrap(), new: new.parse().unwrap() };
        let path = format!("/spec/partitions/{ID}~17");
        assert_eq!(
            operations(&[&IsrChange { key: key(7), change }]),
            json!([
                { "op": "test", "path": path, "value": old },
                { "op": "replace", "path": path, "value": new },
            ])
        );
    }
}
