//! Validates `spec.listeners` in standalone mode as the API server would. The listeners' authentication
//! config is checked separately, by `milena_control::listeners::check`.

use milena_crds::listeners::Listener;

/// Maximum length of a listener name.
const LONGEST_NAME: usize = 11;

/// Checks the listeners of a KafkaCluster.
///
/// # Errors
/// A listener is invalid. The message says what is allowed.
pub(crate) fn check(listeners: &[Listener]) -> Result<(), String> {
    for (number, listener) in listeners.iter().enumerate() {
        let Listener { name, port, .. } = listener;
        let legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        if !(1..=LONGEST_NAME).contains(&name.len()) || !name.bytes().all(legal) {
            return Err(format!(
                "'{name}' is not a valid listener name; allowed: up to {LONGEST_NAME} lower-case letters and digits"
            ));
        }
        if *port < 1024 {
            return Err(format!("port {port} of {name} is out of range; allowed: 1024 to 65535"));
        }
        for other in listeners.iter().take(number) {
            if other.name == *name {
                return Err(format!("there are two listeners named {name}"));
            }
            if other.port == *port {
                return Err(format!(
                    "port {port} is used by both {} and {name}; each listener needs its own port",
                    other.name
                ));
            }
        }
        let has_certificate = listener
            .configuration
            .as_ref()
            .is_some_and(|options| options.broker_cert_chain_and_key.is_some());
        if has_certificate && !listener.tls {
            return Err(format!("{name} has a brokerCertChainAndKey, which needs tls: true"));
        }
    }
    Ok(())
}
