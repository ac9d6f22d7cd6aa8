//! Fetches that an ingress cannot serve from its own log, although the consumer takes it for the leader.

use std::{sync::Arc, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{FetchRequest, fetch_request::FetchPartition},
};
use milena_peers::Peers;
use milena_replicas::{Partition, PartitionError, View};

use crate::{
    api::{Call, ingress::ForLeaders, metadata::topic_name},
    fetch::{PartitionResponse, TopicKey},
};

/// The last version that identifies topics by name.
const VERSION: i16 = 12;

/// Sends the consumer to the true leader if the leader may have records that this replica lacks.
///
/// OFFSET_OUT_OF_RANGE is returned only if the leader confirms it, because it makes the consumer reset its
/// offset and so skip or repeat records.
pub(crate) async fn check_errors(
    call: &Call,
    peers: &Peers,
    view: &View,
    responses: &mut [PartitionResponse],
) {
    let mut for_leaders = ForLeaders::new(FetchRequest::default().with_max_bytes(0));
    let mut unconfirmed = Vec::new();
    for response in responses {
        let Some(replica) =
            replica(view, response).filter(|replica| replica.may_be_ingress() && !replica.is_leader())
        else {
            continue;
        };
        match response.outcome.as_ref().map_err(|error| error.code) {
            Err(ResponseError::OffsetOutOfRange) => {}
            // Only leaders read tiered records.
            Err(ResponseError::NotLeaderOrFollower)
                if replica.is_held() || response.offset < replica.reader().log_start_offset() =>
            {
                call.require_true_leaders();
                continue;
            }
            _ => continue,
        }
        let request = FetchPartition::default()
            .with_partition(response.index)
            .with_fetch_offset(response.offset)
            .with_current_leader_epoch(replica.state().leader_epoch);
        let topic = topic_name(&replica.topic);
        for_leaders.add(call, &topic, response.index, &request);
        unconfirmed.push((topic, response));
    }
    let mut results = for_leaders.send(peers, VERSION, Duration::ZERO).await;
    for (topic, response) in unconfirmed {
        let code = results.remove(&(topic, response.index)).map(|result| result.error_code);
        if code != Some(ResponseError::OffsetOutOfRange.code()) {
            call.require_true_leaders();
            let message = "this replica does not have the offset, but the leader may";
            response.outcome =
                Err(PartitionError::new(response.index, ResponseError::NotLeaderOrFollower, message));
        }
    }
}

fn replica<'a>(view: &'a View, response: &PartitionResponse) -> Option<&'a Arc<Partition>> {
    let id = match &response.topic {
        TopicKey::Id(id) => *id,
        TopicKey::Name(name) => view.image.topic(name)?.id,
    };
    view.hosted.partition(id, response.index)
}
