//! Tests pausing and manual partition reassignment. No brokers run: the tests only write their Leases,
//! because a leader election depends on nothing else.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use milena_crds::partition::PartitionState;
use milena_crds::{KafkaCluster, KafkaPartitions, KafkaTopic, names};
use serde_json::{Value, json};

use crate::operator::{apply, until};

const CLUSTER: &str = "still";

/// Renews a broker's Lease for longer than any test runs, or releases it.
async fn renew(client: &Client, broker: i32, is_held: bool) {
    let name = names::pod(CLUSTER, broker);
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {
            "name": name,
            "labels": { names::CLUSTER: CLUSTER, names::BROKER: broker.to_string() },
            "annotations": { names::LOG_GENERATION: "0000000a-0" },
        },
        "spec": {
            "holderIdentity": if is_held { name.as_str() } else { "" },
            "leaseDurationSeconds": 3600, "leaseTransitions": 1, "renewTime": MicroTime(Timestamp::now()),
        },
    });
    let leases: Api<Lease> = Api::default_namespaced(client.clone());
    leases.patch(&name, &PatchParams::apply("broker").force(), &Patch::Apply(lease)).await.unwrap();
}

/// Waits until the only partition matches the predicate, and renews the Leases of the brokers in `up` in the
/// meantime.
async fn partition(
    client: &Client,
    up: &[i32],
    what: &str,
    predicate: impl Fn(&PartitionState) -> bool,
) -> PartitionState {
    let objects: Api<KafkaPartitions> = Api::default_namespaced(client.clone());
    until(what, async || {
        for broker in up {
            renew(client, *broker, true).await;
        }
        let object = objects.get_opt(&names::partitions_object(CLUSTER, 0)).await.unwrap()?;
        object.spec.partitions.values().next()?.parse().ok().filter(&predicate)
    })
    .await
}

fn annotation(name: &str, value: Option<&str>) -> Patch<Value> {
    Patch::Merge(json!({ "metadata": { "annotations": { name: value } } }))
}

pub(crate) async fn pause_blocks_reassignments_but_not_elections(client: &Client) {
    let clusters: Api<KafkaCluster> = Api::default_namespaced(client.clone());
    let topics: Api<KafkaTopic> = Api::default_namespaced(client.clone());
    let parameters = PatchParams::default();
    let config = json!({ "auto.leader.rebalance.enable": "false" });
    apply(
        client,
        "KafkaCluster",
        CLUSTER,
        json!({ "storage": { "size": "1Gi" }, "brokers": 2, "config": config }),
    )
    .await;
    let wait_for_reason = async |reason: &str| {
        until(&format!("the Balanced condition has the reason {reason}"), async || {
            renew(client, 0, true).await;
            renew(client, 1, true).await;
            let (found, _) = crate::condition(&clusters.get(CLUSTER).await.unwrap(), "Balanced")?;
            (found == reason).then_some(())
        })
        .await;
    };
    wait_for_reason("Measuring").await;
    apply(client, "KafkaTopic", "calm", json!({ "cluster": CLUSTER, "replicas": 2 })).await;
    let first = partition(client, &[0, 1], "the partition is created", |state| state.isr.len() == 2).await;
    let (leader, follower) = (first.replicas[0], first.replicas[1]);

    clusters.patch(CLUSTER, &parameters, &annotation(names::PAUSED, Some("true"))).await.unwrap();
    topics.patch("calm", &parameters, &annotation(names::PAUSED, Some("true"))).await.unwrap();
    let order = format!("0={follower},{leader}");
    topics.patch("calm", &parameters, &annotation(names::REASSIGN, Some(&order))).await.unwrap();
    let waits_for = async |kind: &str| {
        until(&format!("the reassignment waits for the {kind}"), async || {
            let conditions = topics.get("calm").await.unwrap().status?.conditions;
            conditions
                .iter()
                .any(|one| one.type_ == "SpecApplied" && one.message.contains(kind))
                .then_some(())
        })
        .await;
    };
    waits_for("KafkaTopic").await;
    renew(client, leader, false).await;
    let elected =
        partition(client, &[follower], "the follower is elected", |state| state.leader == Some(follower))
            .await;
    assert_eq!(elected.replicas, first.replicas);

    topics.patch("calm", &parameters, &annotation(names::PAUSED, None)).await.unwrap();
    waits_for("KafkaCluster").await;
    clusters.patch(CLUSTER, &parameters, &annotation(names::PAUSED, None)).await.unwrap();
    partition(client, &[follower], "the reassignment is done", |state| state.replicas == [follower, leader])
        .await;
    let annotations = until("the annotation is removed", async || {
        Some(topics.get("calm").await.unwrap().annotations().clone())
            .filter(|all| !all.contains_key(names::REASSIGN))
    })
    .await;
    assert_eq!(annotations[names::PINNED], "0");
}
