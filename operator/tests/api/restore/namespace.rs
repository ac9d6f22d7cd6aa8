//! A test namespace with the cluster `demo`, and the identity that the cluster presents to clients.

use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt as _};
use milena_auth::scram::{Decoys, is_password};
use milena_certificates::{Authority, validate_server_certificate};
use milena_crds::credentials::UserCredentials;
use milena_crds::listeners::{LISTENERS_KEY, ServedListeners};
use milena_crds::names;
use serde_json::{Value, json};

use crate::backup;
use crate::operator::{text, until};

/// The partition of the topic `sample`.
pub(crate) const PARTITION: &str = "11111111-2222-3333-4444-555555555555/0";

/// The objects that are always deleted with the KafkaCluster.
pub(crate) const OWNED_OBJECTS: [(&str, &str); 14] = [
    ("ServiceAccount", "demo-broker"),
    ("Role", "demo-broker"),
    ("RoleBinding", "demo-broker"),
    ("ConfigMap", "demo"),
    ("ConfigMap", "demo-ca"),
    ("Service", "demo"),
    ("Service", "demo-bootstrap"),
    ("Service", "demo-broker-0"),
    ("Service", "demo-outside"),
    ("PodDisruptionBudget", "demo"),
    ("StatefulSet", "demo"),
    ("Secret", "demo-listeners"),
    ("Lease", "demo-0"),
    ("KafkaPartitions", "demo-members"),
];

/// The values by which clients recognize a cluster and authenticate to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub id: String,
    pub authority: String,
    /// The password of the KafkaUser `alice`.
    pub password: String,
    /// The certificate of the KafkaUser `carol`.
    pub certificate: String,
    /// The SCRAM credentials of the user `dave`, who has no KafkaUser. They are in the cluster's credentials
    /// Secret, where a broker stores credentials set with `kafka-configs`.
    pub dave: Option<String>,
}

pub(crate) struct TestNamespace {
    pub client: Client,
    pub name: &'static str,
}

pub(crate) fn cluster(delete_with_cluster: bool) -> Value {
    let listener = |name: &str, port: u16, way: &str| json!({ "name": name, "port": port, "tls": true, "authentication": { "type": way } });
    let mut outside = listener("outside", 9095, "scram-sha-512");
    outside["type"] = json!("nodeport");
    json!({ "spec": {
        "brokers": 1, "storage": { "size": "1Gi", "deleteWithCluster": delete_with_cluster },
        "listeners": [listener("words", 9093, "scram-sha-512"), listener("certs", 9094, "tls"), outside],
    } })
}

impl TestNamespace {
    pub(crate) async fn empty(client: &Client, name: &'static str) -> Self {
        let namespace: Namespace = serde_json::from_value(json!({ "metadata": { "name": name } })).unwrap();
        Api::all(client.clone()).create(&PostParams::default(), &namespace).await.unwrap();
        Self { client: client.clone(), name }
    }

    /// Creates a namespace with a cluster, two users, and the objects that a broker would create, because no
    /// pods run.
    pub(crate) async fn with_cluster(
        client: &Client,
        name: &'static str,
        delete_with_cluster: bool,
    ) -> (Self, Identity) {
        let space = Self::empty(client, name).await;
        space.apply("KafkaCluster", "demo", cluster(delete_with_cluster)).await;
        for (name, way) in [("alice", "scram-sha-512"), ("carol", "tls")] {
            let spec = json!({ "cluster": "demo", "authentication": { "type": way } });
            space.apply("KafkaUser", name, json!({ "spec": spec })).await;
        }
        let id = json!({ "annotations": { names::TOPIC_ID: PARTITION.trim_end_matches("/0") } });
        space.apply("KafkaTopic", "sample", json!({ "metadata": id, "spec": { "cluster": "demo" } })).await;
        let state = "replicas=0 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.9f2c41d7-0 elr=";
        let states = json!({ "cluster": "demo", "partitions": { PARTITION: state } });
        space.apply("KafkaPartitions", "demo-0", json!({ "spec": states })).await;
        let labels = json!({ "labels": { names::CLUSTER: "demo", names::BROKER: "0" } });
        space.apply("Lease", "demo-0", json!({ "metadata": labels })).await;
        space.found("Secret", "demo-credentials").await;
        space
            .patch("Secret", "demo-credentials", json!({ "stringData": { "dave": r#"{"user": "dave"}"# } }))
            .await;
        space.wait_until_owned(&OWNED_OBJECTS).await;
        let identity = space.identity().await;
        space
            .wait("KafkaPartitions", "demo-0", |one| {
                annotation(one, names::OWN_UID) == &one["metadata"]["uid"]
            })
            .await;
        (space, identity)
    }

    pub(crate) async fn apply(&self, kind: &str, name: &str, mut object: Value) {
        (object["apiVersion"], object["kind"]) = (json!(backup::resource(kind).api_version), json!(kind));
        object["metadata"]["name"] = json!(name);
        let api = backup::api(&self.client, self.name, kind);
        api.patch(name, &PatchParams::apply("test").force(), &Patch::Apply(object)).await.unwrap();
    }

    pub(crate) async fn patch(&self, kind: &str, name: &str, change: Value) {
        let api = backup::api(&self.client, self.name, kind);
        api.patch(name, &PatchParams::default(), &Patch::Merge(change)).await.unwrap();
    }

    pub(crate) async fn delete(&self, kind: &str, name: &str, how: DeleteParams) {
        backup::api(&self.client, self.name, kind).delete(name, &how).await.unwrap();
        self.wait_until_gone(kind, name).await;
    }

    pub(crate) async fn get(&self, kind: &str, name: &str) -> Option<Value> {
        backup::api(&self.client, self.name, kind).get_opt(name).await.unwrap().map(|object| json!(object))
    }

    pub(crate) async fn found(&self, kind: &str, name: &str) -> Value {
        self.wait(kind, name, |_| true).await
    }

    pub(crate) async fn uid(&self, kind: &str, name: &str) -> Value {
        self.found(kind, name).await["metadata"]["uid"].take()
    }

    /// Waits until an object matches the predicate, and returns it.
    #[track_caller]
    pub(crate) fn wait(
        &self,
        kind: &str,
        name: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> impl Future<Output = Value> {
        let what = format!(
            "{kind} {}/{name} matches the predicate at {}",
            self.name,
            std::panic::Location::caller()
        );
        async move { until(&what, async || self.get(kind, name).await.filter(&predicate)).await }
    }

    pub(crate) async fn wait_until_gone(&self, kind: &str, name: &str) {
        let what = format!("{kind} {}/{name} is gone", self.name);
        until(&what, async || self.get(kind, name).await.is_none().then_some(())).await;
    }

    /// Waits until each object has exactly two owners: the current KafkaCluster and the Secret `demo-copies`,
    /// in which the operator backs up the cluster's resources. KafkaPartitions must be owned by the
    /// KafkaCluster alone.
    pub(crate) async fn wait_until_owned(&self, parts: &[(&str, &str)]) {
        let both = [self.uid("KafkaCluster", "demo").await, self.uid("Secret", "demo-copies").await];
        for (kind, name) in parts {
            let wanted = if *kind == "KafkaPartitions" { &both[..1] } else { &both };
            self.wait(kind, name, |object| owners(object) == wanted).await;
        }
    }

    /// Waits until a condition has `reason`, and returns its message.
    pub(crate) async fn wait_for_reason(&self, kind: &str, name: &str, reason: &str) -> String {
        let find = |object: &Value| {
            let found =
                object["status"]["conditions"].as_array()?.iter().find(|one| one["reason"] == reason)?;
            found["message"].as_str().map(str::to_owned)
        };
        find(&self.wait(kind, name, |object| find(object).is_some()).await).unwrap()
    }

    /// Waits until the brokers' config accepts the clients' credentials, and returns the cluster's identity.
    pub(crate) async fn identity(&self) -> Identity {
        let copies = self.uid("Secret", "demo-copies").await;
        for name in ["alice", "carol"] {
            let wanted = [self.uid("KafkaUser", name).await, copies.clone()];
            self.wait("Secret", name, |secret| owners(secret) == wanted).await;
            self.wait_for_reason("KafkaUser", name, "Ready").await;
        }
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), self.name);
        let read = async |name: &str, key: &str| text(&secrets.get_opt(name).await.unwrap()?, key);
        until(&format!("clients can authenticate in {}", self.name), async || {
            let authority =
                Authority::read(&read("demo-ca", "ca.crt").await?, &read("demo-ca", "ca.key").await?);
            let (authority, password) = (authority.unwrap(), read("alice", "password").await?);
            let entry: UserCredentials =
                serde_json::from_str(&read("demo-credentials", "alice").await?).unwrap();
            let served: ServedListeners =
                serde_json::from_str(&read("demo-listeners", LISTENERS_KEY).await?).unwrap();
            let tls = served.listeners.into_iter().find(|one| one.name == "words")?.tls?;
            let presented = validate_server_certificate(&tls.certificate, &tls.key, crate::now()).unwrap();
            let trusted = self.get("ConfigMap", "demo-ca").await?;
            let is_served = authority.has_signed(&presented)
                && presented.names.contains(&format!("demo-bootstrap.{}.svc", self.name))
                && trusted["data"]["ca.crt"] == authority.certificates()
                && is_password(Some(&entry), "alice", &password, &Decoys::new(b"test"));
            is_served.then_some(Identity {
                id: self.get("KafkaCluster", "demo").await?["status"]["clusterId"].as_str()?.to_owned(),
                authority: authority.certificates().to_owned(),
                password,
                certificate: read("carol", "user.crt").await?,
                dave: read("demo-credentials", "dave").await,
            })
        })
        .await
    }

    pub(crate) async fn secret_names(&self) -> Vec<String> {
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), self.name);
        secrets.list(&Default::default()).await.unwrap().iter().map(Secret::name_any).collect()
    }
}

/// Returns the UIDs of an object's owners.
pub(crate) fn owners(object: &Value) -> Vec<Value> {
    let all = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    all.map(|owner| owner["uid"].clone()).collect()
}

pub(crate) fn annotation<'a>(object: &'a Value, name: &str) -> &'a Value {
    &object["metadata"]["annotations"][name]
}
