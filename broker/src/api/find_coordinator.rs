//! FindCoordinator. A key's coordinator is the leader of the internal topic's partition that the key hashes
//! to.

use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator_response::Coordinator,
    },
    protocol::StrBytes,
};
use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use milena_control::Refusal;
use milena_coordinators::{groups::partition_for, share_state::SharePartitionKey};
use milena_coordinators_io::KINDS;
use milena_node::{auth::authorization::unauthorized, topics};
use milena_peers::{Peers, wait_for_next_leader};

use super::{Call, endpoint};

/// First version with multiple keys per request (KIP-699).
const BATCHED: i16 = 4;
/// First version that accepts share partition keys (KIP-932).
const SHARE_KEYS: i16 = 6;
/// Software names of the clients that recover better from an error than from the address of a dead broker, and
/// that may send a version before [`BATCHED`].
const NEED_LIVE_COORDINATOR: [&str; 5] = [
    // Our command and franz-go 1.18 retry the lookup, but not a failed connection.
    "milena",
    "kgo",
    // These wait for their connection timeout if a deleted pod's address drops packets.
    "apache-kafka-java",
    "sarama",
    // Its admin client caches the dead coordinator.
    "kafka-python",
];

/// Handles FindCoordinator.
pub(crate) async fn handle(
    call: &Call,
    peers: &Peers,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let batched = call.head.api_version >= BATCHED;
    let keys = if batched { request.coordinator_keys } else { vec![request.key] };
    let mut coordinators = Vec::with_capacity(keys.len());
    for key in keys {
        let found = find(call, peers, request.key_type, &key).await;
        coordinators.push(found.unwrap_or_else(|refusal| refused(key, refusal)));
    }
    if batched {
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    let one = coordinators.pop().unwrap_or_default();
    // Before version 4, Kafka sends "NONE" as the error message on success, and the test suites of some
    // clients expect that.
    let message =
        if one.error_code == 0 { Some(StrBytes::from_static_str("NONE")) } else { one.error_message };
    FindCoordinatorResponse::default()
        .with_error_code(one.error_code)
        .with_error_message(message)
        .with_node_id(one.node_id)
        .with_host(one.host)
        .with_port(one.port)
}

async fn find(call: &Call, peers: &Peers, key_type: i8, key: &StrBytes) -> Result<Coordinator, Refusal> {
    let Some(kind) = KINDS.iter().find(|kind| kind.key_type == key_type) else {
        let message = format!("coordinator type {key_type} is not supported");
        return Err(Refusal::new(ResponseError::InvalidRequest, message));
    };
    let name = kind.topic;
    if kind.resource == AclResourceType::Cluster {
        check_share_key(call, key).await?;
    } else if !call.authorize(AclOperation::Describe, kind.resource, key).await {
        return Err(unauthorized(kind.resource));
    }
    let unavailable = |message: String| Refusal::new(ResponseError::CoordinatorNotAvailable, message);
    if kind.feature.is_some_and(|feature| call.node.view().image.features().level(feature) == 0) {
        return Err(unavailable(format!("not all brokers of the cluster support {} yet", kind.subject)));
    }
    let topic = topics::ensure(&call.node, name)
        .await
        .map_err(|refusal| unavailable(format!("failed to create {name}: {}", refusal.message)))?;
    let index = partition_for(key, topic.partition_count());
    wait_for_next_leader(peers, |image, broker| image.leader(name, index) == Some(broker)).await;
    let image = peers.shown_image();
    let topic = image.topic(name).cloned().unwrap_or(topic);
    // Kafka names a dead leader as long as Metadata lists it, and librdkafka relies on that: after 3 errors in a
    // row, `send_offsets_to_transaction` stops asking and hangs. Its wrappers choose their own software names.
    let names_dead_leader =
        |leader: i32| !needs_live_coordinator(call) && peers.replication.is_listed(leader);
    let leader = topic
        .partition(index)
        .and_then(|state| call.node.leader_of(topic.id, index, state).0)
        .and_then(|leader| Some((leader, image.brokers.get(&leader)?)))
        .filter(|(leader, broker)| broker.alive || names_dead_leader(*leader));
    let Some((leader, broker)) = leader else {
        return Err(unavailable(format!("{name}-{index} has no leader")));
    };
    let endpoint = endpoint::of(call, leader, broker);
    Ok(Coordinator::default()
        .with_key(key.clone())
        .with_node_id(BrokerId(leader))
        .with_host(endpoint.host)
        .with_port(endpoint.port))
}

/// Returns whether the client would fail, or fail over more slowly, if it were sent to a dead broker. That includes
/// KafkaJS, kafka-go and aiokafka, which send no software name. librdkafka always sends a name, and at most version 2.
fn needs_live_coordinator(call: &Call) -> bool {
    let software = call.peer().software.lock();
    call.head.api_version >= BATCHED
        || software.as_ref().is_none_or(|(name, _)| NEED_LIVE_COORDINATOR.contains(&name.as_str()))
}

/// Validates a share partition key. Only brokers may look up share coordinators.
async fn check_share_key(call: &Call, key: &str) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(ResponseError::InvalidRequest, message));
    if call.head.api_version < SHARE_KEYS {
        return invalid("finding a share coordinator requires version 6 or later");
    }
    if !call.authorize(AclOperation::ClusterAction, AclResourceType::Cluster, CLUSTER_NAME).await {
        return Err(unauthorized(AclResourceType::Cluster));
    }
    SharePartitionKey::parse(key)
        .map_or_else(|| invalid("a share coordinator key must be GROUP:TOPIC_ID:PARTITION"), |_| Ok(()))
}

fn refused(key: StrBytes, refusal: Refusal) -> Coordinator {
    Coordinator::default()
        .with_key(key)
        .with_node_id(BrokerId(-1))
        .with_port(-1)
        .with_error_code(refusal.code.code())
        .with_error_message(Some(StrBytes::from_string(refusal.message)))
}
