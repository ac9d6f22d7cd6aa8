//! CEL rules that reject unknown config keys. The API server's own check covers only clients that request
//! strict field validation. For other clients, such as Helm 3, it would drop a mistyped key silently.
//!
//! CEL sees a config as an object, and has no direct way to list an object's undeclared fields:
//!
//! - `key in dyn(config)` is true only for declared keys.
//! - Indexing an optional yields the untyped map, which has the names of the undeclared keys. In CEL versions
//!   that keep the type, such a key fails the evaluation, so the request is still rejected.
//! - `{'keys': …}.keys` gives the cost estimator a finite size for an untyped map. The cost limit at run time
//!   still applies.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::ValidationRule;

/// A field of `spec` that holds configs.
#[derive(Clone, Copy)]
pub(super) enum ConfigField {
    /// One config.
    Single(&'static str),
    /// A map from broker or group ids to configs.
    ById(&'static str),
}

/// The fields with a fixed set of config keys, by kind.
pub(super) const FIELDS: [(&str, ConfigField); 4] = [
    ("KafkaTopic", ConfigField::Single("config")),
    ("KafkaCluster", ConfigField::Single("config")),
    ("KafkaCluster", ConfigField::ById("configByBroker")),
    ("KafkaCluster", ConfigField::ById("configByGroup")),
];

/// Returns the rule for `spec` that rejects unknown keys in `field`.
pub(super) fn rule(kind: &str, field: ConfigField) -> ValidationRule {
    let (name, unknown) = match field {
        ConfigField::Single(name) => (name, unknown_keys("self", &format!("'{name}'"))),
        ConfigField::ById(name) => {
            let keys = unknown_keys(&format!("self.{name}"), "id");
            (name, format!("{{'keys': self.{name}}}.keys.map(id, size({keys}) > 0, {{id: {keys}}})"))
        }
    };
    let help = format!("`kubectl explain {}.spec.{name}` lists the config keys", kind.to_lowercase());
    ValidationRule {
        rule: format!("!has(self.{name}) || size({unknown}) == 0"),
        message: Some(format!("unknown field; {help}")),
        message_expression: Some(format!("'unknown field %s; {help}'.format([{unknown}])")),
        field_path: Some(format!(".{name}")),
        ..ValidationRule::default()
    }
}

/// Returns an expression for the list of undeclared keys in `parent[index]`.
fn unknown_keys(parent: &str, index: &str) -> String {
    let untyped = format!("optional.of(dyn({parent}))[{index}].value()");
    format!("{{'keys': {untyped}}}.keys.filter(key, !(key in dyn({parent})[{index}]))")
}
