//! Tests topics and users in application namespaces, with only the chart's RBAC roles. The broker is only a
//! Lease, and no garbage collector runs.

mod world;

use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::DeleteParams;
use milena_crds::namespaces::DELEGATE_OF;
use milena_crds::{names, rules};
use milena_test_support::control_plane::{self, ControlPlane};
use serde_json::{Value, json};

use crate::operator::{Operator, until};
use world::{TOPIC, USER, World, kubeconfig_of_chart, message, place, scram};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_and_users_of_other_namespaces() {
    let Some(assets) = control_plane::assets() else { return };
    let helm = Some(assets.join("helm")).filter(|helm| helm.exists()).unwrap_or_else(|| "helm".into());
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    let world = World { client: plane.client.clone() };
    for namespace in ["kafka", "shop", "billing"] {
        world.make("Namespace", namespace, json!({})).await;
    }
    world.install_roles(&helm, &["serviceaccount", "rbac"]).await;
    let kubeconfig = kubeconfig_of_chart(&plane).await;
    let operator = Operator::start(&kubeconfig, "one");
    let broker = tokio::spawn(world.clone().be_broker());

    world.topic("shop/orders", json!({})).await;
    world.told(TOPIC, "shop/orders", "ClusterNotFound").await;
    let listeners = json!([
        { "name": "certs", "port": 9094, "tls": true, "authentication": { "type": "tls" } },
        { "name": "words", "port": 9093, "tls": true, "authentication": scram() },
    ]);
    let spec = json!({ "storage": { "size": "1Gi" }, "listeners": listeners, "authorization": { "superUsers": ["admin"] } });
    world.make("KafkaCluster", "kafka/demo", json!({ "spec": spec })).await;
    world.told(TOPIC, "shop/orders", "NamespaceNotAllowed").await;
    let selector = json!({ "selector": { "matchLabels": { "kafka": "demo" } } });
    world.patch("KafkaCluster", "kafka/demo", json!({ "spec": { "namespaces": selector } })).await;
    world.told(TOPIC, "shop/orders", "NoRightToNamespaces").await;
    world.install_roles(&helm, &["namespaces"]).await;
    let refused = world.told(TOPIC, "shop/orders", "NamespaceNotAllowed").await;
    assert!(message(&refused, "NamespaceNotAllowed").unwrap().contains("kafka=demo"), "{refused}");
    assert!(world.delegate(TOPIC, "shop/orders").await.is_null());
    world.label("shop", Some("demo")).await;
    world.label("billing", Some("demo")).await;

    a_topic_follows_its_object_and_clients(&world).await;
    the_first_keeps_the_name_of_a_topic(&world).await;
    a_deleted_topic_comes_back_to_its_own_object_alone(&world).await;
    let password = users_get_their_secrets_and_their_own_rights(&world).await;
    names_of_users_are_not_taken_over(&world).await;
    a_namespace_that_is_no_longer_allowed_keeps_its_records(&world, &password).await;

    // Deletions that happen while no operator runs are still propagated.
    world.make("Namespace", "preview", json!({ "metadata": { "labels": { "kafka": "demo" } } })).await;
    world.topic("preview/brief", json!({})).await;
    world.id("preview/brief").await;
    drop(operator);
    world.delete(TOPIC, "preview/brief").await;
    world.delete_namespace("preview").await;
    world.delete(TOPIC, "shop/legacy").await;
    world.delete(USER, "billing/brought").await;
    let _operator = Operator::start(&kubeconfig, "one");
    world.delegate_once(TOPIC, "preview/brief", "gone", Value::is_null).await;
    world.delegate_once(TOPIC, "shop/legacy", "gone", Value::is_null).await;
    world.lets_in("brought", "open sesame", false).await;

    deleted_definitions_delete_no_topic(&world, &plane, &password).await;
    broker.abort();
}

async fn a_topic_follows_its_object_and_clients(world: &World) {
    let at = "shop/orders";
    let id = world.id(at).await;
    let delegate = world.delegate(TOPIC, at).await;
    assert_eq!((&delegate["status"]["topicName"], &delegate["status"]["topicId"]), (&json!("orders"), &id));
    assert_eq!(world.get(TOPIC, at).await["metadata"]["annotations"][names::TOPIC_ID], id);

    world.patch(TOPIC, at, json!({ "spec": { "partitions": 3, "config": { "retention.ms": 5000 } } })).await;
    assert_eq!(world.told(TOPIC, at, "Ready").await["status"]["partitions"], 3);
    // Change the delegate, as a broker does on behalf of a client.
    let altered = json!({ "partitions": 4, "config": { "retention.ms": null, "segment.ms": "70000" } });
    world.patch(TOPIC, &place(&delegate), json!({ "spec": altered })).await;
    let topic = world.once(TOPIC, at, "grown", |topic| topic["status"]["partitions"] == 4).await;
    assert_eq!(
        topic["spec"],
        json!({ "cluster": "kafka/demo", "partitions": 4, "config": { "segment.ms": "70000" } })
    );

    // The API server accepts every change, because a rejection would make `kubectl apply --force` delete the
    // object.
    world
        .patch(TOPIC, at, json!({ "spec": { "cluster": "other", "topicName": "else", "partitions": 1 } }))
        .await;
    let stays = world.told(TOPIC, at, "ClusterStays").await;
    assert_eq!((&stays["status"]["topicId"], &stays["status"]["partitions"]), (&id, &json!(4)));
    world
        .patch(TOPIC, at, json!({ "spec": { "cluster": "kafka/demo", "topicName": null, "partitions": 4 } }))
        .await;

    let request = json!({ "metadata": { "annotations": { names::ELECT_LEADERS: "unclean:0" } } });
    world.patch(TOPIC, at, request.clone()).await;
    let is_done = |topic: &Value| topic["status"]["carriedOut"][names::ELECT_LEADERS] == json!(["unclean:0"]);
    let done = world.once(TOPIC, at, "the election is handled", is_done).await;
    assert!(done["metadata"]["annotations"][names::ELECT_LEADERS].is_null());
    world.patch(TOPIC, at, request.clone()).await;
    world.settle().await;
    assert_eq!(world.get(TOPIC, at).await["metadata"]["annotations"][names::ELECT_LEADERS], "unclean:0");

    world.delete(TOPIC, &place(&delegate)).await;
    let is_new = |topic: &Value| topic["status"]["topicId"] != id && topic["status"]["partitions"] == 4;
    world.once(TOPIC, at, "re-created with a new topic id", is_new).await;
}

async fn the_first_keeps_the_name_of_a_topic(world: &World) {
    world.topic("shop/news", json!({})).await;
    let first = world.id("shop/news").await;
    world.topic("billing/news", json!({ names::TOPIC_ID: first })).await;
    let second = world.told(TOPIC, "billing/news", "NameTaken").await;
    assert!(message(&second, "NameTaken").unwrap().contains("shop/news"), "{second}");
    world.make(TOPIC, "kafka/news", json!({ "spec": { "cluster": "demo" } })).await;
    world.told(TOPIC, "kafka/news", "NameTaken").await;
    world.delete(TOPIC, "kafka/news").await;
    world.delete(TOPIC, "shop/news").await;
    assert_ne!(world.id("billing/news").await, first);

    let internal = json!({ "cluster": "kafka/demo", "topicName": "__consumer_offsets" });
    world.make(TOPIC, "billing/offsets", json!({ "spec": internal })).await;
    world.told(TOPIC, "billing/offsets", "NameReserved").await;

    world.make(TOPIC, "kafka/legacy", json!({ "spec": { "cluster": "demo" } })).await;
    let legacy = world.id("kafka/legacy").await;
    world.topic("shop/legacy", json!({})).await;
    world.told(TOPIC, "shop/legacy", "NameTaken").await;
    world
        .patch(
            TOPIC,
            "kafka/legacy",
            json!({ "metadata": { "annotations": { DELEGATE_OF: "shop/legacy" } } }),
        )
        .await;
    assert_eq!(world.id("shop/legacy").await, legacy);
}

/// The Lease does not advertise support for soft deletion, so the test writes a soft-deleted topic as the
/// operator would.
async fn a_deleted_topic_comes_back_to_its_own_object_alone(world: &World) {
    let id = "11111111-2222-3333-4444-555555555555";
    world.topic("shop/private", json!({})).await;
    world.id("shop/private").await;
    let object = world.delegate(TOPIC, "shop/private").await["metadata"]["name"].clone();
    world.delete(TOPIC, "shop/private").await;
    world.delegate_once(TOPIC, "shop/private", "gone", Value::is_null).await;
    let state = "replicas=0 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.0000abcd-0 elr=";
    let deleted = json!({
        "object": object, "deleted": format!("{:.0}", Timestamp::now()), "count": 1, "partitions": { "0": state },
        "spec": { "cluster": "demo", "topicName": "private" },
    });
    let spec = json!({ "cluster": "demo", "restorable": { id: deleted.to_string() } });
    world.make("KafkaPartitions", "kafka/demo-7", json!({ "spec": spec })).await;

    world.topic("billing/private", json!({ names::TOPIC_ID: id })).await;
    let is_told =
        |topic: &Value| message(topic, "Ready").is_some_and(|text| text.contains("can be restored"));
    assert_ne!(world.once(TOPIC, "billing/private", "is a different topic", is_told).await["status"]["topicId"], id);
    world.delete(TOPIC, "billing/private").await;
    world.topic("shop/private", json!({ names::TOPIC_ID: id })).await;
    world.once(TOPIC, "shop/private", "is restored", |topic| topic["status"]["topicId"] == id).await;
}

/// Changes a label so that the operator reads the Secret, and deletes the Secret at that moment. Returns the
/// last password.
async fn a_secret_is_deleted_while_the_operator_reads_it(world: &World) -> String {
    let mut password = String::new();
    for attempt in 0..8 {
        // Wait, because the operator would delay the read right after a reconcile.
        tokio::time::sleep(Duration::from_millis(400)).await;
        world.patch("Secret", "shop/alice", json!({ "metadata": { "labels": { "touched": "yes" } } })).await;
        tokio::time::sleep(Duration::from_micros(attempt * 250)).await;
        world.delete("Secret", "shop/alice").await;
        password = until("a new password", async || world.secret("shop/alice", "password").await).await;
        world.lets_in("alice", &password, true).await;
    }
    password
}

/// Returns the password of `alice`.
async fn users_get_their_secrets_and_their_own_rights(world: &World) -> String {
    let rule =
        |kind: &str, name: &str| json!({ "resource": { "type": kind, "name": name }, "operations": ["All"] });
    let acls = [
        rule("topic", "orders"),
        rule("topic", "news"),
        rule("group", "shop.a"),
        rule("cluster", "kafka-cluster"),
    ];
    world.user("shop/alice", json!({ "authentication": scram(), "authorization": { "acls": acls } })).await;
    let alice = world.told(USER, "shop/alice", "Ready").await;
    assert!(message(&alice, "RightsWithheld").unwrap().contains("topic news, the cluster"), "{alice}");
    let granted = world.delegate(USER, "shop/alice").await["spec"]["authorization"]["acls"].clone();
    let granted: Vec<&Value> =
        granted.as_array().unwrap().iter().map(|rule| &rule["resource"]["name"]).collect();
    assert_eq!(granted, ["orders", "shop.a"]);
    let secret = async |key: &str| world.secret("shop/alice", key).await;
    assert_eq!(secret("bootstrap.servers").await.unwrap(), "demo-bootstrap.kafka.svc:9093");
    assert_eq!(secret("security.protocol").await.unwrap(), "SASL_SSL");
    assert_eq!(secret("ca.crt").await, world.secret("kafka/demo-ca", "ca.crt").await);
    let first = secret("password").await.unwrap();
    world.lets_in("alice", &first, true).await;

    world.patch("Secret", "shop/alice", json!({ "stringData": { "password": "chosen" } })).await;
    world.lets_in("alice", "chosen", true).await;
    world.delete("Secret", "shop/alice").await;
    let new = until("a new password", async || secret("password").await).await;
    assert!(new != first && new != "chosen");
    world.lets_in("alice", &new, true).await;
    let new = a_secret_is_deleted_while_the_operator_reads_it(world).await;

    // A user cannot refer to a Secret of the same name in the cluster's namespace.
    let brought = json!({ "type": "scram-sha-512", "password": { "valueFrom": { "secretKeyRef": { "name": "given", "key": "word" } } } });
    world.make("Secret", "kafka/given", json!({ "stringData": { "word": "the cluster's" } })).await;
    world.user("shop/nosy", json!({ "authentication": brought })).await;
    world.told(USER, "shop/nosy", "PasswordNotFound").await;
    assert!(world.get("Secret", "shop/nosy").await.is_null());
    world.make("Secret", "billing/given", json!({ "stringData": { "word": "open sesame\n" } })).await;
    world.user("billing/brought", json!({ "authentication": brought })).await;
    world.lets_in("brought", "open sesame", true).await;
    world.user("billing/given", json!({ "authentication": scram() })).await;
    world.told(USER, "billing/given", "SecretNotMade").await;
    assert_eq!(world.secret("billing/given", "word").await.unwrap(), "open sesame\n");
    new
}

async fn names_of_users_are_not_taken_over(world: &World) {
    let tls = json!({ "type": "tls" });
    world.user("shop/carol", json!({ "authentication": tls })).await;
    world.told(USER, "shop/carol", "Ready").await;
    let shown =
        milena_certificates::parse_ca_bundle(&world.secret("shop/carol", "user.crt").await.unwrap()).unwrap();
    assert_eq!(shown[0].subject, "CN=carol");
    assert_eq!(
        world.secret("shop/carol", "bootstrap.servers").await.unwrap(),
        "demo-bootstrap.kafka.svc:9094"
    );
    world.delete(USER, "shop/carol").await;
    world
        .delegate_once(USER, "shop/carol", "only reserves the name", |user| user["spec"]["authentication"].is_null())
        .await;

    world
        .patch("Secret", "kafka/demo-credentials", json!({ "stringData": { "dave": r#"{"user": "dave"}"# } }))
        .await;
    // Once the operator has reacted to a later Secret change in this namespace, it has seen that entry too.
    let source = place(&world.delegate(USER, "billing/brought").await);
    world.patch("Secret", &source, json!({ "stringData": { "password": "other" } })).await;
    until("the password is restored", async || {
        world.secret(&source, "password").await.filter(|password| password == "open sesame")
    })
    .await;
    for (name, spec, reason) in [
        ("alice", json!({ "authentication": scram() }), "NameTaken"),
        ("carol", json!({ "authentication": tls }), "NameTaken"),
        ("dave", json!({ "authentication": scram() }), "NameTaken"),
        ("admin", json!({ "authentication": scram() }), "NameReserved"),
        ("theirs", json!({ "userName": "system:serviceaccount:shop:orders" }), "NameReserved"),
        ("ours", json!({ "userName": "system:serviceaccount:billing:orders" }), "Ready"),
    ] {
        let at = format!("billing/{name}");
        world.user(&at, spec).await;
        world.told(USER, &at, reason).await;
        assert_eq!(world.delegate(USER, &at).await.is_null(), reason != "Ready", "{name}");
    }
}

async fn a_namespace_that_is_no_longer_allowed_keeps_its_records(world: &World, password: &str) {
    let (orders, private) = (world.id("shop/orders").await, world.delegate(TOPIC, "shop/private").await);
    world.label("shop", None).await;
    // Delete immediately, so that the operator may see the deletion before the label change.
    world.delete(TOPIC, "shop/private").await;
    world.told(TOPIC, "shop/orders", "NamespaceNotAllowed").await;
    world.told(USER, "shop/alice", "NamespaceNotAllowed").await;
    world.lets_in("alice", password, false).await;
    assert!(world.delegate(USER, "shop/alice").await["spec"]["authorization"].is_null());
    let is_released = |topic: &Value| !topic["metadata"]["annotations"].to_string().contains("delegateUid");
    world.delegate_once(TOPIC, "shop/private", "released", is_released).await;

    world.label("shop", Some("demo")).await;
    assert_eq!(world.id("shop/orders").await, orders);
    world.lets_in("alice", password, true).await;
    world.settle().await;
    assert_eq!(world.delegate(TOPIC, "shop/private").await["metadata"]["uid"], private["metadata"]["uid"]);
}

async fn deleted_definitions_delete_no_topic(world: &World, plane: &ControlPlane, password: &str) {
    let id = world.id("shop/orders").await;
    let key =
        |kind: &str, delegate: Value| format!("{kind}.{}", delegate["metadata"]["name"].as_str().unwrap());
    let topic = key("kafkatopics", world.delegate(TOPIC, "shop/orders").await);
    let user = key("kafkausers", world.delegate(USER, "shop/alice").await);
    for (key, part) in [(topic, id.as_str().unwrap()), (user, "scram-sha-512")] {
        until("the delegates are backed up", async || {
            world.secret("kafka/demo-copies", &key).await.filter(|copy| copy.contains(part))
        })
        .await;
    }
    let definitions: Api<CustomResourceDefinition> = Api::all(world.client.clone());
    for name in rules::definitions().into_iter().filter_map(|definition| definition.metadata.name) {
        definitions.delete(&name, &DeleteParams::default()).await.unwrap();
        until("the CRD is deleted", async || {
            definitions.get_opt(&name).await.unwrap().is_none().then_some(())
        })
        .await;
    }
    // Simulate the garbage collector.
    world.delete("Secret", "shop/alice").await;
    plane.install().await;
    world.delegate_once(TOPIC, "shop/orders", "restored", |topic| topic["status"]["topicId"] == id).await;
    world.user("billing/later", json!({})).await;
    world.told(USER, "billing/later", "Ready").await;
    assert_eq!(world.delegate(USER, "shop/alice").await["spec"]["authentication"], scram());

    world.topic("shop/orders", json!({})).await;
    world.once(TOPIC, "shop/orders", "has its previous topic id", |topic| topic["status"]["topicId"] == id).await;
    world.user("shop/alice", json!({ "authentication": scram() })).await;
    world.told(USER, "shop/alice", "Ready").await;
    assert_eq!(world.secret("shop/alice", "password").await.unwrap(), password);
}
