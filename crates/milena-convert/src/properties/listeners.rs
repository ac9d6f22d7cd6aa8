//! Converts the listeners in a `server.properties` file.

use std::collections::BTreeMap;

use milena_admin::{host_and_port, jaas_options};
use milena_crds::names::KAFKA_PORT;
use serde_json::{Value, json};

use super::list;
use crate::{
    listeners::{ANY_AUDIENCE, Listener, oauth},
    objects::{compact, set},
    tree::Field,
};

/// SASL mechanisms and their Milena authentication types, in order of preference. A Milena listener has a
/// single mechanism.
const MECHANISMS: &[(&str, &str)] = &[
    ("SCRAM-SHA-512", "scram-sha-512"),
    ("SCRAM-SHA-256", "scram-sha-256"),
    ("PLAIN", "plain"),
    ("OAUTHBEARER", "oauth"),
];

/// Values of `ssl.client.auth` that do not require a client certificate.
const NO_CERTIFICATE_NEEDED: &[&str] = &["", "none", "requested"];

/// A listener of the source brokers.
pub(crate) struct BrokerListener<'a> {
    pub listener: Listener<'a>,
    /// The advertised address.
    pub address: String,
    /// The SASL mechanism, if any.
    pub mechanism: Option<&'static str>,
    /// The options of the JAAS login module.
    pub jaas: BTreeMap<String, String>,
}

/// Returns the client listeners that can be converted.
pub(crate) fn read(file: Field<'_>) -> Vec<BrokerListener<'_>> {
    let field = file.get("listeners");
    let port = file.get("port").number(1..=65_535).unwrap_or(KAFKA_PORT.into());
    let usual = format!("PLAINTEXT://{}:{port}", file.get("host.name").text().unwrap_or_default());
    let given = if field.is_given() { list(field) } else { vec![usual.as_str()] };
    let advertised: Vec<_> = list(file.get("advertised.listeners")).into_iter().filter_map(split).collect();
    let protocols = list(file.get("listener.security.protocol.map"));
    let of_controllers = list(file.get("controller.listener.names"));
    let (field, mut all) = (field.or(file), Vec::new());
    for text in given {
        let Some((name, host, port)) = split(text) else {
            field.leave_out_part(text, "expected a listener such as PLAINTEXT://host:9092");
            continue;
        };
        if of_controllers.iter().chain(&["CONTROLLER"]).any(|other| other.eq_ignore_ascii_case(name)) {
            continue;
        }
        let mapped = protocols
            .iter()
            .filter_map(|pair| pair.split_once(':'))
            .find(|(known, _)| known.trim().eq_ignore_ascii_case(name));
        let protocol = mapped.map_or(name, |(_, protocol)| protocol.trim()).to_ascii_uppercase();
        let endpoint = advertised.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name));
        let (host, advertised_port) = endpoint.map_or((host, port), |(_, host, port)| (*host, *port));
        let host = if ["", "0.0.0.0", "::"].contains(&host) { "localhost" } else { host };
        match serve(file, field, (name, port), &protocol, host_and_port(host, advertised_port)) {
            Ok(served) => all.push(served),
            Err(why) => field.leave_out_part(name, why),
        }
    }
    let between_brokers = file.get("inter.broker.listener.name").peek().unwrap_or("PLAINTEXT");
    let is_open = |served: &BrokerListener<'_>| served.listener.login().is_none();
    if !all.iter().all(is_open)
        && all.iter().any(|one| is_open(one) && one.listener.name.eq_ignore_ascii_case(between_brokers))
    {
        field.remark(format!(
            "{between_brokers} has no authentication: remove it if it only carries inter-broker traffic, which needs no listener in Milena"
        ));
    }
    all
}

/// Splits `PLAINTEXT://host:9092` into name, host and port.
fn split(listener: &str) -> Option<(&str, &str, u16)> {
    let (name, address) = listener.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    Some((name, host.trim_matches(['[', ']']), port.parse().ok()?)).filter(|_| host.len() <= 253)
}

fn serve<'a>(
    file: Field<'a>,
    field: Field<'a>,
    (name, port): (&str, u16),
    protocol: &str,
    address: String,
) -> Result<BrokerListener<'a>, &'static str> {
    let prefix = format!("listener.name.{}.", name.to_ascii_lowercase());
    let setting = |name: &str| file.get(&format!("{prefix}{name}")).or(file.get(name));
    let (tls, has_sasl) = match protocol {
        "PLAINTEXT" => (false, false),
        "SSL" => (true, false),
        "SASL_PLAINTEXT" => (false, true),
        "SASL_SSL" => (true, true),
        _ => return Err("listener.security.protocol.map has no valid protocol for this listener"),
    };
    let (mut mechanism, mut jaas, mut authentication) = (None, BTreeMap::new(), Value::Null);
    if has_sasl {
        let enabled = setting("sasl.enabled.mechanisms");
        let names = list(enabled);
        let known =
            MECHANISMS.iter().find(|(known, _)| names.iter().any(|name| name.eq_ignore_ascii_case(known)));
        let (chosen, kind) =
            known.ok_or("sasl.enabled.mechanisms does not include SCRAM, PLAIN or OAUTHBEARER")?;
        if names.len() > 1 {
            enabled.remark(format!(
                "a Milena listener has one SASL mechanism: {name} uses {chosen}; add listeners for the others"
            ));
        }
        let of_mechanism = |name: &str| {
            file.get(&format!("{prefix}{}.{name}", chosen.to_ascii_lowercase())).or(setting(name))
        };
        authentication = match *kind {
            "oauth" => tokens(&|name| of_mechanism(&format!("sasl.oauthbearer.{name}")), tls)?,
            _ => {
                compact(json!({ "type": kind, "allowPlainText": (*kind == "plain" && !tls).then_some(true) }))
            }
        };
        let module = of_mechanism("sasl.jaas.config");
        let options = module
            .text()
            .map(jaas_options)
            .and_then(|read| read.map_err(|error| module.leave_out(error.to_string())).ok());
        (mechanism, jaas) = (Some(*chosen), options.unwrap_or_default());
        if *kind != "oauth" && !jaas.keys().any(|option| option.starts_with("user_")) {
            enabled.remark(
                "SASL is enabled, but this file has no user passwords: create a KafkaUser for each user, \
                 with the user's current password",
            );
        }
    } else if tls
        && setting("ssl.client.auth")
            .peek()
            .is_some_and(|value| !NO_CERTIFICATE_NEEDED.contains(&value.to_lowercase().as_str()))
    {
        let requested = setting("ssl.client.auth");
        requested.take();
        requested.remark("store the client CA certificates in a Secret and add it to the listener's tlsTrustedCertificates");
        let rules = setting("ssl.principal.mapping.rules").text_up_to(8192);
        authentication = compact(json!({ "type": "tls", "principalMappingRules": rules }));
    }
    if tls {
        field.remark("clients must trust a new CA, unless you set the listener's brokerCertChainAndKey to your own certificate");
    }
    let name = name.to_owned();
    let listener =
        Listener { field, name, port, outside: None, tls, authentication, configuration: Value::Null };
    Ok(BrokerListener { listener, address, mechanism, jaas })
}

fn tokens<'a>(setting: &dyn Fn(&str) -> Field<'a>, tls: bool) -> Result<Value, &'static str> {
    let keys = setting("jwks.endpoint.url");
    let mut way =
        oauth(setting("expected.issuer").text(), keys.text(), setting("sub.claim.name").text(), tls)?;
    let expected = setting("expected.audience");
    match list(expected).as_slice() {
        [] => keys.remark(ANY_AUDIENCE),
        [first, others @ ..] => {
            set(Some(&mut way), "audience", json!(first));
            if !others.is_empty() {
                expected.remark(format!("a Milena listener has one audience; using {first}"));
            }
        }
    }
    Ok(way)
}
