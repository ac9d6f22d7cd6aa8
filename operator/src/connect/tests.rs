//! Tests of the Kafka Connect workers' config, and of the actions that the operator chooses for a connector.

mod connectors;
mod workers;

use serde::de::DeserializeOwned;

/// Parses an object called `name` in the namespace `shop`. `rest` is the YAML after the metadata.
fn object<K: DeserializeOwned>(name: &str, rest: &str) -> K {
    serde_yaml::from_str(&format!("{{metadata: {{name: {name}, namespace: shop, uid: u}}, {rest}}}")).unwrap()
}
