//! DescribeQuorum (KIP-595). Milena keeps its metadata in Kubernetes and has no quorum. For Kafka's tools,
//! the response names the broker that clients see as controller as the only voter and the other live brokers
//! as observers. The metadata log is empty, so no broker lags.

use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId, DescribeQuorumRequest, DescribeQuorumResponse,
        describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData},
    },
    protocol::StrBytes,
};
use milena_control::cluster::ClusterImage;
use milena_replicas::clock;

use super::{Call, endpoint, memory::ENTRY_BYTES, metadata::controller};

/// Kafka's metadata topic, which has one partition.
const METADATA: &str = "__cluster_metadata";
/// First version whose response includes the brokers' addresses (KIP-853).
const REPORTS_NODES: i16 = 2;

/// Handles DescribeQuorum.
pub(crate) async fn handle(call: &Call, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let view = call.node.view();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        if !call.memory.grow(topic.partitions.len() * view.image.brokers.len() * ENTRY_BYTES) {
            break;
        }
        let partitions = topic.partitions.iter().map(|requested| {
            let is_there = topic.topic_name.as_str() == METADATA && requested.partition_index == 0;
            let found = if is_there { quorum(&view.image) } else { unknown() };
            found.with_partition_index(requested.partition_index).with_error_message(None)
        });
        let partitions = partitions.collect();
        topics.push(TopicData::default().with_topic_name(topic.topic_name).with_partitions(partitions));
    }
    let nodes = if call.head.api_version >= REPORTS_NODES { nodes(call, &view.image) } else { Vec::new() };
    DescribeQuorumResponse::default().with_error_message(None).with_topics(topics).with_nodes(nodes)
}

fn unknown() -> PartitionData {
    PartitionData::default()
        .with_error_code(ResponseError::UnknownTopicOrPartition.code())
        .with_leader_id(BrokerId(-1))
}

fn quorum(image: &ClusterImage) -> PartitionData {
    let (leader, now_ms) = (controller(image), clock::now_ms());
    let live = image.brokers.iter().filter(|(_, broker)| broker.alive);
    let states = live.map(|(id, _)| {
        ReplicaState::default().with_replica_id(BrokerId(*id)).with_last_caught_up_timestamp(now_ms)
    });
    let (voters, observers) = states.partition(|state| state.replica_id == leader);
    PartitionData::default().with_leader_id(leader).with_current_voters(voters).with_observers(observers)
}

fn nodes(call: &Call, image: &ClusterImage) -> Vec<Node> {
    let live = image.brokers.iter().filter(|(_, broker)| broker.alive);
    live.map(|(id, broker)| {
        let endpoint = endpoint::of(call, *id, broker);
        let listener = Listener::default()
            .with_name(StrBytes::from_static_str("PLAINTEXT"))
            .with_host(endpoint.host)
            .with_port(u16::try_from(endpoint.port).unwrap_or(0));
        Node::default().with_node_id(BrokerId(*id)).with_listeners(vec![listener])
    })
    .collect()
}
