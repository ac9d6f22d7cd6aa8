//! Tests topics and users in application namespaces, with only the chart's RBAC roles. The broker is only a
//! Lease, and no garbage collector runs.

mod fixture;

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
use fixture::{Fixture, TOPIC, USER, kubeconfig_of_chart, message, qualified_name, scram};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_and_users_of_other_namespaces() {
    let Some(assets) = control_plane::assets() else { return };
    let helm = Some(assets.join("helm")).filter(|helm| helm.exists()).unwrap_or_else(|| "helm".into());
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    let fixture = Fixture { client: plane.client.clone() };
    for namespace in ["kafka", "shop", "billing"] {
        fixture.create("Namespace", namespace, json!({})).await;
    }
    fixture.install_roles(&helm, &["serviceaccount", "rbac"]).await;
    let kubeconfig = kubeconfig_of_chart(&plane).await;
    let operator = Operator::start(&kubeconfig, "one");
    let broker = tokio::spawn(fixture.clone().simulate_broker());

    fixture.topic("shop/orders", json!({})).await;
    fixture.wait_for_reason(TOPIC, "shop/orders", "ClusterNotFound").await;
    let listeners = json!([
        { "name": "certs", "port": 9094, "tls": true, "authentication": { "type": "tls" } },
        { "name": "words", "port": 9093, "tls": true, "authentication": scram() },
    ]);
    let spec = json!({ "storage": { "size": "1Gi" }, "listeners": listeners, "authorization": { "superUsers": ["admin"] } });
    fixture.create("KafkaCluster", "kafka/demo", json!({ "spec": spec })).await;
    fixture.wait_for_reason(TOPIC, "shop/orders", "NamespaceNotAllowed").await;
    let selector = json!({ "selector": { "matchLabels": { "kafka": "demo" } } });
    fixture.patch("KafkaCluster", "kafka/demo", json!({ "spec": { "namespaces": selector } })).await;
    fixture.wait_for_reason(TOPIC, "shop/orders", "NoRightToNamespaces").await;
    fixture.install_roles(&helm, &["namespaces"]).await;
    let refused = fixture.wait_for_reason(TOPIC, "shop/orders", "NamespaceNotAllowed").await;
    assert!(message(&refused, "NamespaceNotAllowed").unwrap().contains("kafka=demo"), "{refused}");
    assert!(fixture.delegate(TOPIC, "shop/orders").await.is_null());
    fixture.label("shop", Some("demo")).await;
    fixture.label("billing", Some("demo")).await;

    topic_syncs_in_both_directions(&fixture).await;
    first_claimant_keeps_a_topic_name(&fixture).await;
    only_the_owner_restores_a_deleted_topic(&fixture).await;
    let password = users_get_secrets_and_restricted_acls(&fixture).await;
    user_names_cannot_be_taken_over(&fixture).await;
    disallowed_namespace_keeps_its_data(&fixture, &password).await;

    // Deletions that happen while no operator runs are still propagated.
    fixture.create("Namespace", "preview", json!({ "metadata": { "labels": { "kafka": "demo" } } })).await;
    fixture.topic("preview/brief", json!({})).await;
    fixture.id("preview/brief").await;
    drop(operator);
    fixture.delete(TOPIC, "preview/brief").await;
    fixture.delete_namespace("preview").await;
    fixture.delete(TOPIC, "shop/legacy").await;
    fixture.delete(USER, "billing/brought").await;
    let _operator = Operator::start(&kubeconfig, "one");
    fixture.wait_for_delegate(TOPIC, "preview/brief", "gone", Value::is_null).await;
    fixture.wait_for_delegate(TOPIC, "shop/legacy", "gone", Value::is_null).await;
    fixture.wait_for_password("brought", "open sesame", false).await;

    crd_deletion_deletes_no_topic(&fixture, &plane, &password).await;
    broker.abort();
}

async fn topic_syncs_in_both_directions(fixture: &Fixture) {
    let at = "shop/orders";
    let id = fixture.id(at).await;
    let delegate = fixture.delegate(TOPIC, at).await;
    assert_eq!((&delegate["status"]["topicName"], &delegate["status"]["topicId"]), (&json!("orders"), &id));
    assert_eq!(fixture.get(TOPIC, at).await["metadata"]["annotations"][names::TOPIC_ID], id);

    fixture
        .patch(TOPIC, at, json!({ "spec": { "partitions": 3, "config": { "retention.ms": 5000 } } }))
        .await;
    assert_eq!(fixture.wait_for_reason(TOPIC, at, "Ready").await["status"]["partitions"], 3);
    // Change the delegate (the KafkaTopic in the cluster's namespace), as a broker does on behalf of a
    // client.
    let altered = json!({ "partitions": 4, "config": { "retention.ms": null, "segment.ms": "70000" } });
    fixture.patch(TOPIC, &qualified_name(&delegate), json!({ "spec": altered })).await;
    let topic = fixture.wait_for(TOPIC, at, "grown", |topic| topic["status"]["partitions"] == 4).await;
    assert_eq!(
        topic["spec"],
        json!({ "cluster": "kafka/demo", "partitions": 4, "config": { "segment.ms": "70000" } })
    );

    // The API server must accept even a change that the operator cannot apply, and the status then reports
    // the problem. If the API server rejected it, `kubectl apply --force` would delete and re-create the
    // KafkaTopic.
    fixture
        .patch(TOPIC, at, json!({ "spec": { "cluster": "other", "topicName": "else", "partitions": 1 } }))
        .await;
    let stays = fixture.wait_for_reason(TOPIC, at, "ClusterStays").await;
    assert_eq!((&stays["status"]["topicId"], &stays["status"]["partitions"]), (&id, &json!(4)));
    fixture
        .patch(TOPIC, at, json!({ "spec": { "cluster": "kafka/demo", "topicName": null, "partitions": 4 } }))
        .await;

    let request = json!({ "metadata": { "annotations": { names::ELECT_LEADERS: "unclean:0" } } });
    fixture.patch(TOPIC, at, request.clone()).await;
    let is_done = |topic: &Value| topic["status"]["carriedOut"][names::ELECT_LEADERS] == json!(["unclean:0"]);
    let done = fixture.wait_for(TOPIC, at, "the election is handled", is_done).await;
    assert!(done["metadata"]["annotations"][names::ELECT_LEADERS].is_null());
    fixture.patch(TOPIC, at, request.clone()).await;
    fixture.settle().await;
    assert_eq!(fixture.get(TOPIC, at).await["metadata"]["annotations"][names::ELECT_LEADERS], "unclean:0");

    fixture.delete(TOPIC, &qualified_name(&delegate)).await;
    let is_new = |topic: &Value| topic["status"]["topicId"] != id && topic["status"]["partitions"] == 4;
    fixture.wait_for(TOPIC, at, "re-created with a new topic id", is_new).await;
}

async fn first_claimant_keeps_a_topic_name(fixture: &Fixture) {
    fixture.topic("shop/news", json!({})).await;
    let first = fixture.id("shop/news").await;
    fixture.topic("billing/news", json!({ names::TOPIC_ID: first })).await;
    let second = fixture.wait_for_reason(TOPIC, "billing/news", "NameTaken").await;
    assert!(message(&second, "NameTaken").unwrap().contains("shop/news"), "{second}");
    fixture.create(TOPIC, "kafka/news", json!({ "spec": { "cluster": "demo" } })).await;
    fixture.wait_for_reason(TOPIC, "kafka/news", "NameTaken").await;
    fixture.delete(TOPIC, "kafka/news").await;
    fixture.delete(TOPIC, "shop/news").await;
    assert_ne!(fixture.id("billing/news").await, first);

    let internal = json!({ "cluster": "kafka/demo", "topicName": "__consumer_offsets" });
    fixture.create(TOPIC, "billing/offsets", json!({ "spec": internal })).await;
    fixture.wait_for_reason(TOPIC, "billing/offsets", "NameReserved").await;

    fixture.create(TOPIC, "kafka/legacy", json!({ "spec": { "cluster": "demo" } })).await;
    let legacy = fixture.id("kafka/legacy").await;
    fixture.topic("shop/legacy", json!({})).await;
    fixture.wait_for_reason(TOPIC, "shop/legacy", "NameTaken").await;
    fixture
        .patch(
            TOPIC,
            "kafka/legacy",
            json!({ "metadata": { "annotations": { DELEGATE_OF: "shop/legacy" } } }),
        )
        .await;
    assert_eq!(fixture.id("shop/legacy").await, legacy);
}

/// Checks that only the namespace that owned a soft-deleted topic can restore it. The test writes the
/// soft-deleted topic itself, because the operator does not soft-delete while the fake broker's Lease
/// advertises no support for that.
async fn only_the_owner_restores_a_deleted_topic(fixture: &Fixture) {
    let id = "11111111-2222-3333-4444-555555555555";
    fixture.topic("shop/private", json!({})).await;
    fixture.id("shop/private").await;
    let object = fixture.delegate(TOPIC, "shop/private").await["metadata"]["name"].clone();
    fixture.delete(TOPIC, "shop/private").await;
    fixture.wait_for_delegate(TOPIC, "shop/private", "gone", Value::is_null).await;
    let state = "replicas=0 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.0000abcd-0 elr=";
    let deleted = json!({
        "object": object, "deleted": format!("{:.0}", Timestamp::now()), "count": 1, "partitions": { "0": state },
        "spec": { "cluster": "demo", "topicName": "private" },
    });
    let spec = json!({ "cluster": "demo", "restorable": { id: deleted.to_string() } });
    fixture.create("KafkaPartitions", "kafka/demo-7", json!({ "spec": spec })).await;

    fixture.topic("billing/private", json!({ names::TOPIC_ID: id })).await;
    let is_restorable =
        |topic: &Value| message(topic, "Ready").is_some_and(|text| text.contains("can be restored"));
    assert_ne!(
        fixture.wait_for(TOPIC, "billing/private", "is a different topic", is_restorable).await["status"]["topicId"],
        id
    );
    fixture.delete(TOPIC, "billing/private").await;
    fixture.topic("shop/private", json!({ names::TOPIC_ID: id })).await;
    fixture.wait_for(TOPIC, "shop/private", "is restored", |topic| topic["status"]["topicId"] == id).await;
}

/// Repeatedly changes a label of a user's Secret so that the operator reads the Secret, and deletes the
/// Secret at that moment. Returns the last password that the operator generated.
async fn a_secret_is_deleted_while_the_operator_reads_it(fixture: &Fixture) -> String {
    let mut password = String::new();
    for attempt in 0..8 {
        // Wait out the minimum interval between reconciles, so that the operator reads the Secret immediately
        // after the patch.
        tokio::time::sleep(Duration::from_millis(400)).await;
        fixture
            .patch("Secret", "shop/alice", json!({ "metadata": { "labels": { "touched": "yes" } } }))
            .await;
        tokio::time::sleep(Duration::from_micros(attempt * 250)).await;
        fixture.delete("Secret", "shop/alice").await;
        password = until("a new password", async || fixture.secret("shop/alice", "password").await).await;
        fixture.wait_for_password("alice", &password, true).await;
    }
    password
}

/// Returns the password of `alice`.
async fn users_get_secrets_and_restricted_acls(fixture: &Fixture) -> String {
    let rule =
        |kind: &str, name: &str| json!({ "resource": { "type": kind, "name": name }, "operations": ["All"] });
    let acls = [
        rule("topic", "orders"),
        rule("topic", "news"),
        rule("group", "shop.a"),
        rule("cluster", "kafka-cluster"),
    ];
    fixture.user("shop/alice", json!({ "authentication": scram(), "authorization": { "acls": acls } })).await;
    let alice = fixture.wait_for_reason(USER, "shop/alice", "Ready").await;
    assert!(message(&alice, "RightsWithheld").unwrap().contains("topic news, the cluster"), "{alice}");
    let granted = fixture.delegate(USER, "shop/alice").await["spec"]["authorization"]["acls"].clone();
    let granted: Vec<&Value> =
        granted.as_array().unwrap().iter().map(|rule| &rule["resource"]["name"]).collect();
    assert_eq!(granted, ["orders", "shop.a"]);
    let secret = async |key: &str| fixture.secret("shop/alice", key).await;
    assert_eq!(secret("bootstrap.servers").await.unwrap(), "demo-bootstrap.kafka.svc:9093");
    assert_eq!(secret("security.protocol").await.unwrap(), "SASL_SSL");
    assert_eq!(secret("ca.crt").await, fixture.secret("kafka/demo-ca", "ca.crt").await);
    let first = secret("password").await.unwrap();
    fixture.wait_for_password("alice", &first, true).await;

    fixture.patch("Secret", "shop/alice", json!({ "stringData": { "password": "chosen" } })).await;
    fixture.wait_for_password("alice", "chosen", true).await;
    fixture.delete("Secret", "shop/alice").await;
    let new = until("a new password", async || secret("password").await).await;
    assert!(new != first && new != "chosen");
    fixture.wait_for_password("alice", &new, true).await;
    let new = a_secret_is_deleted_while_the_operator_reads_it(fixture).await;

    // A KafkaUser's `secretKeyRef` is resolved in the user's own namespace, so it cannot read a Secret in the
    // cluster's namespace.
    let brought = json!({ "type": "scram-sha-512", "password": { "valueFrom": { "secretKeyRef": { "name": "given", "key": "word" } } } });
    fixture.create("Secret", "kafka/given", json!({ "stringData": { "word": "the cluster's" } })).await;
    fixture.user("shop/nosy", json!({ "authentication": brought })).await;
    fixture.wait_for_reason(USER, "shop/nosy", "PasswordNotFound").await;
    assert!(fixture.get("Secret", "shop/nosy").await.is_null());
    fixture.create("Secret", "billing/given", json!({ "stringData": { "word": "open sesame\n" } })).await;
    fixture.user("billing/brought", json!({ "authentication": brought })).await;
    fixture.wait_for_password("brought", "open sesame", true).await;
    fixture.user("billing/given", json!({ "authentication": scram() })).await;
    fixture.wait_for_reason(USER, "billing/given", "SecretNotMade").await;
    assert_eq!(fixture.secret("billing/given", "word").await.unwrap(), "open sesame\n");
    new
}

async fn user_names_cannot_be_taken_over(fixture: &Fixture) {
    let tls = json!({ "type": "tls" });
    fixture.user("shop/carol", json!({ "authentication": tls })).await;
    fixture.wait_for_reason(USER, "shop/carol", "Ready").await;
    let certificate =
        milena_certificates::parse_ca_bundle(&fixture.secret("shop/carol", "user.crt").await.unwrap())
            .unwrap();
    assert_eq!(certificate[0].subject, "CN=carol");
    assert_eq!(
        fixture.secret("shop/carol", "bootstrap.servers").await.unwrap(),
        "demo-bootstrap.kafka.svc:9094"
    );
    fixture.delete(USER, "shop/carol").await;
    fixture
        .wait_for_delegate(USER, "shop/carol", "only reserves the name", |user| {
            user["spec"]["authentication"].is_null()
        })
        .await;

    fixture
        .patch("Secret", "kafka/demo-credentials", json!({ "stringData": { "dave": r#"{"user": "dave"}"# } }))
        .await;
    // Make sure that the operator has seen the credentials of `dave`. Change another Secret in the same
    // namespace and wait until the operator reverts it. Watch events arrive in order, so it has then seen the
    // earlier change too.
    let source = qualified_name(&fixture.delegate(USER, "billing/brought").await);
    fixture.patch("Secret", &source, json!({ "stringData": { "password": "other" } })).await;
    until("the password is restored", async || {
        fixture.secret(&source, "password").await.filter(|password| password == "open sesame")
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
        fixture.user(&at, spec).await;
        fixture.wait_for_reason(USER, &at, reason).await;
        assert_eq!(fixture.delegate(USER, &at).await.is_null(), reason != "Ready", "{name}");
    }
}

async fn disallowed_namespace_keeps_its_data(fixture: &Fixture, password: &str) {
    let (orders, private) = (fixture.id("shop/orders").await, fixture.delegate(TOPIC, "shop/private").await);
    fixture.label("shop", None).await;
    // Delete the KafkaTopic right after removing the namespace's label, so that the operator may see the two
    // changes in either order.
    fixture.delete(TOPIC, "shop/private").await;
    fixture.wait_for_reason(TOPIC, "shop/orders", "NamespaceNotAllowed").await;
    fixture.wait_for_reason(USER, "shop/alice", "NamespaceNotAllowed").await;
    fixture.wait_for_password("alice", password, false).await;
    assert!(fixture.delegate(USER, "shop/alice").await["spec"]["authorization"].is_null());
    let is_released = |topic: &Value| !topic["metadata"]["annotations"].to_string().contains("delegateUid");
    fixture.wait_for_delegate(TOPIC, "shop/private", "released", is_released).await;

    fixture.label("shop", Some("demo")).await;
    assert_eq!(fixture.id("shop/orders").await, orders);
    fixture.wait_for_password("alice", password, true).await;
    fixture.settle().await;
    assert_eq!(fixture.delegate(TOPIC, "shop/private").await["metadata"]["uid"], private["metadata"]["uid"]);
}

async fn crd_deletion_deletes_no_topic(fixture: &Fixture, plane: &ControlPlane, password: &str) {
    let id = fixture.id("shop/orders").await;
    let key =
        |kind: &str, delegate: Value| format!("{kind}.{}", delegate["metadata"]["name"].as_str().unwrap());
    let topic = key("kafkatopics", fixture.delegate(TOPIC, "shop/orders").await);
    let user = key("kafkausers", fixture.delegate(USER, "shop/alice").await);
    for (key, part) in [(topic, id.as_str().unwrap()), (user, "scram-sha-512")] {
        until("the delegates are backed up", async || {
            fixture.secret("kafka/demo-copies", &key).await.filter(|copy| copy.contains(part))
        })
        .await;
    }
    let definitions: Api<CustomResourceDefinition> = Api::all(fixture.client.clone());
    for name in rules::definitions().into_iter().filter_map(|definition| definition.metadata.name) {
        definitions.delete(&name, &DeleteParams::default()).await.unwrap();
        until("the CRD is deleted", async || {
            definitions.get_opt(&name).await.unwrap().is_none().then_some(())
        })
        .await;
    }
    // Simulate the garbage collector.
    fixture.delete("Secret", "shop/alice").await;
    plane.install().await;
    fixture
        .wait_for_delegate(TOPIC, "shop/orders", "restored", |topic| topic["status"]["topicId"] == id)
        .await;
    fixture.user("billing/later", json!({})).await;
    fixture.wait_for_reason(USER, "billing/later", "Ready").await;
    assert_eq!(fixture.delegate(USER, "shop/alice").await["spec"]["authentication"], scram());

    fixture.topic("shop/orders", json!({})).await;
    fixture
        .wait_for(TOPIC, "shop/orders", "has its previous topic id", |topic| topic["status"]["topicId"] == id)
        .await;
    fixture.user("shop/alice", json!({ "authentication": scram() })).await;
    fixture.wait_for_reason(USER, "shop/alice", "Ready").await;
    assert_eq!(fixture.secret("shop/alice", "password").await.unwrap(), password);
}
