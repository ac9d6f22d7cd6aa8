//! Tests the objects and the conditions of a cluster that hibernates.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use milena_cluster_protocol::lease::ClusterStop;
use milena_crds::v1alpha1::KafkaClusterStatus;

use super::*;
use crate::cluster::hibernation::{backup_condition, condition, is_announced};
use crate::state::Summary;

fn with_pool(hibernate: bool) -> Value {
    let pools = json!([{ "name": "large", "firstId": 100, "brokers": 2 }]);
    json!({ "brokers": 3, "storage": { "size": "1Gi" }, "pools": pools, "hibernate": hibernate })
}

fn observed_sets(hibernate: bool, pods: i32, ready: i32) -> StatefulSets {
    let mut set = stateful_set(json!({ "brokers": 3, "storage": { "size": "1Gi" }, "hibernate": hibernate }));
    set.data["status"] = json!({ "observedGeneration": 1, "replicas": pods, "readyReplicas": ready });
    live([set])
}

/// Stores the next `Hibernated` condition, and returns its reason.
fn advance(
    cluster: &mut KafkaCluster,
    sets: &StatefulSets,
    is_terminating: bool,
    minute: i64,
) -> Option<String> {
    let now = Time(Timestamp::from_second(minute * 60).unwrap());
    let next = condition(cluster, sets, is_terminating, now);
    let conditions = next.iter().cloned().collect();
    cluster.status = Some(KafkaClusterStatus { conditions, ..KafkaClusterStatus::default() });
    next.map(|condition| condition.reason)
}

#[test]
fn hibernation_changes_only_the_number_of_pods() {
    let awake = objects(with_pool(false));
    let asleep = objects(with_pool(true));
    assert_eq!(awake.len(), asleep.len());
    for (mut awake, asleep) in awake.into_iter().zip(asleep) {
        if awake.resource.kind == "StatefulSet" {
            awake.object.data["spec"]["replicas"] = json!(0);
        }
        assert_eq!(awake.object.data, asleep.object.data);
    }
}

#[test]
fn stopped_brokers_with_partitions_survive_a_scale_down() {
    let sets = objects(with_pool(true)).into_iter().filter(|one| one.resource.kind == "StatefulSet");
    let sets = live(sets.map(|one| one.object));
    let smaller = cluster(json!({ "brokers": 1, "storage": { "size": "1Gi" } }));
    let resolved = validate(&smaller, &defaults(), &sets, &[0, 2, 101].into()).unwrap();
    assert_eq!(resolved.brokers().collect::<Vec<_>>(), [0, 1, 2, 100, 101]);
    assert_eq!(resolved.pools.retiring, ["demo-large"]);
}

#[test]
fn condition_follows_the_pods() {
    let mut cluster = cluster(small());
    assert_eq!(advance(&mut cluster, &observed_sets(false, 3, 3), false, 0), None);
    cluster.spec.hibernate = Some(true);
    assert!(!is_announced(&cluster));
    assert_eq!(advance(&mut cluster, &observed_sets(false, 0, 0), false, 0).unwrap(), "Hibernating");
    assert!(is_announced(&cluster));
    assert_eq!(advance(&mut cluster, &observed_sets(true, 1, 0), true, 1).unwrap(), "Hibernating");
    assert_eq!(advance(&mut cluster, &observed_sets(true, 0, 0), false, 2).unwrap(), "Hibernated");
    cluster.spec.hibernate = None;
    assert_eq!(advance(&mut cluster, &observed_sets(false, 3, 2), false, 600).unwrap(), "Waking");
    assert!(!is_announced(&cluster));
    assert_eq!(advance(&mut cluster, &observed_sets(false, 3, 3), true, 601).unwrap(), "Waking");
    assert_eq!(advance(&mut cluster, &observed_sets(false, 3, 3), false, 602), None);
}

#[test]
fn waking_ends_although_a_broker_stays_unready() {
    let mut cluster = cluster(small());
    cluster.spec.hibernate = Some(true);
    advance(&mut cluster, &observed_sets(true, 1, 0), true, 0);
    cluster.spec.hibernate = Some(false);
    for (minute, is_waking) in [(60, true), (69, true), (70, false), (71, false)] {
        assert_eq!(advance(&mut cluster, &observed_sets(false, 3, 2), false, minute).is_some(), is_waking);
    }
}

#[test]
fn only_a_confirmed_restore_point_completes_the_backups() {
    let cluster = cluster(json!({ "storage": { "size": "1Gi" }, "objectStorage": { "url": "s3://b/p" } }));
    let report = |cluster_stop| {
        backup_condition(&cluster, &Summary { partitions: 1, cluster_stop, ..Summary::default() }).unwrap()
    };
    assert_eq!(report(Some(ClusterStop::Saved)).status, "True");
    assert_eq!(report(None).reason, "NoFinalRestorePoint");
    assert!(report(Some(ClusterStop::Unsaved("403".to_owned()))).message.contains("403"));
}
