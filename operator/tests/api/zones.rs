//! Tests the address ranges that the operator reads from Nodes, from which brokers derive the zones of
//! clients.

use k8s_openapi::api::core::v1::Node;
use kube::api::{DeleteParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use milena_crds::{KafkaPartitions, names};
use serde_json::json;

use crate::operator::{apply, until};

/// Adds and removes Nodes, then disables `spec.zones.fromNodes`.
pub(crate) async fn node_ranges_are_published(client: &Client) {
    let nodes: Api<Node> = Api::all(client.clone());
    let objects: Api<KafkaPartitions> = Api::default_namespaced(client.clone());
    let wait_for_ranges = async |ranges: Option<&str>| {
        until(&format!("the published ranges are {ranges:?}"), async || {
            let members = objects.get_opt("zoned-members").await.unwrap()?;
            (members.annotations().get(names::NODE_RANGES).map(String::as_str) == ranges).then_some(())
        })
        .await;
    };
    for (number, zone) in ["a", "b", "b"].into_iter().enumerate() {
        let node = json!({
            "metadata": { "name": format!("zoned-{number}"), "labels": { "topology.kubernetes.io/zone": zone } },
            "spec": { "podCIDR": format!("10.244.{number}.0/24") },
        });
        nodes.create(&PostParams::default(), &serde_json::from_value(node).unwrap()).await.unwrap();
    }
    apply(client, "KafkaCluster", "zoned", json!({ "storage": { "size": "1Gi" } })).await;
    wait_for_ranges(Some(r#"{"a":["10.244.0.0/24"],"b":["10.244.1.0/24","10.244.2.0/24"]}"#)).await;
    nodes.delete("zoned-1", &DeleteParams::default()).await.unwrap();
    wait_for_ranges(Some(r#"{"a":["10.244.0.0/24"],"b":["10.244.2.0/24"]}"#)).await;
    let without = json!({ "storage": { "size": "1Gi" }, "zones": { "fromNodes": false } });
    apply(client, "KafkaCluster", "zoned", without).await;
    wait_for_ranges(None).await;
    for name in ["zoned-0", "zoned-2"] {
        nodes.delete(name, &DeleteParams::default()).await.unwrap();
    }
}
