//! Runs the Argo CD health checks in Lua 5.1, the version that Argo CD implements.

use std::process::Command;

use milena_crds::{GROUP, rules};
use milena_test_support::skip::report_skipped;
use serde_json::{Value, json};

const CHECKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/argocd/health-checks.yaml");
const LUA: &str = "lua5.1";

#[test]
fn health_checks_follow_the_ready_condition() {
    if Command::new(LUA).arg("-v").output().is_err() {
        return report_skipped(&format!("{LUA} is not installed"));
    }
    let condition = |type_: &str, status: &str, reason: &str| json!({ "type": type_, "status": status, "reason": reason, "message": "why" });
    let ready = |status: &str, reason: &str| condition("Ready", status, reason);
    let at = |generation: i64, all: &[Value]| json!({ "observedGeneration": generation, "conditions": all });
    let cases = [
        (Value::Null, "Progressing Waiting for the operator"),
        (json!({ "observedGeneration": rules::NOT_OBSERVED }), "Progressing Waiting for the operator"),
        (at(1, &[ready("True", "Ready")]), "Progressing Waiting for the operator"),
        (at(1, &[ready("False", "InvalidConfig")]), "Progressing Waiting for the operator"),
        (at(2, &[condition("Balanced", "False", "Uneven"), ready("True", "Ready")]), "Healthy Ready: why"),
        (
            at(2, &[ready("True", "Ready"), condition("SpecApplied", "False", "NameStays")]),
            "Healthy NameStays: why",
        ),
        (at(2, &[ready("False", "RollingUpdate")]), "Progressing RollingUpdate: why"),
        (at(2, &[ready("False", "InvalidConfig")]), "Degraded InvalidConfig: why"),
        (at(1, &[ready("True", "Ready"), condition("Paused", "True", "Paused")]), "Suspended Paused: why"),
        (at(2, &[ready("False", "Paused")]), "Suspended Paused: why"),
        (at(2, &[ready("False", "Hibernating")]), "Progressing Hibernating: why"),
        (at(2, &[ready("False", "Hibernated")]), "Suspended Hibernated: why"),
        (at(1, &[ready("False", "Hibernated")]), "Progressing Waiting for the operator"),
        // A connector whose spec asks for the state `paused`.
        (at(2, &[ready("True", "Paused")]), "Healthy Paused: why"),
    ];
    let checks: Value = serde_yaml::from_str(&std::fs::read_to_string(CHECKS).unwrap()).unwrap();
    let kinds = rules::definitions().into_iter().map(|definition| definition.spec.names.kind);
    for kind in kinds.filter(|kind| kind != "KafkaPartitions") {
        let script = checks["data"][format!("resource.customizations.health.{GROUP}_{kind}")].as_str();
        let script = script.unwrap_or_else(|| panic!("{kind} has no health check"));
        for (status, expected) in &cases {
            let object = json!({ "kind": kind, "metadata": { "generation": 2 }, "status": status });
            assert_eq!(health(script, &object), *expected, "{object}");
        }
    }
}

/// Returns the health and its message. As in Argo CD, the script cannot use the string library.
fn health(script: &str, object: &Value) -> String {
    let program = format!(
        "local check = assert(loadstring([==[{script}]==]))
         getmetatable('').__index = nil
         local health = setfenv(check, {{obj = {}, ipairs = ipairs, pairs = pairs}})()
         io.write(health.status, ' ', health.message)",
        to_lua(object)
    );
    let output = Command::new(LUA).args(["-e", &program]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn to_lua(value: &Value) -> String {
    let entries: Vec<String> = match value {
        Value::Null => return "nil".to_owned(),
        Value::Array(items) => items.iter().map(to_lua).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| format!("{name} = {}", to_lua(field))).collect()
        }
        scalar => return scalar.to_string(),
    };
    format!("{{{}}}", entries.join(", "))
}
