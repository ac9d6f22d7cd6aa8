//! The five APIs of the share coordinator (KIP-932), which only brokers call. They have the same structure
//! but different types.

use futures::future::join_all;
use kafka_protocol::ResponseError;
use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use milena_control::{Refusal, cluster::ClusterImage};
use milena_coordinators::share_state::{Request, SharePartitionKey, State, StateBatch, Summary};
use milena_coordinators_io::Coordinators;
use milena_node::auth::authorization::unauthorized;
use milena_protocol::{StrBytes, messages::*};
use uuid::Uuid;

use super::{Call, memory::ENTRY_BYTES};

/// Defines the handler of a share coordinator API. The caller supplies the coordinator operation to run for
/// each partition, and the code that fills in the partition's result.
macro_rules! handler {
    (
        $(#[$doc:meta])* $name:ident($request:ident) -> $module:ident::$response:ident, $topic:ident,
        |$data:pat_param| $asked:expr $(, |$result:ident, $state:ident| $fill:block)?
    ) => {
        $(#[$doc])*
        pub(crate) async fn $name(call: &Call, coordinators: &Coordinators, request: $request) -> $response {
            let mut requests = Vec::new();
            for topic in &request.topics {
                for partition in &topic.partitions {
                    let $data = partition;
                    requests.push((topic.topic_id, partition.partition, $asked));
                }
            }
            let mut responses = send_requests(call, coordinators, &request.group_id, &requests).await.into_iter();
            let mut results = Vec::new();
            for topic in &request.topics {
                let mut partitions = Vec::new();
                for (data, reply) in topic.partitions.iter().zip(responses.by_ref()) {
                    let mut result = $module::PartitionResult { partition: data.partition, ..Default::default() };
                    $(if let Ok($state) = &reply {
                        let $result = &mut result;
                        $fill
                    })?
                    if let Err(refusal) = reply {
                        result.error_code = refusal.code.code();
                        result.error_message = Some(StrBytes::from_string(refusal.message));
                    }
                    partitions.push(result);
                }
                results.push($module::$topic { topic_id: topic.topic_id, partitions });
            }
            $response { results }
        }
    };
}

handler! {
    /// InitializeShareGroupState.
    initialize(InitializeShareGroupStateRequest)
        -> initialize_share_group_state_response::InitializeShareGroupStateResponse, InitializeStateResult,
    |data| Request::Initialize { state_epoch: data.state_epoch, start_offset: data.start_offset }
}

handler! {
    /// ReadShareGroupState.
    read(ReadShareGroupStateRequest) -> read_share_group_state_response::ReadShareGroupStateResponse, ReadStateResult,
    |data| Request::Read { leader_epoch: data.leader_epoch },
    |result, state| {
        (result.state_epoch, result.start_offset) = (state.summary.state_epoch, state.summary.start_offset);
        result.state_batches.extend(state.batches.iter().map(|batch| read_share_group_state_response::StateBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.delivery_state,
            delivery_count: batch.delivery_count,
        }));
    }
}

handler! {
    /// WriteShareGroupState.
    write(WriteShareGroupStateRequest)
        -> write_share_group_state_response::WriteShareGroupStateResponse, WriteStateResult,
    |data| Request::Write(written(data))
}

handler! {
    /// DeleteShareGroupState.
    delete(DeleteShareGroupStateRequest)
        -> delete_share_group_state_response::DeleteShareGroupStateResponse, DeleteStateResult,
    |_| Request::Delete
}

handler! {
    /// ReadShareGroupStateSummary.
    summarize(ReadShareGroupStateSummaryRequest)
        -> read_share_group_state_summary_response::ReadShareGroupStateSummaryResponse, ReadStateSummaryResult,
    |_| Request::Summarize,
    |result, state| {
        result.state_epoch = state.summary.state_epoch;
        result.leader_epoch = state.summary.leader_epoch;
        result.start_offset = state.summary.start_offset;
        result.delivery_complete_count = state.summary.delivery_complete_count;
    }
}

fn written(data: &write_share_group_state_request::PartitionData) -> State {
    let summary = Summary {
        state_epoch: data.state_epoch,
        leader_epoch: data.leader_epoch,
        start_offset: data.start_offset,
        delivery_complete_count: data.delivery_complete_count,
    };
    let batches = data.state_batches.iter().map(|batch| StateBatch {
        first_offset: batch.first_offset,
        last_offset: batch.last_offset,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    State { summary, batches: batches.collect() }
}

/// Maximum number of partitions of one request that are processed concurrently.
const MAX_CONCURRENT: usize = 30;

async fn send_requests(
    call: &Call,
    coordinators: &Coordinators,
    group_id: &str,
    requests: &[(Uuid, i32, Request)],
) -> Vec<Result<State, Refusal>> {
    if !call.authorize(AclOperation::ClusterAction, AclResourceType::Cluster, CLUSTER_NAME).await {
        return vec![Err(unauthorized(AclResourceType::Cluster)); requests.len()];
    }
    let mut responses = Vec::with_capacity(requests.len());
    for some in requests.chunks(MAX_CONCURRENT) {
        let mut pending = Vec::with_capacity(some.len());
        for (topic_id, partition, request) in some {
            let key =
                SharePartitionKey { group_id: group_id.into(), topic_id: *topic_id, partition: *partition };
            pending.push(send_request(call, coordinators, key, request));
        }
        let states = join_all(pending).await;
        if !call.memory.grow(states.iter().flatten().map(|state| state.batches.len() * ENTRY_BYTES).sum()) {
            break;
        }
        responses.extend(states);
    }
    responses
}

async fn send_request(
    call: &Call,
    coordinators: &Coordinators,
    key: SharePartitionKey,
    request: &Request,
) -> Result<State, Refusal> {
    // Do not check that the topic exists if:
    // - the caller is another broker, because it may be deleting the share state of a deleted topic, or
    // - the request reads or writes share state. As in Kafka, it fails later if the partition has no share
    //   state.
    let is_exempt =
        call.peer().member.get().is_some() || matches!(request, Request::Read { .. } | Request::Write(_));
    let is_known = |image: &ClusterImage| {
        is_exempt
            || image.topic_by_id(key.topic_id).is_some_and(|topic| key.partition < topic.partition_count())
    };
    let caught_up = call.node.catch_up_unless(is_known).await;
    caught_up.map_err(|refusal| Refusal { code: ResponseError::CoordinatorNotAvailable, ..refusal })?;
    if !is_known(&call.node.view().image) {
        let message = "This server does not host this topic-partition.";
        return Err(Refusal::new(ResponseError::UnknownTopicOrPartition, message));
    }
    coordinators.ask_share_coordinator_here(&key, request).await
}
