//! Tests more Nodes than fit into one list page, and more partitions than fit into one KafkaPartitions
//! object.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use milena_crds::{KafkaCluster, KafkaTopic, names};
use serde_json::json;

use crate::condition;
use crate::operator::{apply, until};

/// Creates two brokers on one node, and 60 nodes of which only the last is free.
pub(crate) async fn put_brokers_on_one_node(client: &Client) {
    let nodes: Api<Node> = Api::all(client.clone());
    for number in 0..60 {
        let node = json!({
            "metadata": { "name": format!("node-{number:02}"), "labels": { "test": "scale" } },
            "spec": { "unschedulable": number < 59 },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        });
        nodes.create(&PostParams::default(), &serde_json::from_value(node).unwrap()).await.unwrap();
    }
    // Admission taints new nodes as not ready, and no controller runs here to remove the taint.
    let untaint = Patch::Merge(json!({ "spec": { "taints": null } }));
    nodes.patch("node-59", &PatchParams::default(), &untaint).await.unwrap();
    apply(client, "KafkaCluster", "crowded", json!({ "storage": { "size": "1Gi" }, "brokers": 2 })).await;
    let sets: Api<StatefulSet> = Api::default_namespaced(client.clone());
    let set = until("the StatefulSet exists", async || sets.get_opt("crowded").await.unwrap()).await;
    let labels = set.spec.unwrap().selector.match_labels;
    for name in ["crowded-0", "crowded-1"] {
        let pod = json!({
            "metadata": { "name": name, "labels": labels },
            "spec": {
                "nodeName": "node-00", "serviceAccountName": "crowded-broker",
                "containers": [{ "name": "broker", "image": "broker" }],
            },
        });
        let pods: Api<Pod> = Api::default_namespaced(client.clone());
        pods.create(&PostParams::default(), &serde_json::from_value(pod).unwrap()).await.unwrap();
    }
}

pub(crate) async fn free_node_on_the_last_page_is_found(client: &Client) {
    let clusters: Api<KafkaCluster> = Api::default_namespaced(client.clone());
    let (_, message) = until("the shared node is reported", async || {
        condition(&clusters.get("crowded").await.unwrap(), "BrokersApart")
            .filter(|(_, message)| !message.contains("no permission"))
    })
    .await;
    assert!(!message.contains("no suitable node"), "{message}");
    let created = ListParams::default().labels("test=scale");
    Api::<Node>::all(client.clone()).delete_collection(&DeleteParams::default(), &created).await.unwrap();
}

pub(crate) async fn topic_that_spans_several_objects_gets_all_partitions(client: &Client) {
    apply(client, "KafkaCluster", "wide", json!({ "storage": { "size": "1Gi" }, "brokers": 1 })).await;
    let lease = json!({
        "metadata": {
            "name": "wide-0",
            "labels": { names::CLUSTER: "wide", names::BROKER: "0" },
            "annotations": { names::LOG_GENERATION: "0000000a-0" },
        },
        "spec": { "holderIdentity": "wide-0", "leaseDurationSeconds": 3600, "leaseTransitions": 1 },
    });
    let leases: Api<Lease> = Api::default_namespaced(client.clone());
    leases.create(&PostParams::default(), &serde_json::from_value(lease).unwrap()).await.unwrap();
    apply(client, "KafkaTopic", "wide", json!({ "cluster": "wide", "partitions": 530 })).await;
    let topics: Api<KafkaTopic> = Api::default_namespaced(client.clone());
    until("the topic has all partitions", async || {
        let renewal = Patch::Merge(json!({ "spec": { "renewTime": MicroTime(Timestamp::now()) } }));
        leases.patch("wide-0", &PatchParams::default(), &renewal).await.unwrap();
        (topics.get("wide").await.unwrap().status?.partitions == 530).then_some(())
    })
    .await;
}
