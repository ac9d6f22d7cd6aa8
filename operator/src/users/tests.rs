//! Table-driven tests of the next step that the operator chooses for a KafkaUser, and of the KafkaUser's
//! status.

use milena_crds::KafkaUser;
use serde_json::{Value, json};

use super::decide::{Step, decide};
use super::status::status;
use crate::secrets::SecretMetadata;

const NOW: i64 = 1_798_000_000;

fn user(spec: Value) -> KafkaUser {
    let mut whole = json!({
        "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaUser",
        "metadata": { "name": "alice", "namespace": "ns", "uid": "a", "generation": 3 }, "spec": { "cluster": "demo" },
    });
    whole["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    serde_json::from_value(whole).unwrap()
}

fn secret(owner: &str, certificate: Option<&str>) -> SecretMetadata {
    SecretMetadata {
        uid: "s".to_owned(),
        version: "7".to_owned(),
        owner: owner.to_owned(),
        component: "user".to_owned(),
        certificate: certificate.map(str::to_owned),
    }
}

#[test]
fn step_depends_on_spec_secret_and_entry() {
    let scram = json!({ "authentication": { "type": "scram-sha-512" } });
    let key = json!({ "secretKeyRef": { "name": "a", "key": "b" } });
    let brought = json!({ "authentication": { "type": "scram-sha-256", "password": { "valueFrom": key } } });
    let tls = json!({ "authentication": { "type": "tls" } });
    let later = format!("{} x", NOW + 1);
    let now = format!("{NOW} x");
    let remove = Step::RemoveSecret { uid: "s".to_owned() };
    let cases: [(&Value, Option<SecretMetadata>, Option<&str>, Step); 16] = [
        (&scram, None, None, Step::Password),
        (&scram, Some(secret("a", None)), None, Step::Password),
        (&scram, Some(secret("a", None)), Some("alice/6"), Step::Password),
        (&scram, Some(secret("a", None)), Some("alice/7"), Step::Settled),
        // The Secret's owner UID (`b`) is that of an earlier KafkaUser with the same name.
        (&scram, Some(secret("b", None)), Some("alice/7"), Step::Password),
        (&brought, Some(secret("a", None)), None, Step::Password),
        (&brought, Some(secret("a", None)), Some("alice/7"), Step::PollPassword),
        (&tls, None, None, Step::Certificate),
        (&tls, Some(secret("a", Some(&later))), None, Step::Settled),
        (&tls, Some(secret("a", Some(&now))), None, Step::Certificate),
        (&tls, Some(secret("a", Some("9999999999 y"))), None, Step::Certificate),
        (&tls, Some(secret("a", None)), None, Step::Certificate),
        (&json!({}), None, None, Step::Settled),
        (&json!({ "userName": "system:serviceaccount:shop:orders" }), None, None, Step::Settled),
        (&json!({}), Some(secret("a", None)), Some("alice/7"), remove.clone()),
        (&json!({ "authentication": { "type": "tls-external" } }), Some(secret("a", None)), None, remove),
    ];
    for (number, (spec, secret, entry, wanted)) in cases.into_iter().enumerate() {
        assert_eq!(
            decide(&user(spec.clone()), secret.as_ref(), entry, Some("x"), NOW),
            wanted,
            "case {number}"
        );
    }
}

#[test]
fn invalid_user_names_are_rejected() {
    for (name, kind, is_wrong) in [
        ("CN=alice", "tls", false),
        ("alice", "tls", false),
        ("CN=alice,O=shop", "tls", true),
        (&"x".repeat(65), "tls", true),
        ("", "tls", true),
        ("a,b=c", "scram-sha-512", false),
        (&"x".repeat(254), "scram-sha-512", true),
    ] {
        let user = user(json!({ "userName": name, "authentication": { "type": kind } }));
        let step = decide(&user, None, None, None, NOW);
        assert_eq!(matches!(step, Step::Invalid(_)), is_wrong, "{kind} {name}: {step:?}");
    }
}

#[test]
fn status_is_stable() {
    let mut alice = user(json!({ "authentication": { "type": "tls" } }));
    let first = status(&alice, Ok(()));
    assert_eq!((first.username.as_deref(), first.secret.as_deref()), (Some("CN=alice"), Some("alice")));
    assert_eq!((first.conditions[0].status.as_str(), first.observed_generation), ("True", Some(3)));
    alice.status = Some(first.clone());
    assert_eq!(status(&alice, Ok(())), first);
    let account = user(json!({ "userName": "system:serviceaccount:shop:orders" }));
    assert_eq!(status(&account, Ok(())).secret, None);
}

#[test]
fn unmatchable_acl_host_is_reported() {
    let reported = |host: &str| {
        let resource = json!({ "type": "topic", "name": "orders" });
        let acl = json!({ "type": "deny", "resource": resource, "operations": ["Read"], "host": host });
        status(&user(json!({ "authorization": { "acls": [acl] } })), Ok(())).conditions.remove(0)
    };
    for host in ["*", "10.0.0.1", "2001:db8::1", "10.0.0.0/8"] {
        assert!(!reported(host).message.contains("matches no client"), "{host}");
    }
    let name = reported("client.example");
    assert!(name.message.contains("\"client.example\" matches no client"), "{}", name.message);
    assert_eq!(name.status, "True", "the user can still authenticate");
}
