//! Tests of the cached cluster state.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use super::*;

const CLUSTER: &str = "demo";

fn clusters() -> (Clusters, Arc<AtomicUsize>) {
    let begun = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&begun);
    let clusters = Clusters::new(Clock::start(), move |_| {
        count.fetch_add(1, Ordering::SeqCst);
    });
    (clusters, begun)
}

fn object<K: serde::de::DeserializeOwned>(kind: &str, name: &str, version: u32, spec: Value) -> K {
    let metadata = json!({
        "name": name, "namespace": "ns", "uid": format!("00000000-0000-0000-0000-{version:012}"),
        "resourceVersion": version.to_string(),
    });
    serde_json::from_value(json!({
        "apiVersion": "milena.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec,
    }))
    .unwrap()
}

fn cluster() -> KafkaCluster {
    object("KafkaCluster", CLUSTER, 1, json!({ "brokers": 1, "storage": { "size": "1Gi" } }))
}

fn topic(name: &str, version: u32) -> KafkaTopic {
    object("KafkaTopic", name, version, json!({ "cluster": CLUSTER, "partitions": 1 }))
}

fn known(clusters: &Clusters) -> Option<Arc<Handle>> {
    clusters.handles.lock().unwrap().get(&("ns".to_owned(), CLUSTER.to_owned())).cloned()
}

#[test]
fn cluster_state_lives_while_any_object_refers_to_it() {
    let (clusters, begun) = clusters();
    clusters.topic(Change::Found(topic("early", 2)));
    let handle = known(&clusters).unwrap();
    assert!(handle.state().cluster.is_none());
    clusters.cluster(Change::Applied(cluster()));
    assert!(handle.state().cluster.is_some(), "the handle is reused");
    assert_eq!(begun.load(Ordering::SeqCst), 1);
    clusters.cluster(Change::Deleted(cluster()));
    assert!(!handle.is_closed(), "its topic is left");
    clusters.topic(Change::Deleted(topic("early", 2)));
    assert!(handle.is_closed() && known(&clusters).is_none());
    clusters.cluster(Change::Applied(cluster()));
    assert_eq!(begun.load(Ordering::SeqCst), 2, "a new cluster starts under the same name");
}

#[test]
fn pod_that_is_listed_before_its_cluster_is_kept_until_it_is_deleted() {
    let (clusters, _) = clusters();
    let metadata = json!({ "name": "demo-0", "namespace": "ns", "labels": { names::CLUSTER: CLUSTER } });
    let pod: Pod = serde_json::from_value(json!({ "metadata": metadata })).unwrap();
    clusters.pod(Change::Found(pod.clone()));
    clusters.cluster(Change::Found(cluster()));
    let handle = known(&clusters).unwrap();
    assert!(handle.state().brokers.has_pods());
    clusters.cluster(Change::Deleted(cluster()));
    clusters.pod(Change::Deleted(pod));
    assert!(handle.is_closed() && known(&clusters).is_none());
}

#[test]
fn membership_object_that_is_listed_first_is_kept_until_it_is_deleted() {
    let (clusters, _) = clusters();
    let members = || object("KafkaPartitions", "demo-members", 1, json!({ "cluster": CLUSTER }));
    clusters.chunk(Change::Found(members()));
    assert!(known(&clusters).is_some());
    clusters.chunk(Change::Deleted(members()));
    assert!(known(&clusters).is_none());
}

#[test]
fn older_partitions_version_is_ignored() {
    let (clusters, _) = clusters();
    clusters.cluster(Change::Applied(cluster()));
    let chunk = |version| -> KafkaPartitions {
        object("KafkaPartitions", "demo-0", version, json!({ "cluster": CLUSTER }))
    };
    clusters.chunk(Change::Applied(chunk(7)));
    clusters.chunk(Change::Applied(chunk(5)));
    let version = || known(&clusters).unwrap().state().objects.version(0);
    assert_eq!(version().as_deref(), Some("7"));
    clusters.chunk(Change::Deleted(chunk(6)));
    assert_eq!(version().as_deref(), Some("7"), "a late deletion does not remove a newer object");
    clusters.chunk(Change::Deleted(chunk(8)));
    assert_eq!(version(), None);
}

#[test]
fn metadata_updates_take_short_rounds_so_that_elections_come_between() {
    let (clusters, _) = clusters();
    clusters.cluster(Change::Applied(cluster()));
    for index in 0..3 * CONCURRENT_WRITES {
        let name = format!("demo-{index}");
        clusters.chunk(Change::Applied(object("KafkaPartitions", &name, 2, json!({ "cluster": CLUSTER }))));
    }
    let (plan, _) = known(&clusters).unwrap().state().plan(k8s_openapi::jiff::Timestamp::UNIX_EPOCH);
    assert_eq!(plan.partitions.len(), CONCURRENT_WRITES);
}

#[test]
fn write_uses_the_version_that_the_plan_saw() {
    let (clusters, _) = clusters();
    clusters.cluster(Change::Applied(cluster()));
    clusters.topic(Change::Applied(topic("sample", 2)));
    let chunk = |version, isr: &str| -> KafkaPartitions {
        let state = format!("replicas=0,1 leader=0 leaderEpoch=3 partitionEpoch={version} isr={isr} elr=");
        let key = "00000000-0000-0000-0000-000000000002/0";
        object(
            "KafkaPartitions",
            "demo-0",
            version,
            json!({ "cluster": CLUSTER, "partitions": { key: state } }),
        )
    };
    clusters.chunk(Change::Applied(chunk(7, "0.9f2c41d7-0,1.11d09ac2-0")));
    clusters.topic(Change::Deleted(topic("sample", 2)));
    let handle = known(&clusters).unwrap();
    let (plan, versions) = handle.state().plan("2026-01-01T00:00:00Z".parse().unwrap());
    // The operator has planned a write based on version 7. Before it writes, the watch delivers version 9, in
    // which the partition leader changed the ISR.
    clusters.chunk(Change::Applied(chunk(9, "0.9f2c41d7-0")));
    assert_eq!(plan.partitions.len(), 1);
    assert_eq!(versions, [Some("7".to_owned())], "a write over version 9 would revert the change");
    assert_eq!(handle.state().objects.version(0).as_deref(), Some("9"));
}

#[test]
fn partitions_of_earlier_cluster_are_ignored() {
    let (clusters, _) = clusters();
    clusters.cluster(Change::Applied(cluster()));
    let mut old: KafkaPartitions = object("KafkaPartitions", "demo-0", 3, json!({ "cluster": CLUSTER }));
    old.metadata.owner_references = Some(vec![crate::api::owner(CLUSTER, "another-uid")]);
    clusters.chunk(Change::Applied(old));
    assert_eq!(known(&clusters).unwrap().state().objects.version(0), None);
}

#[test]
fn topic_deleted_with_its_cluster_keeps_data_for_restore() {
    for cluster_goes_first in [true, false] {
        let (clusters, _) = clusters();
        let key = "00000000-0000-0000-0000-000000000002/0";
        let chunk = |version| -> KafkaPartitions {
            let state = "replicas=0 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.9f2c41d7-0 elr=";
            object(
                "KafkaPartitions",
                "demo-0",
                version,
                json!({ "cluster": CLUSTER, "partitions": { key: state } }),
            )
        };
        clusters.cluster(Change::Applied(cluster()));
        clusters.topic(Change::Applied(topic("stays", 9)));
        clusters.topic(Change::Applied(topic("sample", 2)));
        clusters.chunk(Change::Applied(chunk(3)));
        if cluster_goes_first {
            clusters.cluster(Change::Deleted(cluster()));
            clusters.topic(Change::Deleted(topic("sample", 2)));
        } else {
            // Simulate deleting the namespace, which deletes its objects in any order, and then restoring it
            // from a backup. The KafkaPartitions come back before their KafkaTopic.
            clusters.topic(Change::Deleted(topic("sample", 2)));
            clusters.cluster(Change::Deleted(cluster()));
            clusters.chunk(Change::Deleted(chunk(4)));
            let mut copy = chunk(5);
            copy.annotations_mut().insert(milena_crds::names::OWN_UID.to_owned(), "earlier".to_owned());
            clusters.chunk(Change::Applied(copy));
        }
        clusters.cluster(Change::Applied(cluster()));
        let (plan, _) = known(&clusters).unwrap().state().plan("2026-01-01T00:00:00Z".parse().unwrap());
        assert!(
            plan.partitions[0].spec.partitions.contains_key(key)
                && plan.partitions[0].spec.deleted.is_empty()
        );
    }
}

/// Returns the same object at another version.
fn at<K: Resource + Clone>(object: &K, version: u32) -> K {
    let mut later = object.clone();
    later.meta_mut().resource_version = Some(version.to_string());
    later
}

/// Checks that the API server's late response to a write does not override newer watch events. The object
/// starts at resourceVersion 1, various watch events follow, and then the response arrives with
/// resourceVersion 5.
fn assert_watch_wins_over_response<K: Resource + Clone>(
    mut first: K,
    show: fn(&Clusters, Change<K>),
    response: fn(&mut State, K),
    version: fn(&State) -> Option<String>,
) {
    first.labels_mut().insert(names::CLUSTER.to_owned(), CLUSTER.to_owned());
    let mut recreated = at(&first, 8);
    recreated.meta_mut().uid = Some("another".to_owned());
    let deleted = || Change::Deleted(at(&first, 6));
    let cases = [
        ("nothing", vec![], Some("5")),
        ("an edit", vec![Change::Applied(at(&first, 6))], Some("6")),
        ("its deletion", vec![deleted()], None),
        ("another of its name", vec![deleted(), Change::Applied(recreated)], Some("8")),
    ];
    for (what, changes, expected) in cases {
        let (clusters, _) = clusters();
        clusters.topic(Change::Applied(topic("keeps-the-cluster-known", 2)));
        show(&clusters, Change::Applied(first.clone()));
        changes.into_iter().for_each(|change| show(&clusters, change));
        let handle = known(&clusters).unwrap();
        response(&mut handle.state(), at(&first, 5));
        assert_eq!(version(&handle.state()).as_deref(), expected, "after {what}");
    }
}

#[test]
fn late_response_does_not_override_watch_events() {
    for response in [State::apply_cluster_response, State::apply_status_response] {
        assert_watch_wins_over_response(cluster(), Clusters::cluster, response, |state| {
            state.cluster.as_ref()?.resource_version()
        });
    }
    let user = object("KafkaUser", "bob", 1, json!({ "cluster": CLUSTER }));
    assert_watch_wins_over_response(user, Clusters::user, State::apply_user_response, |state| {
        state.users.get("bob")?.resource_version()
    });
    assert_watch_wins_over_response(
        object("Service", "demo", 1, json!({})),
        |clusters, change| clusters.owned("services", change),
        |state, response| state.apply_owned_response(("services".to_owned(), "demo".to_owned()), response),
        |state| state.owned.values().next()?.resource_version(),
    );
    assert_watch_wins_over_response(
        object("Secret", "bob", 1, json!({})),
        Clusters::secret,
        |state, response| {
            state.apply_secret_response("bob".to_owned(), SecretMetadata::of(&response.metadata))
        },
        |state| Some(state.secrets.get("bob")?.version.clone()),
    );
}

#[test]
fn late_response_does_not_restore_deleted_partitions() {
    let (clusters, _) = clusters();
    clusters.cluster(Change::Applied(cluster()));
    let handle = known(&clusters).unwrap();
    let chunk: KafkaPartitions = object("KafkaPartitions", "demo-0", 2, json!({ "cluster": CLUSTER }));
    clusters.chunk(Change::Deleted(at(&chunk, 6)));
    handle.state().apply_chunk_response(at(&chunk, 5));
    assert_eq!(handle.state().objects.version(0), None);
}

#[test]
fn response_restores_secret_that_only_lost_its_label() {
    let (clusters, _) = clusters();
    clusters.cluster(Change::Applied(cluster()));
    let mut secret: PartialObjectMeta<Secret> = object("Secret", "bob", 6, json!({}));
    secret.labels_mut().insert(names::CLUSTER.to_owned(), CLUSTER.to_owned());
    clusters.secret(Change::Deleted(secret.clone()));
    let handle = known(&clusters).unwrap();
    handle.state().apply_secret_response("bob".to_owned(), SecretMetadata::of(&secret.metadata));
    assert!(
        handle.state().secrets.contains_key("bob"),
        "otherwise the user's entry would be rewritten forever"
    );
}
