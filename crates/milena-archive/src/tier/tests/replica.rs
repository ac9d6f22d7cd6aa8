//! Replicas of a bucket, which get its changes in any order.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rand::{Rng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::bucket::Bucket;

/// The objects of a bucket at one time, by name.
pub(crate) type Snapshot = BTreeMap<String, Bytes>;

pub(crate) async fn snapshot(bucket: &Bucket) -> Snapshot {
    let mut objects = Snapshot::new();
    for entry in bucket.list("").await.unwrap() {
        objects.insert(entry.name.clone(), bucket.get(&entry.name).await.unwrap().0);
    }
    objects
}

/// Returns a replica that has all changes up to the first of the `snapshots`, and a random subset of the later
/// writes and deletions.
pub(crate) async fn random_replica(snapshots: &[Snapshot], random: &mut StdRng) -> Bucket {
    let replica = Bucket::in_memory().at(&"s3://memory/replica".parse().unwrap()).unwrap();
    // The worst case has the newest lists, and none of the objects that they name.
    let (lists_are_first, percent) = (random.random_ratio(2, 3), *[0, 30, 70, 95].choose(random).unwrap());
    for name in snapshots.iter().flat_map(Snapshot::keys).collect::<BTreeSet<_>>() {
        let source = if lists_are_first && name.ends_with("/restore-points.json") {
            snapshots.last()
        } else if random.random_ratio(percent, 100) {
            snapshots[1..].choose(random)
        } else {
            snapshots.first()
        };
        if let Some(bytes) = source.unwrap().get(name) {
            replica.put(name, bytes.clone()).await.unwrap();
        }
    }
    replica
}
