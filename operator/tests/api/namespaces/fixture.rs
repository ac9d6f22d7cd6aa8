//! API server helpers for the namespace tests.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use milena_auth::scram::{Decoys, is_password};
use milena_crds::credentials::{UserCredentials, entry_key};
use milena_crds::names;
use milena_crds::namespaces::DELEGATE_OF;
use milena_test_support::control_plane::ControlPlane;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::operator::{text, until};

pub(crate) const TOPIC: &str = "KafkaTopic";
pub(crate) const USER: &str = "KafkaUser";

/// A client that addresses objects as `NAMESPACE/NAME`.
#[derive(Clone)]
pub(crate) struct Fixture {
    pub client: Client,
}

impl Fixture {
    pub(crate) fn api<'a>(&self, kind: &str, at: &'a str) -> (Api<DynamicObject>, &'a str) {
        let (group, version) = match kind {
            "Namespace" | "Secret" | "ServiceAccount" => ("", "v1"),
            "Lease" => ("coordination.k8s.io", "v1"),
            _ if kind.contains("Role") => ("rbac.authorization.k8s.io", "v1"),
            _ => (milena_crds::GROUP, milena_crds::VERSION),
        };
        let mut resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        resource.plural = resource.plural.replace("partitionses", "partitions");
        match at.split_once('/') {
            Some((namespace, name)) => {
                (Api::namespaced_with(self.client.clone(), namespace, &resource), name)
            }
            None => (Api::all_with(self.client.clone(), &resource), at),
        }
    }

    /// Creates an object. `body` has everything except its API version, kind and name.
    pub(crate) async fn create(&self, kind: &str, at: &str, mut body: Value) {
        let (api, name) = self.api(kind, at);
        let path = api.resource_url();
        let version = path.trim_start_matches("/apis/").trim_start_matches("/api/");
        let parts = if path.starts_with("/apis/") { 2 } else { 1 };
        body["apiVersion"] = json!(version.split('/').take(parts).collect::<Vec<_>>().join("/"));
        body["kind"] = json!(kind);
        body["metadata"]["name"] = json!(name);
        api.create(&PostParams::default(), &serde_json::from_value(body).unwrap()).await.unwrap();
    }

    pub(crate) async fn patch(&self, kind: &str, at: &str, patch: Value) {
        let (api, name) = self.api(kind, at);
        api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
    }

    pub(crate) async fn delete(&self, kind: &str, at: &str) {
        let (api, name) = self.api(kind, at);
        api.delete(name, &DeleteParams::default()).await.unwrap();
    }

    /// Returns the object, or null if it does not exist.
    pub(crate) async fn get(&self, kind: &str, at: &str) -> Value {
        let (api, name) = self.api(kind, at);
        json!(api.get_opt(name).await.unwrap())
    }

    /// Waits until the object matches the predicate, and returns it.
    pub(crate) async fn wait_for(
        &self,
        kind: &str,
        at: &str,
        what: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> Value {
        until(&format!("{kind} {at}: {what}"), async || Some(self.get(kind, at).await).filter(&predicate))
            .await
    }

    /// Waits until a condition has `reason` for the current generation, and returns the object.
    pub(crate) async fn wait_for_reason(&self, kind: &str, at: &str, reason: &str) -> Value {
        self.wait_for(kind, at, reason, |object| message(object, reason).is_some()).await
    }

    /// Returns the delegate of another namespace's KafkaTopic or KafkaUser, which is the operator's copy of
    /// it in the cluster's namespace. Returns null if there is none.
    pub(crate) async fn delegate(&self, kind: &str, of: &str) -> Value {
        let all = self.api(kind, "kafka/").0.list(&ListParams::default()).await.unwrap();
        let mut all = all.iter().map(|one| json!(one));
        all.find(|one| one["metadata"]["annotations"][DELEGATE_OF] == of).unwrap_or_default()
    }

    pub(crate) async fn wait_for_delegate(
        &self,
        kind: &str,
        of: &str,
        what: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> Value {
        until(&format!("delegate of {of}: {what}"), async || {
            Some(self.delegate(kind, of).await).filter(&predicate)
        })
        .await
    }

    pub(crate) async fn topic(&self, at: &str, annotations: Value) {
        let spec = json!({ "cluster": "kafka/demo", "partitions": 2 });
        self.create(TOPIC, at, json!({ "metadata": { "annotations": annotations }, "spec": spec })).await;
    }

    /// Waits until a topic is ready, and returns its id.
    pub(crate) async fn id(&self, at: &str) -> Value {
        self.wait_for_reason(TOPIC, at, "Ready").await["status"]["topicId"].clone()
    }

    pub(crate) async fn user(&self, at: &str, mut spec: Value) {
        spec["cluster"] = json!("kafka/demo");
        self.create(USER, at, json!({ "spec": spec })).await;
    }

    pub(crate) async fn secret(&self, at: &str, key: &str) -> Option<String> {
        let secret: Option<Secret> = serde_json::from_value(self.get("Secret", at).await).unwrap();
        text(&secret?, key)
    }

    /// Waits until the credentials Secret accepts the password if `wanted` is true, or rejects it otherwise.
    pub(crate) async fn wait_for_password(&self, user: &str, password: &str, wanted: bool) {
        until(&format!("{user} can authenticate: {wanted}"), async || {
            let entry = self.secret("kafka/demo-credentials", &entry_key(user).unwrap()).await;
            let entry: Option<UserCredentials> = entry.map(|entry| serde_json::from_str(&entry).unwrap());
            (is_password(entry.as_ref(), user, password, &Decoys::new(b"test")) == wanted).then_some(())
        })
        .await;
    }

    pub(crate) async fn label(&self, namespace: &str, value: Option<&str>) {
        self.patch("Namespace", namespace, json!({ "metadata": { "labels": { "kafka": value } } })).await;
    }

    /// Deletes an empty namespace, as Kubernetes' namespace controller would.
    pub(crate) async fn delete_namespace(&self, name: &str) {
        self.delete("Namespace", name).await;
        let mut namespace = self.get("Namespace", name).await;
        namespace["spec"]["finalizers"] = json!([]);
        let request = kube::core::Request::new("/api/v1/namespaces");
        let body = namespace.to_string().into_bytes();
        let request = request.replace_subresource("finalize", name, &PostParams::default(), body).unwrap();
        self.client.request_text(request).await.unwrap();
        self.wait_for("Namespace", name, "gone", Value::is_null).await;
    }

    /// Waits until the operator has processed all topic changes so far.
    pub(crate) async fn settle(&self) {
        self.topic("shop/marker", json!({})).await;
        self.id("shop/marker").await;
        self.delete(TOPIC, "shop/marker").await;
        self.wait_for_delegate(TOPIC, "shop/marker", "gone", Value::is_null).await;
    }

    /// Installs the ServiceAccounts and RBAC roles from these chart templates.
    pub(crate) async fn install_roles(&self, helm: &Path, templates: &[&str]) {
        let mut command = Command::new(helm);
        command.args(["template", "milena", concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/milena")]);
        command.args(["--namespace=default", "--kube-version=1.34.0"]);
        command.args(templates.iter().map(|name| format!("--show-only=templates/{name}.yaml")));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let documents = serde_yaml::Deserializer::from_slice(&output.stdout);
        let objects: Vec<Value> = documents.map(|one| Value::deserialize(one).unwrap()).collect();
        for object in objects {
            let (kind, name) =
                (object["kind"].as_str().unwrap(), object["metadata"]["name"].as_str().unwrap());
            let at = if kind.starts_with("Cluster") { name.to_owned() } else { format!("default/{name}") };
            self.create(kind, &at, object.clone()).await;
        }
    }

    /// Renews the Lease of a broker, so that topics get partitions.
    pub(crate) async fn simulate_broker(self) {
        let metadata = json!({ "labels": { names::CLUSTER: "demo" }, "annotations": { names::LOG_GENERATION: "0000abcd-0" } });
        let spec = json!({ "holderIdentity": "demo-0", "leaseTransitions": 1, "leaseDurationSeconds": 3600 });
        self.create("Lease", "kafka/demo-0", json!({ "metadata": metadata, "spec": spec })).await;
        loop {
            self.patch(
                "Lease",
                "kafka/demo-0",
                json!({ "spec": { "renewTime": format!("{:.6}", Timestamp::now()) } }),
            )
            .await;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

/// Returns the message of the condition that has `reason` for the current generation.
pub(crate) fn message<'a>(object: &'a Value, reason: &str) -> Option<&'a str> {
    let is_it = |one: &&Value| {
        one["reason"] == reason && one["observedGeneration"] == object["metadata"]["generation"]
    };
    object["status"]["conditions"].as_array()?.iter().find(is_it)?["message"].as_str()
}

pub(crate) fn qualified_name(delegate: &Value) -> String {
    format!("kafka/{}", delegate["metadata"]["name"].as_str().unwrap())
}

pub(crate) fn scram() -> Value {
    json!({ "type": "scram-sha-512" })
}

pub(crate) async fn kubeconfig_of_chart(plane: &ControlPlane) -> String {
    let accounts: Api<ServiceAccount> = Api::default_namespaced(plane.client.clone());
    let request: TokenRequest =
        serde_json::from_value(json!({ "metadata": {}, "spec": { "audiences": [] } })).unwrap();
    let token = accounts.create_token_request("milena", &PostParams::default(), &request).await.unwrap();
    let mut kubeconfig: Value = serde_json::from_str(&plane.kubeconfig()).unwrap();
    kubeconfig["users"][0]["user"]["token"] = json!(token.status.unwrap().token);
    kubeconfig.to_string()
}
