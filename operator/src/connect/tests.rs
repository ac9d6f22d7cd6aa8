//! The pure parts: what workers are started with, and the steps of a connector.

mod connectors;
mod workers;

use serde::de::DeserializeOwned;

/// An object called `name` in the namespace `shop`, from the YAML of all that follows its metadata.
fn object<K: DeserializeOwned>(name: &str, rest: &str) -> K {
    serde_yaml::from_str(&format!("{{metadata: {{name: {name}, namespace: shop, uid: u}}, {rest}}}")).unwrap()
}
