//! Tests the Secrets of KafkaUsers and the credentials that brokers verify passwords against.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_auth::scram::{Decoys, is_password};
use milena_certificates::Authority;
use milena_crds::KafkaUser;
use milena_crds::credentials::{UserCredentials, entry_key};
use milena_test_support::control_plane::ControlPlane;
use serde_json::{Value, json};

use super::operator::{apply, text, until};

struct Fixture {
    users: Api<KafkaUser>,
    secrets: Api<Secret>,
}

impl Fixture {
    /// Waits until the `Ready` condition has `reason` for the current generation. Returns the user and the
    /// message.
    async fn wait_for_reason(&self, name: &str, reason: &str) -> (KafkaUser, String) {
        until(&format!("{name} has the reason {reason}"), async || {
            let user = self.users.get(name).await.unwrap();
            let condition = user.status.as_ref()?.conditions.first()?.clone();
            let is_seen = condition.observed_generation == user.metadata.generation;
            (condition.reason == reason && is_seen).then_some((user, condition.message))
        })
        .await
    }

    async fn entry(&self, user: &str) -> Option<UserCredentials> {
        let all = self.secrets.get("demo-credentials").await.unwrap();
        Some(serde_json::from_str(&text(&all, &entry_key(user).unwrap())?).unwrap())
    }

    /// Waits until the credentials Secret accepts this password for the user.
    async fn wait_for_password(&self, user: &str, password: &str) {
        let decoys = Decoys::new(b"test");
        until(&format!("{user} can authenticate"), async || {
            let entry = self.entry(user).await;
            is_password(entry.as_ref(), user, password, &decoys).then_some(())
        })
        .await;
    }

    async fn put(&self, name: &str, data: Value) {
        let secret =
            json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data });
        self.secrets.patch(name, &PatchParams::apply("test").force(), &Patch::Apply(secret)).await.unwrap();
    }
}

pub(crate) async fn passwords_and_certificates(plane: &ControlPlane) {
    let client = &plane.client;
    let fixture = Fixture {
        users: Api::default_namespaced(client.clone()),
        secrets: Api::default_namespaced(client.clone()),
    };
    let scram = json!({ "type": "scram-sha-512" });
    apply(client, "KafkaUser", "alice", json!({ "cluster": "demo", "authentication": scram })).await;
    let (alice, _) = fixture.wait_for_reason("alice", "Ready").await;
    assert_eq!(alice.status.unwrap().secret.as_deref(), Some("alice"));
    let secret = fixture.secrets.get("alice").await.unwrap();
    let password = text(&secret, "password").unwrap();
    assert!(
        text(&secret, "sasl.jaas.config")
            .unwrap()
            .contains(&format!("username=\"alice\" password=\"{password}\""))
    );
    assert_eq!(secret.owner_references()[0].uid, alice.metadata.uid.unwrap());
    fixture.wait_for_password("alice", &password).await;
    // Editing the Secret changes the password.
    let changed = json!({ "stringData": { "password": "another" } });
    fixture.secrets.patch("alice", &PatchParams::default(), &Patch::Merge(changed)).await.unwrap();
    fixture.wait_for_password("alice", "another").await;

    // A user-provided password is reported as missing, and applied once its Secret exists.
    let key = json!({ "secretKeyRef": { "name": "given", "key": "word" } });
    let given = json!({ "type": "scram-sha-256", "password": { "valueFrom": key } });
    apply(
        client,
        "KafkaUser",
        "bob",
        json!({ "cluster": "demo", "userName": "Bob B.", "authentication": given }),
    )
    .await;
    let (_, message) = fixture.wait_for_reason("bob", "PasswordNotFound").await;
    assert!(message.contains("no Secret given: create it"), "{message}");
    fixture.put("given", json!({ "word": "\u{feff}open sesame\n" })).await;
    fixture.wait_for_password("Bob B.", "open sesame").await;
    // A changed spec does not wait for the next poll of that Secret.
    fixture.put("rotated", json!({ "word": "new" })).await;
    let password = json!({ "valueFrom": { "secretKeyRef": { "name": "rotated" } } });
    let rotated = json!({ "spec": { "authentication": { "password": password } } });
    fixture.users.patch("bob", &PatchParams::default(), &Patch::Merge(rotated)).await.unwrap();
    fixture.wait_for_password("Bob B.", "new").await;

    // A password that is already in effect keeps its byte order mark, and UTF-16 is refused.
    let generated = json!({ "cluster": "demo", "authentication": { "type": "scram-sha-512" } });
    apply(client, "KafkaUser", "windows", generated).await;
    fixture.wait_for_reason("windows", "Ready").await;
    let secret = fixture.secrets.get("windows").await.unwrap();
    let jaas = text(&secret, "sasl.jaas.config")
        .unwrap()
        .replace(&text(&secret, "password").unwrap(), "\u{feff}old");
    fixture.put("windows", json!({ "password": "\u{feff}old", "sasl.jaas.config": jaas })).await;
    fixture.wait_for_password("windows", "\u{feff}old").await;
    fixture.put("windows", json!({ "password": "a\0b\0" })).await;
    assert!(fixture.wait_for_reason("windows", "PasswordNotFound").await.1.contains("save it as UTF-8"));
    fixture.put("windows", json!({ "password": "\u{feff}new" })).await;
    fixture.wait_for_password("windows", "new").await;

    // A user's certificate is signed by the CA whose certificate is in the same Secret.
    apply(client, "KafkaUser", "carol", json!({ "cluster": "demo", "authentication": { "type": "tls" } }))
        .await;
    let (carol, _) = fixture.wait_for_reason("carol", "Ready").await;
    assert_eq!(carol.status.unwrap().username.as_deref(), Some("CN=carol"));
    let secret = fixture.secrets.get("carol").await.unwrap();
    let kept = fixture.secrets.get("demo-ca").await.unwrap();
    let authority =
        Authority::read(&text(&secret, "ca.crt").unwrap(), &text(&kept, "ca.key").unwrap()).unwrap();
    let certificate = milena_certificates::parse_ca_bundle(&text(&secret, "user.crt").unwrap()).unwrap();
    assert!(authority.has_signed(&certificate[0]) && certificate[0].subject == "CN=carol");

    // A ServiceAccount user, as kafka-acls.sh creates it, gets no Secret. A Secret that the operator did not
    // create is not overwritten.
    let account = json!({ "cluster": "demo", "userName": "system:serviceaccount:shop:orders" });
    apply(client, "KafkaUser", "orders", account).await;
    fixture.wait_for_reason("orders", "Ready").await;
    assert!(fixture.secrets.get_opt("orders").await.unwrap().is_none());
    fixture.put("taken", json!({ "a": "b" })).await;
    apply(client, "KafkaUser", "taken", json!({ "cluster": "demo", "authentication": scram })).await;
    fixture.wait_for_reason("taken", "SecretNotMade").await;
    assert_eq!(text(&fixture.secrets.get("taken").await.unwrap(), "a").as_deref(), Some("b"));
    apply(client, "KafkaUser", "lost", json!({ "cluster": "nowhere", "authentication": scram })).await;
    fixture.wait_for_reason("lost", "ClusterNotFound").await;

    // Deleting a KafkaUser removes its entry from the credentials Secret. An entry that never had a
    // KafkaUser, here "dave", must stay. Brokers add such entries for users that are created with Kafka's
    // tools.
    let tools = json!({ "stringData": { "dave": r#"{"user": "dave"}"# } });
    fixture.secrets.patch("demo-credentials", &PatchParams::default(), &Patch::Merge(tools)).await.unwrap();
    fixture.users.delete("alice", &DeleteParams::default()).await.unwrap();
    until("alice can no longer authenticate", async || fixture.entry("alice").await.is_none().then_some(()))
        .await;
    assert!(fixture.entry("dave").await.is_some() && fixture.entry("Bob B.").await.is_some());
}
