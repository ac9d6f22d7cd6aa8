//! Listeners as a KafkaCluster takes them, wherever they come from.

use milena_crds::names::{HTTP_PORT, INTERNAL_PORT, KAFKA_PORT};
use serde_json::{Value, json};

use crate::{objects::compact, tree::Field};

const MAX_LISTENERS: usize = 16;
const MAX_NAME: usize = 11;
/// Ports that brokers have for themselves.
const TAKEN_PORTS: [u16; 2] = [INTERNAL_PORT, HTTP_PORT];
/// Listeners from outside have a port for each broker behind their own.
const PORTS: std::ops::RangeInclusive<u16> = 1024..=64_000;
/// Names that Services of a cluster have.
const TAKEN_NAMES: [&str; 3] = ["bootstrap", "broker", "zookeeper"];

/// A listener as the old cluster has it.
pub struct Listener<'a> {
    /// Where it is said.
    pub field: Field<'a>,
    pub name: String,
    pub port: u16,
    /// Our `type`, unless that is `internal`.
    pub outside: Option<&'static str>,
    pub tls: bool,
    /// Ours; null for none.
    pub authentication: Value,
    pub configuration: Value,
}

impl Listener<'_> {
    /// How clients log in there.
    pub fn login(&self) -> Option<&str> {
        self.authentication.get("type")?.as_str()
    }
}

/// `spec.listeners`. Where none can be carried over it is one that lets nobody in: left out, it would let everybody.
pub fn convert(listeners: &[Listener<'_>], all: Field<'_>) -> Vec<Value> {
    if listeners.is_empty() {
        all.remark(
            "no listener is carried over: the KafkaCluster has one at port 9093 with TLS and passwords",
        );
        return vec![
            json!({ "name": "tls", "port": 9093, "tls": true, "authentication": { "type": "scram-sha-512" } }),
        ];
    }
    let (mut converted, mut names, mut ports) = (Vec::new(), Vec::new(), TAKEN_PORTS.to_vec());
    for (index, listener) in listeners.iter().enumerate() {
        let Listener { field, outside, tls, authentication, configuration, .. } = listener;
        if index >= MAX_LISTENERS {
            field
                .leave_part(&listener.name, &format!("a KafkaCluster has {MAX_LISTENERS} listeners at most"));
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
            !name.is_empty() && !names.contains(name) && !TAKEN_NAMES.contains(&name.as_str())
        };
        let name = [own].into_iter().chain((index..).map(|number| format!("listener{number}"))).find(is_free);
        let is_unused = |port: &u16| listeners.iter().all(|other| other.port != *port);
        let mut candidates = [listener.port].into_iter().chain((KAFKA_PORT..=*PORTS.end()).filter(is_unused));
        let port = candidates.find(|port| PORTS.contains(port) && !ports.contains(port));
        let Some((name, port)) = name.zip(port) else { continue };
        if port != listener.port {
            field.remark(format!(
                "{} has port {port} here, for it cannot have {}",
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

/// The authentication by tokens of an issuer; or why it cannot be.
pub fn oauth(
    issuer: Option<&str>,
    keys: Option<&str>,
    claim: Option<&str>,
    tls: bool,
) -> Result<Value, &'static str> {
    if [issuer, keys].into_iter().flatten().any(|uri| uri.len() > 1024)
        || claim.is_some_and(|name| name.len() > 256)
    {
        return Err("an address of its issuer, or the name of a claim, is too long");
    }
    let [issuer, claim] = [issuer, claim].map(|text| text.filter(|text| !text.is_empty()));
    let keys = keys.filter(|uri| uri.starts_with("https://"));
    let keys =
        keys.ok_or("Milena checks tokens by their issuer's keys, and no https:// address of those is given")?;
    Ok(compact(json!({
        "type": "oauth",
        "validIssuerUri": issuer,
        "jwksEndpointUri": keys,
        "userNameClaim": claim,
        "allowPlainText": (!tls).then_some(true),
    })))
}

/// What people have to know where tokens were taken for any audience.
pub const ANY_AUDIENCE: &str =
    "tokens that name an audience are taken only if authentication.audience names it, too";
