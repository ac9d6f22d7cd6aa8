//! AlterReplicaLogDirs (KIP-113): moves replicas between the log directories of this broker.

use std::{path::Path, sync::Arc};

use kafka_protocol::{
    ResponseError,
    messages::{
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
        alter_replica_log_dirs_response::{AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult},
    },
};
use milena_control::cluster::ClusterImage;
use milena_crds::partition::PartitionKey;
use milena_storage::LogDir;
use tracing::info;

use super::Call;
use crate::disks::Moves;

/// Handles AlterReplicaLogDirs. It only starts the replica moves; DescribeLogDirs reports their progress.
pub(crate) async fn handle(
    call: &Call,
    moves: &Arc<Moves>,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let has_all = |image: &ClusterImage| {
        let mut topics = request.dirs.iter().flat_map(|dir| &dir.topics);
        topics.all(|topic| image.has_partitions(&topic.name, topic.partitions.iter().copied()))
    };
    // If the metadata refresh fails, the client gets UNKNOWN_TOPIC_OR_PARTITION and retries.
    let _ = call.node.catch_up_unless(has_all).await;
    let mut results = Vec::new();
    for requested in request.dirs {
        let dir = find_dir(call, &requested.path);
        for topic in requested.topics {
            let partitions = topic.partitions.iter().map(|index| {
                let begun = dir.clone().and_then(|dir| begin(call, moves, dir, &topic.name, *index));
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(begun.err().map_or(0, |error| error.code()))
            });
            results.push(
                AlterReplicaLogDirTopicResult::default()
                    .with_partitions(partitions.collect())
                    .with_topic_name(topic.name),
            );
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

/// Returns the online log directory with this absolute path.
fn find_dir(call: &Call, path: &str) -> Result<Arc<LogDir>, ResponseError> {
    let same = |dir: &Path| std::path::absolute(dir).is_ok_and(|absolute| absolute == Path::new(path));
    if let Some(dir) = call.node.dirs.in_service().find(|dir| same(dir.path())) {
        return Ok(dir.clone());
    }
    let is_known = call.node.dirs.out_of_service().any(|(dir, _)| same(dir));
    Err(if is_known { ResponseError::KafkaStorageError } else { ResponseError::LogDirNotFound })
}

fn begin(
    call: &Call,
    moves: &Arc<Moves>,
    to: Arc<LogDir>,
    topic: &str,
    index: i32,
) -> Result<(), ResponseError> {
    let view = call.node.view();
    let topic = view.image.topic(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let replica = match view.replica(topic, index) {
        Ok(replica) => replica,
        Err(error) if error.code == ResponseError::NotLeaderOrFollower => {
            // Remember the requested log directory, because reassignment tools choose it before the replica
            // is assigned to this broker.
            moves.wish(PartitionKey { topic_id: topic.id, partition: index }, to);
            return Err(ResponseError::ReplicaNotAvailable);
        }
        Err(error) => return Err(error.code),
    };
    let from = call.node.dirs.in_service().find(|dir| replica.lies_in(dir));
    let from = from.ok_or(ResponseError::KafkaStorageError)?;
    info!(partition = %replica.name(), from = %from.path().display(), to = %to.path().display(), "moving the replica to another log directory");
    moves.request(&replica, from.clone(), to);
    Ok(())
}
