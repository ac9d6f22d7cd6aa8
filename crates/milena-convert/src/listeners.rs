//! Builds a KafkaCluster's listeners, independent of the input format.

use milena_crds::names::{HTTP_PORT, INTERNAL_PORT, KAFKA_PORT};
use serde_json::{Value, json};

use crate::{objects::compact, tree::Field};

const MAX_LISTENERS: usize = 16;
const MAX_NAME: usize = 11;
/// Ports reserved by the brokers.
const RESERVED_PORTS: [u16; 2] = [INTERNAL_PORT, HTTP_PORT];
/// Allowed listener ports. An external listener also uses the ports after its own, one per broker.
const PORTS: std::ops::RangeInclusive<u16> = 1024..=64_000;
/// Names reserved for the cluster's Services.
const RESERVED_NAMES: [&str; 3] = ["bootstrap", "broker", "zookeeper"];

/// A listener of the source cluster.
pub(crate) struct Listener<'a> {
    /// The input field that defines the listener.
    pub field: Field<'a>,
    pub name: String,
    pub port: u16,
    /// The `type` of the converted listener in `spec.listeners`, or `None` for the type `internal`.
    pub outside: Option<&'static str>,
    pub tls: bool,
    /// The Milena `authentication` value, or null for no authentication.
    pub authentication: Value,
    pub configuration: Value,
}

impl Listener<'_> {
    /// Returns the authentication type, if any.
    pub(crate) fn login(&self) -> Option<&str> {
        self.authentication.get("type")?.as_str()
    }
}

/// Builds `spec.listeners`. If no listener can be converted, returns a SCRAM listener, because omitting the
/// field would allow unauthenticated access.
pub(crate) fn convert(listeners: &[Listener<'_>], all: Field<'_>) -> Vec<Value> {
    let listeners: Vec<_> = listeners.iter().filter(|listener| !listener.field.is_left_out()).collect();
    if listeners.is_empty() {
        all.remark(
            "no listener can be converted; the KafkaCluster gets a listener with TLS and SCRAM on port 9093",
        );
        return vec![
            json!({ "name": "tls", "port": 9093, "tls": true, "authentication": { "type": "scram-sha-512" } }),
        ];
    }
    let (mut converted, mut names, mut ports) = (Vec::new(), Vec::new(), RESERVED_PORTS.to_vec());
    for (index, listener) in listeners.iter().enumerate() {
        let Listener { field, outside, tls, authentication, configuration, .. } = listener;
        if index >= MAX_LISTENERS {
            field.leave_out_part(
                &listener.name,
                &format!("a KafkaCluster supports at most {MAX_LISTENERS} listeners"),
            );
            continue;
        }
        let own: String = listener
            .name
            .to_ascii_lowercase()
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(MAX_NAME)
            .collect();
        let is_free = |name: &String| {
            !name.is_empty() && !names.contains(name) && !RESERVED_NAMES.contains(&name.as_str())
        };
        let name = [own].into_iter().chain((index..).map(|number| format!("listener{number}"))).find(is_free);
        let is_unused = |port: &u16| listeners.iter().all(|other| other.port != *port);
        let mut candidates = [listener.port].into_iter().chain((KAFKA_PORT..=*PORTS.end()).filter(is_unused));
        let port = candidates.find(|port| PORTS.contains(port) && !ports.contains(port));
        let Some((name, port)) = name.zip(port) else { continue };
        if port != listener.port {
            field.remark(format!(
                "{} uses port {port}, because port {} is not available",
                listener.name, listener.port
            ));
        }
        converted.push(compact(json!({
            "name": name, "port": port, "type": outside, "tls": tls.then_some(true),
            "authentication": authentication, "configuration": configuration,
        })));
        names.push(name);
        ports.push(port);
    }
    converted
}

/// Builds an OAuth `authentication` value, or returns the reason it is unsupported.
pub(crate) fn oauth(
    issuer: Option<&str>,
    keys: Option<&str>,
    claim: Option<&str>,
    tls: bool,
) -> Result<Value, &'static str> {
    if [issuer, keys].into_iter().flatten().any(|uri| uri.len() > 1024)
        || claim.is_some_and(|name| name.len() > 256)
    {
        return Err(
            "the issuer URI and the JWKS URI may have at most 1024 bytes, and the user name claim at most \
             256",
        );
    }
    let [issuer, claim] = [issuer, claim].map(|text| text.filter(|text| !text.is_empty()));
    let keys = keys.filter(|uri| uri.starts_with("https://"));
    let keys = keys.ok_or("Milena requires an https:// JWKS endpoint to verify tokens")?;
    Ok(compact(json!({
        "type": "oauth",
        "validIssuerUri": issuer,
        "jwksEndpointUri": keys,
        "userNameClaim": claim,
        "allowPlainText": (!tls).then_some(true),
    })))
}

/// The warning for the user when a converted OAuth listener previously accepted tokens for any audience.
pub(crate) const ANY_AUDIENCE: &str =
    "tokens with an aud claim are accepted only if it includes authentication.audience";
