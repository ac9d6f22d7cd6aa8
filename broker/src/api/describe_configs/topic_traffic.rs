//! The virtual config `milena.topic.traffic`: what a cost estimate needs to know about each topic that has had
//! traffic on this broker. It requires DescribeConfigs on the cluster.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
};
use milena_admin::{
    ZoneBytes,
    costs::{Placement, ProducerTraffic, TOPIC_TRAFFIC_CONFIG, TopicTraffic},
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_config::ReplicationTransport;
use milena_control::{
    Refusal,
    cluster::{ClusterImage, Topic},
};

use super::{
    BROKER, Call, check_broker_name, check_permissions,
    json_list::{is_requested_alone, json_list},
};

/// Estimated memory of one topic's entry, in bytes.
const TOPIC_BYTES: usize = 1024;

/// Returns whether the request is for this virtual config.
pub(crate) fn is_requested(resource: &DescribeConfigsResource) -> bool {
    is_requested_alone(resource, BROKER, TOPIC_TRAFFIC_CONFIG)
}

/// Lists the topics that the client may describe.
pub(crate) async fn describe(
    call: &Call,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    check_permissions(call, AclOperation::DescribeConfigs, BROKER, &resource.resource_name).await?;
    check_broker_name(call, &resource.resource_name)?;
    let (image, metrics) = (&call.node.view().image, &call.node.metrics);
    let replicated = metrics.replication.by_topic();
    let mut producers: BTreeMap<_, BTreeMap<_, _>> =
        replicated.keys().map(|id| (*id, BTreeMap::new())).collect();
    for account in metrics.accounts.statements().into_iter().filter(|account| account.batches > 0) {
        let Some(topic) = account.topic.and_then(|name| image.topic(&name)) else { continue };
        let [produced, _] = account.bytes;
        let traffic = ProducerTraffic { bytes: zone_bytes(produced), batches: signed(account.batches) };
        producers.entry(topic.id).or_default().insert(account.application.to_string(), traffic);
    }
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    let names: Vec<&str> = producers.keys().filter_map(|id| Some(&*image.topic_by_id(*id)?.name)).collect();
    call.prefetch_permissions(describe, kind, names).await;
    let config = call.node.config();
    let rows =
        producers.into_iter().take_while(|_| call.memory.grow(TOPIC_BYTES)).filter_map(|(id, producers)| {
            let topic =
                image.topic_by_id(id).filter(|topic| call.would_allow(describe, kind, &topic.name))?;
            let [within, across, unknown, bucket] = replicated.get(&id).copied().unwrap_or_default();
            Some(TopicTraffic {
                topic: topic.name.to_string(),
                uses_bucket: call.node.transport.is_supported()
                    && !topic.is_internal()
                    && ReplicationTransport::resolve(&config, &topic.config)
                        == ReplicationTransport::ObjectStorage,
                placement: (!topic.is_internal()).then(|| placement(call, image, topic)),
                elapsed_ms: signed(metrics.started_at.elapsed().as_millis()),
                replicated: zone_bytes([within, across, unknown]),
                through_bucket: signed(bucket),
                producers,
            })
        });
    Ok(json_list(call, TOPIC_TRAFFIC_CONFIG, "Produced and replicated bytes by topic.", rows))
}

fn placement(call: &Call, image: &ClusterImage, topic: &Topic) -> Placement {
    let replicas = || topic.partitions.iter().flatten().map(|state| &state.replicas);
    let zones = |brokers: &Vec<i32>| {
        brokers.iter().filter_map(|id| image.brokers.get(id)?.rack.as_ref()).collect::<BTreeSet<_>>().len()
    };
    Placement {
        brokers: signed(replicas().flatten().collect::<BTreeSet<_>>().len()),
        zones_per_partition: signed(replicas().map(zones).min().unwrap_or(0)),
        zones: signed(call.node.geography().with_brokers.len()),
    }
}

fn zone_bytes(bytes: [u64; 3]) -> ZoneBytes {
    let [within_zone, across_zones, unknown] = bytes.map(signed);
    ZoneBytes { within_zone, across_zones, unknown }
}

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
