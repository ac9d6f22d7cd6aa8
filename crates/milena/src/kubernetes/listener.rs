//! Chooses the listener of a KafkaCluster that matches the client's credentials.

use std::collections::BTreeSet;

use milena_admin::Properties;
use serde::Deserialize;

use crate::CommandError;

/// The fields of a `spec.listeners` entry that the CLI needs.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Listener {
    pub name: String,
    pub port: u16,
    #[serde(default)]
    tls: bool,
    authentication: Option<Authentication>,
}

#[derive(Clone, Debug, Deserialize)]
struct Authentication {
    #[serde(rename = "type")]
    kind: String,
    audience: Option<String>,
}

/// Client properties that provide an OAuth token. If any of them is set, the user wants to authenticate with
/// a token.
const TOKEN_PROPERTIES: [&str; 2] = ["sasl.oauthbearer.token", "sasl.oauthbearer.token.endpoint.url"];
/// Client properties that provide a username and password.
const PASSWORD_PROPERTIES: [&str; 2] = ["sasl.username", "sasl.jaas.config"];
/// Client properties that provide a TLS client certificate.
const CERTIFICATE_PROPERTIES: [&str; 3] =
    ["ssl.keystore.location", "ssl.keystore.certificate.chain", "ssl.certificate.location"];

impl Listener {
    /// Returns the default listener of a KafkaCluster that defines none.
    pub(crate) fn plain(port: u16) -> Listener {
        Listener { name: "internal".to_owned(), port, tls: false, authentication: None }
    }

    /// Returns the listener's `security.protocol`.
    fn protocol(&self) -> &'static str {
        match (self.tls, self.mechanism().is_some()) {
            (false, false) => "PLAINTEXT",
            (true, false) => "SSL",
            (false, true) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }

    /// Returns the listener's `sasl.mechanism`, if it uses SASL.
    fn mechanism(&self) -> Option<String> {
        match self.authentication.as_ref()?.kind.as_str() {
            "tls" => None,
            "serviceaccount" | "oauth" => Some("OAUTHBEARER".to_owned()),
            password => Some(password.to_ascii_uppercase()),
        }
    }

    /// Returns true if a client with these properties can use the listener.
    fn accepts(&self, properties: &Properties) -> bool {
        let says = |name, own: &str| properties.get(name).is_none_or(|said| said.eq_ignore_ascii_case(own));
        let has = |names: &[&str]| names.iter().any(|name| properties.get(name).is_some());
        let is_configured = match self.authentication.as_ref().map(|way| way.kind.as_str()) {
            None => true,
            Some("tls") => has(&CERTIFICATE_PROPERTIES),
            Some("serviceaccount" | "oauth") => has(&TOKEN_PROPERTIES),
            Some(_) => has(&PASSWORD_PROPERTIES) && !has(&TOKEN_PROPERTIES),
        };
        let mechanism = self.mechanism().is_none_or(|own| says("sasl.mechanism", &own));
        is_configured && mechanism && says("security.protocol", self.protocol())
    }

    /// Returns a hint with the flags that authenticate on this listener.
    fn hint(&self, namespace: &str) -> Option<String> {
        let way = self.authentication.as_ref()?;
        Some(match way.kind.as_str() {
            "serviceaccount" => {
                let audience = way.audience.as_deref().unwrap_or("milena");
                format!(
                    "as a ServiceAccount: -X sasl.oauthbearer.token=$(kubectl create token NAME -n {namespace} --audience {audience})"
                )
            }
            "oauth" => "with a token: -X sasl.oauthbearer.token=…".to_owned(),
            "tls" => "with a certificate: -X ssl.certificate.location=user.crt -X ssl.key.location=user.key"
                .to_owned(),
            _ => "with a password: -X sasl.username=… -X sasl.password=…".to_owned(),
        })
    }
}

/// Chooses a listener for `properties`, and sets their `security.protocol` and `sasl.mechanism` to match it.
pub(crate) fn choose<'a>(
    listeners: &'a [Listener],
    properties: &mut Properties,
    namespace: &str,
) -> Result<&'a Listener, CommandError> {
    // Prefer an authenticated listener, because a user who passes credentials wants to use them.
    let mut fitting = listeners.iter().filter(|listener| listener.accepts(properties));
    let anonymous = fitting.clone().find(|listener| listener.authentication.is_none());
    let Some(listener) = fitting.find(|listener| listener.authentication.is_some()).or(anonymous) else {
        let mut hints: Vec<String> =
            listeners.iter().filter_map(|listener| listener.hint(namespace)).collect();
        hints.dedup();
        let protocols: BTreeSet<&str> = listeners.iter().map(Listener::protocol).collect();
        let protocols = Vec::from_iter(protocols).join(", ");
        let error = format!("no listener matches the client properties (available protocols: {protocols})");
        return Err(match hints.is_empty() {
            true => CommandError::new(error),
            false => CommandError::new_with_advice(error, format!("Authenticate {}", hints.join("\nor "))),
        });
    };
    properties.set("security.protocol", listener.protocol());
    if let Some(mechanism) = listener.mechanism() {
        properties.set("sasl.mechanism", mechanism);
    }
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTENERS: &str = "
        - {name: words, port: 9093, tls: true, authentication: {type: scram-sha-512}}
        - {name: certs, port: 9094, tls: true, authentication: {type: tls}}
        - {name: apps, port: 9095, tls: true, authentication: {type: serviceaccount, audience: shop}}";

    /// Returns the chosen port and protocol, or the hint on failure.
    fn chosen(listeners: &str, settings: &[(&str, &str)]) -> Result<(u16, String), String> {
        let listeners: Vec<Listener> = serde_yaml::from_str(listeners).unwrap();
        let mut properties = Properties::default();
        for (name, value) in settings {
            properties.set(name, *value);
        }
        match choose(&listeners, &mut properties, "kafka") {
            Ok(listener) => {
                let mechanism = properties.get("sasl.mechanism").unwrap_or("-");
                let protocol = properties.get("security.protocol").unwrap_or_default();
                Ok((listener.port, format!("{protocol} {mechanism}")))
            }
            Err(CommandError::Failed { advice, .. }) => Err(advice.unwrap_or_default()),
            Err(_) => Err(String::new()),
        }
    }

    #[test]
    fn credentials_select_the_matching_listener() {
        for (settings, port, protocol) in [
            (&[("sasl.username", "alice"), ("sasl.password", "x")][..], 9093, "SASL_SSL SCRAM-SHA-512"),
            (&[("ssl.keystore.location", "alice.pem")], 9094, "SSL -"),
            (&[("sasl.oauthbearer.token", "x")], 9095, "SASL_SSL OAUTHBEARER"),
        ] {
            assert_eq!(chosen(LISTENERS, settings), Ok((port, protocol.to_owned())), "{settings:?}");
        }
        let open = format!("{LISTENERS}\n        - {{name: open, port: 9092}}");
        assert_eq!(chosen(&open, &[]), Ok((9092, "PLAINTEXT -".to_owned())));
        assert_eq!(chosen(&open, &[("sasl.oauthbearer.token", "x")]).unwrap().0, 9095);
    }

    #[test]
    fn missing_credentials_produce_hints() {
        let advice = chosen(LISTENERS, &[]).unwrap_err();
        assert!(advice.contains("-X sasl.username="), "{advice}");
        assert!(advice.contains("kubectl create token NAME -n kafka --audience shop"), "{advice}");
        assert!(chosen(LISTENERS, &[("security.protocol", "PLAINTEXT"), ("sasl.username", "a")]).is_err());
    }
}
