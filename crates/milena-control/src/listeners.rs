//! The client listeners that brokers serve. In Kubernetes the operator publishes them as `listeners.json` in
//! a Secret; in standalone mode they are set in-process.

use std::{collections::BTreeSet, sync::Arc};

use milena_crds::listeners::ServedListeners;

/// The listeners that a broker is to serve.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WantedListeners {
    /// The listeners, or `None` for a single plaintext listener on the port from the command line.
    pub served: Option<Arc<ServedListeners>>,
    /// Why a newer listener config was rejected. The previous one stays in use.
    pub refused: Option<String>,
}

/// Parses and validates `listeners.json`, the listener configuration that the operator publishes.
///
/// # Errors
/// The document is invalid.
pub fn read(text: &[u8]) -> Result<ServedListeners, String> {
    let served: ServedListeners = serde_json::from_slice(text)
        .map_err(|error| format!("the operator's listener config cannot be read: {error}"))?;
    check(&served)?;
    Ok(served)
}

/// Checks that all listeners can be served.
///
/// # Errors
/// A port is used twice, or a TLS or authentication config is invalid.
pub fn check(served: &ServedListeners) -> Result<(), String> {
    let mut ports = BTreeSet::new();
    for listener in &served.listeners {
        if !ports.insert(listener.port) {
            return Err(format!("port {} is used by two listeners", listener.port));
        }
        if let Some(tls) = &listener.tls {
            let clients = tls.client_authorities.as_deref().map(str::as_bytes);
            milena_certificates::tls::config::server_config(
                tls.certificate.as_bytes(),
                tls.key.as_bytes(),
                clients,
            )
            .map_err(|error| format!("listener {}: {error}", listener.name))?;
        }
        if let Some(way) = &listener.authentication {
            milena_auth::listener::check(way, listener.tls.is_some())
                .map_err(|error| format!("listener {}: {error}", listener.name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn one_invalid_listener_rejects_the_whole_config() {
        let why = |value: serde_json::Value| read(value.to_string().as_bytes()).unwrap_err();
        let plain = |name: &str, port: u16| json!({"name": name, "port": port});
        let good = json!({"listeners": [plain("plain", 9092), plain("other", 9093)]});
        assert_eq!(read(good.to_string().as_bytes()).unwrap().listeners.len(), 2);
        assert!(why(json!({"listeners": [plain("a", 9092), plain("b", 9092)]})).contains("port 9092"));
        let tls = json!({"name": "tls", "port": 9093, "tls": {"certificate": "none", "key": "none"}});
        assert!(
            why(json!({"listeners": [plain("plain", 9092), tls]}))
                .contains("listener tls: no certificate found")
        );
        assert!(why(json!({"listeners": "all"})).contains("cannot be read"));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = read(&bytes);
        }
    }
}
