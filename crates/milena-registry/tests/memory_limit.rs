//! Tests the memory limit for stored schemas. This is a separate test binary, because the limit applies to
//! the whole process.
#![allow(clippy::unwrap_used)]

use milena_registry::{Registry, Reply, Request, answer};
use serde_json::json;

fn send(registry: &mut Registry, method: &str, target: &str, body: &str) -> Reply {
    let outcome = answer(registry, &Request::parse(method, target, body.as_bytes()).unwrap(), &|_, _| true);
    for record in outcome.records {
        registry.apply(record.key.as_bytes(), record.value.as_deref().map(str::as_bytes), 1).unwrap();
    }
    outcome.reply
}

#[test]
fn full_registry_rejects_only_new_versions() {
    milena_schemas::limit_memory(2 << 20);
    let body = json!({"schemaType": "JSON", "schema": json!({"title": "a".repeat(100_000)}).to_string()});
    let register = |registry: &mut Registry, subject: u8| {
        send(registry, "POST", &format!("/subjects/{subject}/versions"), &body.to_string())
    };
    let registry = &mut Registry::default();
    assert!((0..10).all(|subject| register(registry, subject).status == 200));
    let rejected = register(registry, 10);
    assert!(rejected.status == 413 && rejected.body.contains("at most 1 MiB"), "{rejected:?}");
    assert_eq!(register(registry, 0).status, 200);

    send(registry, "DELETE", "/subjects/0", "");
    assert_eq!(register(registry, 10).status, 413);
    send(registry, "DELETE", "/subjects/0?permanent=true", "");
    assert_eq!(register(registry, 10).status, 200);

    // A schema that is already in `_schemas` is loaded even if it exceeds the memory limit.
    let value = json!({"id": 9, "schemaType": "JSON", "schema": body.get("schema")}).to_string();
    registry
        .apply(br#"{"keytype":"SCHEMA","subject":"old","version":1}"#, Some(value.as_bytes()), 1)
        .unwrap();
    assert_eq!(send(registry, "GET", "/schemas/ids/9", "").status, 200);
}
