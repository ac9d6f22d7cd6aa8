//! UnregisterBroker, AddRaftVoter and RemoveRaftVoter. Milena has no metadata quorum, so these requests always
//! fail. Voter changes get the error of a Kafka cluster with a static quorum.

use kafka_protocol::{
    ResponseError,
    messages::{
        AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
        UnregisterBrokerRequest, UnregisterBrokerResponse,
    },
    protocol::StrBytes,
};

use super::Call;

const NO_QUORUM: &str = "Milena has no KRaft quorum, so there are no voters to add or remove.";

/// Handles UnregisterBroker.
pub(crate) async fn unregister_broker(
    call: &Call,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let id = request.broker_id.0;
    // Do not return UNSUPPORTED_VERSION, because `kafka-cluster.sh unregister` would then exit with status 0
    // as if it had succeeded.
    let (error, message) = if call.node.view().image.brokers.contains_key(&id) {
        let advice = "To remove a broker, scale down the KafkaCluster.";
        (ResponseError::InvalidRequest, format!("Broker {id} cannot be unregistered by a client. {advice}"))
    } else {
        (ResponseError::BrokerIdNotRegistered, format!("Broker ID {id} is not currently registered"))
    };
    UnregisterBrokerResponse::default()
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(message)))
}

/// Handles AddRaftVoter.
pub(crate) async fn add_voter(_: &Call, _: AddRaftVoterRequest) -> AddRaftVoterResponse {
    AddRaftVoterResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_error_message(Some(StrBytes::from_static_str(NO_QUORUM)))
}

/// Handles RemoveRaftVoter.
pub(crate) async fn remove_voter(_: &Call, _: RemoveRaftVoterRequest) -> RemoveRaftVoterResponse {
    RemoveRaftVoterResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_error_message(Some(StrBytes::from_static_str(NO_QUORUM)))
}
