//! Tests clusters that are restored, moved, or deleted by mistake. The scenarios run concurrently, each in
//! its own namespace.

mod namespace;

use kube::Client;
use kube::api::DeleteParams;
use milena_crds::names;
use milena_test_support::control_plane::{self, ControlPlane};
use serde_json::{Value, json};

use crate::backup::{self, Tool};
use crate::cluster_setup::{Controllers, has_programs, install_rbac};
use crate::operator::Operator;
use namespace::{Identity, OWNED_OBJECTS, PARTITION, TestNamespace, annotation, cluster, owners};

const RETAINED_SECRETS: [(&str, &str); 2] = [("Secret", "demo-ca"), ("Secret", "demo-credentials")];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clusters_are_restored_and_recreated() {
    let Some(assets) = control_plane::assets().filter(|assets| has_programs(assets)) else { return };
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    let _controllers = Controllers::start(&assets, &plane).await;
    let kubeconfig = install_rbac(&assets, &plane).await;
    let operator = Operator::start(&kubeconfig, "one");
    let client = &plane.client;
    let ((first, identity), (again, before), (temporary, short_lived), (orphaned, kept)) = tokio::join!(
        TestNamespace::with_cluster(client, "first", false),
        TestNamespace::with_cluster(client, "again", false),
        TestNamespace::with_cluster(client, "temporary", true),
        TestNamespace::with_cluster(client, "orphaned", true),
    );
    let objects = take_backup(&first).await;
    let (early, late) =
        objects.split_at(objects.iter().position(|one| one["kind"] == "KafkaCluster").unwrap());

    // While no operator runs, delete two KafkaClusters. Also begin a restore into a new namespace, but stop
    // just before the KafkaCluster in the backup.
    drop(operator);
    give_owners_of_earlier_releases(&again).await;
    again.delete("KafkaCluster", "demo", DeleteParams::background()).await;
    orphaned.delete("KafkaCluster", "demo", DeleteParams::orphan()).await;
    let restored = TestNamespace::empty(client, "restored").await;
    backup::restore(client, restored.name, early, Tool::Velero).await;
    let _operator = Operator::start(&kubeconfig, "two");
    tokio::join!(
        Box::pin(recreated_cluster_keeps_its_identity(&again, &before)),
        Box::pin(secrets_are_deleted_with_volumes(&temporary, &short_lived)),
        Box::pin(orphans_stay_and_are_adopted(&orphaned, &kept)),
        Box::pin(upgrade_removes_owners_from_retained_secrets(&first)),
    );
    tokio::join!(
        Box::pin(cluster_is_restored_by_velero(&restored, late, &identity)),
        Box::pin(cluster_is_restored_from_git(client, &objects, &identity)),
        Box::pin(ca_survives_stale_owner_references(client, &objects, &identity)),
        Box::pin(foreign_objects_are_not_adopted(client)),
    );
}

/// Backs up the namespace's objects, and edits the backup so that it appears to come from another Kubernetes
/// cluster. Also adds objects that the KafkaCluster does not need, to test that the operator deletes them.
async fn take_backup(space: &TestNamespace) -> Vec<Value> {
    space.found("Pod", "demo-0").await;
    let mut objects = backup::take(&space.client, space.name).await;
    let at = |objects: &[Value], kind: &str, name: &str| {
        objects.iter().position(|one| one["kind"] == kind && one["metadata"]["name"] == name).unwrap()
    };
    let copies = at(&objects, "Secret", "demo-copies");
    objects[copies]["metadata"]["annotations"]["milena.dev/definitions"] =
        json!(r#"{"kafkaclusters":"other"}"#);
    let service = at(&objects, "Service", "demo-broker-0");
    for name in ["demo-broker-7", "demo-by-hand"] {
        let mut copy = objects[service].clone();
        copy["metadata"]["name"] = json!(name);
        objects.insert(service, copy);
    }
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "endpoints": [{ "addresses": ["192.0.2.1"] }],
        "metadata": { "name": "demo-outside-0", "labels": {
            names::CLUSTER: "demo", names::MANAGED_BY: "milena-operator",
            "endpointslice.kubernetes.io/managed-by": "milena-operator",
        } },
    });
    objects.insert(at(&objects, "KafkaCluster", "demo"), slice);
    objects
}

/// Sets owners on the CA and credentials Secrets, as earlier releases did for every object.
async fn give_owners_of_earlier_releases(space: &TestNamespace) {
    let owners = space.found("StatefulSet", "demo").await["metadata"]["ownerReferences"].take();
    for (kind, name) in RETAINED_SECRETS {
        space.patch(kind, name, json!({ "metadata": { "ownerReferences": owners } })).await;
    }
}

async fn upgrade_removes_owners_from_retained_secrets(space: &TestNamespace) {
    give_owners_of_earlier_releases(space).await;
    for (kind, name) in RETAINED_SECRETS {
        space.wait(kind, name, |secret| owners(secret).is_empty()).await;
    }
}

async fn recreated_cluster_keeps_its_identity(space: &TestNamespace, before: &Identity) {
    for (kind, name) in OWNED_OBJECTS.into_iter().chain([("RoleBinding", "demo-operator-secrets")]) {
        space.wait_until_gone(kind, name).await;
    }
    assert_eq!(space.secret_names().await, ["alice", "carol", "demo-ca", "demo-credentials"]);
    space.apply("KafkaCluster", "demo", cluster(false)).await;
    assert_eq!(&space.identity().await, before);
    let partitions = space.found("KafkaPartitions", "demo-0").await;
    assert_eq!(
        partitions["spec"]["held"],
        Value::Null,
        "the partitions are not restored copies, so they must not be held"
    );
    // The Secrets and KafkaPartitions outlived the deleted KafkaCluster. Once the re-created KafkaCluster
    // sets `deleteWithCluster`, it becomes their owner.
    space.apply("KafkaCluster", "demo", cluster(true)).await;
    space.wait_until_owned(&[RETAINED_SECRETS[0], RETAINED_SECRETS[1], ("KafkaPartitions", "demo-0")]).await;
}

async fn secrets_are_deleted_with_volumes(space: &TestNamespace, before: &Identity) {
    space.wait_until_owned(&RETAINED_SECRETS).await;
    space.wait("PersistentVolumeClaim", "data-demo-0", |claim| !owners(claim).is_empty()).await;
    space.delete("KafkaCluster", "demo", DeleteParams::foreground()).await;
    let others = [("PersistentVolumeClaim", "data-demo-0"), ("KafkaPartitions", "demo-0")];
    for (kind, name) in
        OWNED_OBJECTS.into_iter().chain(others).chain([("RoleBinding", "demo-operator-secrets")])
    {
        space.wait_until_gone(kind, name).await;
    }
    assert_eq!(space.secret_names().await, [""; 0]);
    space.apply("KafkaCluster", "demo", cluster(true)).await;
    let new = space.identity().await;
    assert!(new.id != before.id && new.authority != before.authority && new.password != before.password);
    assert_eq!(new.dave, None);
}

async fn orphans_stay_and_are_adopted(space: &TestNamespace, before: &Identity) {
    let (set, pod) = (space.uid("StatefulSet", "demo").await, space.uid("Pod", "demo-0").await);
    space.wait_until_gone("Secret", "demo-copies").await;
    for (kind, name) in OWNED_OBJECTS.into_iter().chain(RETAINED_SECRETS) {
        assert_eq!(space.get(kind, name).await.as_ref().map(owners), Some(Vec::new()), "{kind} {name}");
    }
    space.apply("KafkaCluster", "demo", cluster(true)).await;
    space.wait_until_owned(&OWNED_OBJECTS).await;
    space.wait_until_owned(&[RETAINED_SECRETS[0], RETAINED_SECRETS[1], ("KafkaPartitions", "demo-0")]).await;
    assert_eq!(&space.identity().await, before);
    assert_eq!((space.uid("StatefulSet", "demo").await, space.uid("Pod", "demo-0").await), (set, pod));
}

async fn cluster_is_restored_by_velero(space: &TestNamespace, rest: &[Value], before: &Identity) {
    assert_eq!(
        space.secret_names().await.len(),
        6,
        "no Secret may be deleted before the KafkaCluster is restored"
    );
    let (pod, service) = (space.uid("Pod", "demo-0").await, space.uid("Service", "demo-bootstrap").await);
    backup::restore(&space.client, space.name, rest, Tool::Velero).await;
    space.wait_until_owned(&OWNED_OBJECTS).await;
    assert_eq!(&space.identity().await, before);
    let set = [space.uid("StatefulSet", "demo").await];
    assert_eq!(space.wait("Pod", "demo-0", |pod| owners(pod) == set).await["metadata"]["uid"], pod);
    assert_eq!(space.uid("Service", "demo-bootstrap").await, service);
    partitions_wait_for_brokers(space).await;
    // The operator deletes the restored Services and EndpointSlices that it does not need, so that none
    // routes to a pod of the original cluster. It keeps a Service that a user created.
    space.wait_until_gone("Service", "demo-broker-7").await;
    space.wait_until_gone("EndpointSlice", "demo-outside-0").await;
    assert_eq!(space.get("Service", "demo-by-hand").await.as_ref().map(owners), Some(Vec::new()));
    // The restored cluster behaves like any other: its backup is updated, and it can be deleted.
    space.apply("KafkaTopic", "later", json!({ "spec": { "cluster": "demo" } })).await;
    space.wait("Secret", "demo-copies", |copies| copies["data"]["kafkatopics.later"].is_string()).await;
    space.delete("KafkaCluster", "demo", DeleteParams::background()).await;
    space.wait_until_gone("StatefulSet", "demo").await;
    assert!(space.get("Secret", "demo-ca").await.is_some());
}

async fn partitions_wait_for_brokers(space: &TestNamespace) {
    let is_noted = |one: &Value| annotation(one, names::OWN_UID) == &one["metadata"]["uid"];
    assert_eq!(space.wait("KafkaPartitions", "demo-0", is_noted).await["spec"]["held"][PARTITION], "copied");
    assert!(
        space
            .wait_for_reason("KafkaCluster", "demo", "WaitingForBrokers")
            .await
            .contains("waiting for broker 0")
    );
    assert!(
        space
            .wait_for_reason("KafkaTopic", "sample", "Restoring")
            .await
            .contains("KafkaPartitions were restored")
    );
}

async fn cluster_is_restored_from_git(client: &Client, objects: &[Value], before: &Identity) {
    let space = TestNamespace::empty(client, "from-git").await;
    // Restore the custom resources last, and edit the RoleBinding as if the operator had a different name in
    // the original Kubernetes cluster.
    let mut objects = objects.to_vec();
    objects.sort_by_key(|one| one["apiVersion"] == "milena.dev/v1alpha1");
    let binding = objects.iter_mut().find(|one| one["metadata"]["name"] == "demo-operator-secrets").unwrap();
    binding["roleRef"]["name"] = json!("kafka-old-secrets");
    binding["subjects"] = json!([{ "kind": "ServiceAccount", "namespace": "kafka", "name": "old" }]);
    backup::restore(client, space.name, &objects, Tool::Git).await;
    space.wait_until_owned(&OWNED_OBJECTS).await;
    assert_eq!(&space.identity().await, before);
    partitions_wait_for_brokers(&space).await;
    space
        .wait("RoleBinding", "demo-broker", |binding| binding["subjects"][0]["namespace"] == space.name)
        .await;
    // The restore tool created the Service with all its ports. The operator must still be able to remove a
    // port when its listener is removed.
    let has_port =
        |service: &Value| service["spec"]["ports"].as_array().unwrap().iter().any(|one| one["port"] == 9094);
    space.wait("Service", "demo-bootstrap", has_port).await;
    let mut fewer = cluster(false);
    fewer["spec"]["listeners"].as_array_mut().unwrap().remove(1);
    space.patch("KafkaCluster", "demo", fewer).await;
    space.wait("Service", "demo-bootstrap", |service| !has_port(service)).await;
}

/// Kubernetes deletes objects whose owners do not exist. The CA and credentials Secrets survive because they
/// have no owners.
async fn ca_survives_stale_owner_references(client: &Client, objects: &[Value], before: &Identity) {
    let space = TestNamespace::empty(client, "stale").await;
    // Make the owner references dangle by giving them UIDs that no object has. With the original UIDs, the
    // garbage collector would skip these objects, because the original owners still exist in another
    // namespace.
    let mut objects = objects.to_vec();
    for one in
        objects.iter_mut().filter_map(|one| one.pointer_mut("/metadata/ownerReferences")?.as_array_mut())
    {
        one.iter_mut()
            .for_each(|owner| owner["uid"] = json!(format!("gone-{}", owner["kind"].as_str().unwrap())));
    }
    backup::restore(client, space.name, &objects, Tool::GitWithOwners).await;
    let made_by_operator: Vec<_> = OWNED_OBJECTS.into_iter().filter(|(kind, _)| *kind != "Lease").collect();
    space.wait_until_owned(&made_by_operator).await;
    let now = space.identity().await;
    assert_eq!((&now.id, &now.authority, &now.dave), (&before.id, &before.authority, &before.dave));
}

async fn foreign_objects_are_not_adopted(client: &Client) {
    let space = TestNamespace::empty(client, "taken").await;
    let labels = json!({ "labels": { names::CLUSTER: "demo", "velero.io/restore-name": "nightly-1" } });
    let service = json!({ "metadata": labels, "spec": { "ports": [{ "port": 80 }] } });
    space.apply("Service", "demo-bootstrap", service).await;
    space.apply("KafkaCluster", "demo", cluster(false)).await;
    assert!(space.wait_for_reason("KafkaCluster", "demo", "NameTaken").await.contains("demo-bootstrap"));
    assert!(owners(&space.found("Service", "demo-bootstrap").await).is_empty());
    // A KafkaUser must not adopt the CA Secret, even though it has no owner.
    let authority = space.found("Secret", "demo-ca").await;
    let spec = json!({ "cluster": "demo", "authentication": { "type": "scram-sha-512" } });
    space.apply("KafkaUser", "demo-ca", json!({ "spec": spec })).await;
    space.wait_for_reason("KafkaUser", "demo-ca", "SecretNotMade").await;
    assert_eq!(space.found("Secret", "demo-ca").await, authority);
    // If a user sets the cluster id annotation to an invalid value, the operator restores the previous id.
    let id = annotation(&space.found("KafkaCluster", "demo").await, names::CLUSTER_ID).clone();
    space
        .patch(
            "KafkaCluster",
            "demo",
            json!({ "metadata": { "annotations": { names::CLUSTER_ID: "mine" } } }),
        )
        .await;
    space.wait("KafkaCluster", "demo", |cluster| *annotation(cluster, names::CLUSTER_ID) == id).await;
}
