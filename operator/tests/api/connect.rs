//! Tests KafkaConnects and KafkaConnectors with the chart's RBAC roles. No pods run here;
//! `tests/cluster/test_connect.py` tests real workers.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt as _};
use milena_crds::{GROUP, KafkaUser, VERSION};
use serde_json::{Value, json};

use crate::operator::{apply, text, until};

fn api(client: &Client, kind: &str) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind));
    Api::default_namespaced_with(client.clone(), &resource)
}

/// Waits until the `Ready` condition has `reason` for the current generation, and returns its message.
async fn wait_for_reason(client: &Client, kind: &str, name: &str, reason: &str) -> String {
    until(&format!("the {kind} {name} has the reason {reason}"), async || {
        let object = api(client, kind).get(name).await.unwrap();
        let ready = object.data.pointer("/status/conditions/0")?;
        let predicate =
            ready["reason"] == reason && ready["observedGeneration"].as_i64() == object.metadata.generation;
        predicate.then(|| ready["message"].as_str().unwrap().to_owned())
    })
    .await
}

async fn put_secret(client: &Client, name: &str, data: Value) {
    let secret =
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data });
    let secrets: Api<Secret> = Api::default_namespaced(client.clone());
    secrets.patch(name, &PatchParams::apply("test").force(), &Patch::Apply(secret)).await.unwrap();
}

pub(crate) async fn workers_get_credentials_and_connector_secrets(client: &Client) {
    invalid_specs_are_rejected(client).await;
    let sink = json!({ "connect": "work", "class": "Sink", "config": { "topics": ["a", "b"] } });
    apply(client, "KafkaConnector", "sink", sink).await;
    assert!(
        wait_for_reason(client, "KafkaConnector", "sink", "ConnectNotFound")
            .await
            .contains("no KafkaConnect work")
    );
    let copied = json!([{ "name": "files", "artifacts": [{ "type": "copy", "reference": "files:1", "path": "/jars" }] }]);
    let mut spec = json!({ "cluster": "piped", "image": "connect:1", "replicas": 2, "plugins": copied });
    apply(client, "KafkaConnect", "work", spec.clone()).await;
    wait_for_reason(client, "KafkaConnect", "work", "ClusterNotFound").await;
    let listener =
        json!({ "name": "words", "port": 9093, "tls": true, "authentication": { "type": "scram-sha-512" } });
    apply(client, "KafkaCluster", "piped", json!({ "storage": { "size": "1Gi" }, "listeners": [listener] }))
        .await;
    assert!(wait_for_reason(client, "KafkaConnect", "work", "Starting").await.starts_with("0 of 2 workers"));
    wait_for_reason(client, "KafkaConnector", "sink", "WorkersNotReady").await;

    let secrets: Api<Secret> = Api::default_namespaced(client.clone());
    let sets: Api<StatefulSet> = Api::default_namespaced(client.clone());
    let gathered = async |file: &str| text(&secrets.get("work-connect-secrets").await.unwrap(), file);
    let login = text(&secrets.get("work-connect").await.unwrap(), "sasl.jaas.config");
    assert_eq!(gathered("work-connect_sasl.jaas.config").await, login);
    let files =
        Api::<ConfigMap>::default_namespaced(client.clone()).get("work-connect").await.unwrap().data.unwrap();
    assert!(files["worker.properties"].contains("bootstrap.servers=piped-bootstrap.default.svc:9093\n"));
    assert!(
        files["ca.crt"].contains("BEGIN CERTIFICATE") && !files["worker.properties"].contains("password=")
    );
    let user = Api::<KafkaUser>::default_namespaced(client.clone()).get("work-connect").await.unwrap();
    assert_eq!(user.owner_references()[0].kind, "KafkaConnect");
    Api::<NetworkPolicy>::default_namespaced(client.clone()).get("work-connect").await.unwrap();

    // A connector's Secret reaches the workers without a restart. The CA's private key never reaches them.
    let before = sets.get("work-connect").await.unwrap();
    put_secret(client, "database", json!({ "password": "open sesame\n" })).await;
    let config =
        json!({ "password": "${secrets:default/database:password}", "key": "${secrets:piped-ca:ca.key}" });
    apply(client, "KafkaConnector", "sink", json!({ "connect": "work", "class": "Sink", "config": config }))
        .await;
    let password = until("workers have the password", async || gathered("database_password").await).await;
    assert_eq!((password.as_str(), gathered("piped-ca_ca.key").await), ("open sesame", None));
    assert_eq!(sets.get("work-connect").await.unwrap().metadata.generation, before.metadata.generation);

    // Workers read their own password at startup, so changing it restarts them.
    put_secret(client, "work-connect", json!({ "password": "another" })).await;
    until("workers restart", async || {
        (sets.get("work-connect").await.unwrap().spec?.template != before.spec.clone()?.template)
            .then_some(())
    })
    .await;

    spec["config"] = json!({ "listeners": "https://:8443" });
    apply(client, "KafkaConnect", "work", spec).await;
    assert!(
        wait_for_reason(client, "KafkaConnect", "work", "InvalidSpec").await.starts_with("config listeners")
    );
    put_secret(client, "taken-connect-secrets", json!({ "a": "b" })).await;
    apply(client, "KafkaConnect", "taken", json!({ "bootstrapServers": "kafka:9092", "image": "connect:1" }))
        .await;
    assert!(
        wait_for_reason(client, "KafkaConnect", "taken", "Refused")
            .await
            .contains("does not belong to this KafkaConnect")
    );
    for (kind, name) in [("KafkaConnector", "sink"), ("KafkaConnect", "work"), ("KafkaConnect", "taken")] {
        api(client, kind).delete(name, &DeleteParams::default()).await.unwrap();
    }
}

async fn invalid_specs_are_rejected(client: &Client) {
    let no_path = json!([{ "name": "a", "artifacts": [{ "type": "copy", "reference": "a" }] }]);
    for (name, spec, said) in [
        ("a.b", json!({ "cluster": "a" }), "at most 44 characters"),
        ("a", json!({}), "set either spec.cluster"),
        ("a", json!({ "bootstrapServers": "a:1", "user": "a" }), "need spec.cluster"),
        ("a", json!({ "cluster": "a", "user": "a", "acls": [] }), "exclude each other"),
        ("a", json!({ "cluster": "a", "plugins": no_path }), "needs a path"),
    ] {
        let mut object = json!({
            "apiVersion": format!("{GROUP}/{VERSION}"), "kind": "KafkaConnect", "metadata": { "name": name }, "spec": spec,
        });
        object["spec"]["image"] = json!("a");
        let response =
            api(client, "KafkaConnect").patch(name, &PatchParams::apply("test"), &Patch::Apply(object)).await;
        let error = response.unwrap_err().to_string();
        assert!(error.contains(said), "{said}: {error}");
    }
}
