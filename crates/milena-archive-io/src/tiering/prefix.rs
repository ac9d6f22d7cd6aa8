//! Detects a prefix that is not the one in which this cluster's records are stored. If the cluster claimed it, other partitions
//! would be tiered there, and their records would be out of reach once the URL is corrected.

use std::collections::BTreeMap;

use milena_archive::{
    bucket::{Bucket, BucketError},
    layout::{PartitionFolder, TOPICS},
};
use milena_crds::partition::RemoteData;
use milena_node::node::Node;
use uuid::Uuid;

use crate::claim;

/// Maximum number of manifests that are looked for.
const MAX_PROBES: usize = 16;

/// Checks that the prefix holds the manifest of at least one partition that has records in the bucket, if there is any.
///
/// # Errors
/// [`BucketError::Denied`] if it holds none of them, or the error of a failed request.
pub async fn check_prefix(bucket: &Bucket, node: &Node) -> Result<(), BucketError> {
    let expected = expected_manifests(node);
    let Some((example, _)) = expected.values().next() else { return Ok(()) };
    let url = bucket.location();
    let topics = bucket.folders(TOPICS).await.map_err(|error| match error {
        BucketError::NotFound => {
            BucketError::Unavailable(format!("listing {url} failed with 404; check the endpoint"))
        }
        error => error,
    })?;
    let folders = topics.iter().filter_map(|name| expected.get(&name.parse::<Uuid>().ok()?));
    let names: Vec<String> = folders.take(MAX_PROBES).map(|(_, folder)| folder.manifest()).collect();
    for name in names {
        match bucket.get(&name).await {
            Err(BucketError::NotFound) => {}
            found => return found.map(drop),
        }
    }
    Err(BucketError::Denied(format!(
        "{url} has no manifest of the topics that have tiered records, such as {example}, so nothing is written there. Check \
         the URL, and that its volume is mounted"
    )))
}

/// Returns the name and one partition of each topic that has, or may have, records in the bucket.
fn expected_manifests(node: &Node) -> BTreeMap<Uuid, (String, PartitionFolder)> {
    let (image, view) = (node.control.image().borrow().clone(), node.view());
    let recorded = image.topics.values().filter_map(|topic| {
        let (index, _) =
            topic.remote.iter().find(|(_, state)| matches!(state.data, RemoteData::Present { .. }))?;
        Some((topic.id, topic.name.to_string(), *index))
    });
    let has_had_bucket = claim::has_had_bucket(node);
    let local = view.hosted.replicas().filter(|replica| has_had_bucket && replica.may_have_remote_records());
    let local = local.map(|replica| (replica.topic_id, replica.topic.to_string(), replica.index));
    let entry = |(topic_id, name, partition)| (topic_id, (name, PartitionFolder { topic_id, partition }));
    local.chain(recorded).map(entry).collect()
}
