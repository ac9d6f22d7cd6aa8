//! Requests to the share coordinator of another broker, in Kafka's protocol.

use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_control::Refusal;
use milena_coordinators::share_state::{Request, SharePartitionKey, State, StateBatch, Summary};
use milena_peers::Peers;
use milena_protocol::{
    StrBytes,
    messages::{
        delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
        read_share_group_state_request as read, read_share_group_state_summary_request as summarize,
        write_share_group_state_request as write,
    },
};

use super::unavailable;

/// Time limit for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(7);

/// Sends a request for one share partition to `broker`.
pub(crate) async fn send_request(
    peers: &Peers,
    broker: i32,
    key: &SharePartitionKey,
    request: &Request,
) -> Result<State, Refusal> {
    let (group_id, topic_id, partition) =
        (StrBytes::from_string(key.group_id.to_string()), key.topic_id, key.partition);
    // A macro is needed because the five share group state APIs have the same structure but distinct Rust
    // types.
    macro_rules! exchange {
        ($module:ident::$request:ident, $topic:ident, $version:literal, $partition:expr) => {{
            let topics = vec![$module::$topic { topic_id, partitions: vec![$partition] }];
            let request = $module::$request { group_id, topics };
            let response = peers.ask(broker, $version, &request, RESPONSE_TIMEOUT).await;
            let response = response.map_err(|why| unavailable(format!("broker {broker}: {why}")))?;
            let result = response.results.into_iter().flat_map(|topic| topic.partitions).next();
            let result =
                result.ok_or_else(|| unavailable(format!("broker {broker} returned an empty response")))?;
            if let Some(code) = ResponseError::try_from_code(result.error_code) {
                return Err(Refusal::new(code, result.error_message.as_deref().unwrap_or_default()));
            }
            result
        }};
    }
    let mut state = State::default();
    match *request {
        Request::Initialize { state_epoch, start_offset } => {
            let data = initialize::PartitionData { partition, state_epoch, start_offset };
            exchange!(initialize::InitializeShareGroupStateRequest, InitializeStateData, 0, data);
        }
        Request::Read { leader_epoch } => {
            let data = read::PartitionData { partition, leader_epoch };
            let result = exchange!(read::ReadShareGroupStateRequest, ReadStateData, 0, data);
            (state.summary.state_epoch, state.summary.start_offset) =
                (result.state_epoch, result.start_offset);
            state.batches.extend(result.state_batches.iter().map(|batch| StateBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            }));
        }
        Request::Write(State { summary, ref batches }) => {
            let Summary { state_epoch, leader_epoch, start_offset, delivery_complete_count } = summary;
            let state_batches = batches.iter().map(|batch| write::StateBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            });
            let data = write::PartitionData {
                partition,
                state_epoch,
                leader_epoch,
                start_offset,
                delivery_complete_count,
                state_batches: state_batches.collect(),
            };
            exchange!(write::WriteShareGroupStateRequest, WriteStateData, 1, data);
        }
        Request::Delete => {
            exchange!(
                delete::DeleteShareGroupStateRequest,
                DeleteStateData,
                0,
                delete::PartitionData { partition }
            );
        }
        Request::Summarize => {
            let data = summarize::PartitionData { partition, leader_epoch: 0 };
            let result =
                exchange!(summarize::ReadShareGroupStateSummaryRequest, ReadStateSummaryData, 1, data);
            state.summary = Summary {
                state_epoch: result.state_epoch,
                leader_epoch: result.leader_epoch,
                start_offset: result.start_offset,
                delivery_complete_count: result.delivery_complete_count,
            };
        }
    }
    Ok(state)
}
