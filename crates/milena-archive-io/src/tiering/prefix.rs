//! Detects a misconfigured bucket URL, which points to a prefix that lacks this cluster's tiered records.
//! Without this check, brokers would upload new segments to the wrong prefix, and those records would be
//! unreachable once the URL is corrected.

use std::{collections::BTreeMap, sync::Arc};

use milena_archive::{
    bucket::{Bucket, BucketError},
    catalog::Claim,
    layout::{PartitionFolder, TOPICS, topic_folder},
    manifest::Manifest,
    tier::TierError,
};
use milena_config::TopicConfig;
use milena_control::cluster::{ClusterImage, Topic};
use milena_crds::partition::RemoteData;
use milena_node::node::Node;
use tokio::task::block_in_place;
use uuid::Uuid;

use super::DISCARD_STEPS;
use crate::claim;

/// Maximum number of partition manifests to look for when checking that the bucket URL is the right one.
const MAX_PROBES: usize = 16;

/// Checks that the bucket URL is the right one: if any partitions have tiered records, the prefix must hold
/// the manifest of at least one of them.
///
/// # Errors
/// [`BucketError::Denied`] if the prefix holds none of those manifests, or the error of a failed request.
pub(crate) async fn check_prefix(bucket: &Bucket, node: &Node) -> Result<(), BucketError> {
    check_previous_prefix(bucket, node).await?;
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
        "{url} has no manifest for any topic that has tiered records, such as {example}, so nothing is \
        written there. Check the bucket URL and, for a file:// URL, that its volume is mounted. If the objects are \
        permanently gone, {DISCARD_STEPS}"
    )))
}

/// Rejects a changed bucket URL if the previous URL has tiered records that the new URL lacks.
///
/// The check lists the objects at the previous URL, because older Milena versions did not record in the
/// control plane which partitions they had tiered.
async fn check_previous_prefix(bucket: &Bucket, node: &Node) -> Result<(), BucketError> {
    let url = bucket.location();
    let Some(previous_url) = block_in_place(|| claim::previous_url(node, url)) else { return Ok(()) };
    let image = node.control.image().borrow().clone();
    let search = async {
        let previous = bucket.at(&previous_url).map_err(BucketError::Denied)?.read_only();
        find_unrecorded_partition(&previous, &image).await
    };
    match search.await {
        Ok(None) => Ok(()),
        Ok(Some((name, folder))) => match bucket.get(&folder.manifest()).await {
            Err(BucketError::NotFound) => Err(BucketError::Denied(format!(
                "{url} has no manifest of {name}-{}, whose tiered records are in {previous_url}, so nothing is \
                written to {url}. Check the bucket URL and, for a file:// URL, that its volume is mounted",
                folder.partition
            ))),
            found => found.map(drop),
        },
        // The previous bucket URL cannot be read. If the new URL already has `cluster.json`, the object that
        // names the cluster that owns a prefix, assume that the user moved the objects there. Accept the new
        // URL.
        Err(_) if Claim::read(bucket).await?.is_some() => Ok(()),
        Err(error) => {
            let (config, view) = (node.config(), node.view());
            let may_have_records = |topic: &&Arc<Topic>| {
                let is_unknown = |index| {
                    !topic.remote.contains_key(&index) && view.hosted.partition(topic.id, index).is_none()
                };
                !topic.is_internal()
                    && (0..topic.partition_count()).any(is_unknown)
                    && TopicConfig::resolve(&config, &topic.config).tier.enabled
            };
            let Some(topic) = image.topics.values().find(may_have_records) else { return Ok(()) };
            Err(BucketError::Denied(format!(
                "the URL changed to {url}, and topic {} may have tiered records in {previous_url}, which cannot be read \
                 ({error}). Check the URL. If that prefix is permanently gone, {DISCARD_STEPS} until the new prefix is accepted",
                topic.name
            )))
        }
    }
}

/// Searches `bucket` for a partition that has tiered segments although the control plane does not list it as
/// tiered (in `spec.remote` of its KafkaPartitions object). Returns the topic name and the partition's folder
/// in the bucket.
async fn find_unrecorded_partition(
    bucket: &Bucket,
    image: &ClusterImage,
) -> Result<Option<(Arc<str>, PartitionFolder)>, TierError> {
    for name in bucket.folders(TOPICS).await? {
        let Some(topic) = name.parse().ok().and_then(|id| image.topic_by_id(id)) else { continue };
        for name in bucket.folders(&topic_folder(topic.id)).await? {
            let Some(partition) = name.parse::<i32>().ok().filter(|index| !topic.remote.contains_key(index))
            else {
                continue;
            };
            let folder = PartitionFolder { topic_id: topic.id, partition };
            if Manifest::read_head(bucket, folder)
                .await?
                .is_some_and(|(manifest, _)| !manifest.segments.is_empty())
            {
                return Ok(Some((topic.name.clone(), folder)));
            }
        }
    }
    Ok(None)
}

/// For each topic that has, or may have, records in the bucket, returns its name and the folder of one
/// partition whose manifest should exist.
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
