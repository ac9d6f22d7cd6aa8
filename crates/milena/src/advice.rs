//! Hints that are printed below an error and tell the user what to do next.

use milena_admin::{Error, KafkaError};

use crate::output::escape::shell_word;

/// Returns a hint for `error`, if there is a useful one.
pub fn for_error(error: &Error) -> Option<String> {
    let text = match error {
        Error::Unreachable { address, reason } | Error::Lost { address, reason }
            if address.starts_with("the schema registry") =>
        {
            match reason.contains("UnknownIssuer") {
                true => {
                    "Pass the registry's CA certificate in PEM format: -X schema.registry.ssl.truststore.location=FILE."
                }
                false => {
                    "Pass a registry URL that is reachable from here: -X schema.registry.url=http://HOST:PORT (or https://…)."
                }
            }
        }
        Error::Registry { status: 401, .. } => {
            "Pass the registry's credentials with -X basic.auth.user.info=NAME:PASSWORD or -X bearer.auth.token=…. To reuse your broker credentials, pass -X basic.auth.credentials.source=SASL_INHERIT."
        }
        Error::Missing(what) if what == "schema registry" => {
            "Pass -X schema.registry.url=http://HOST:8081. To enable the built-in registry, set `schemaRegistry: {}` in the KafkaCluster. A standalone broker serves it if port 8081 (or the port in --schemas-listen) is free."
        }
        Error::Unreachable { address, reason } => unreachable(address, reason),
        Error::Lost { reason, .. } if reason.contains("peer closed the connection") => {
            "The broker has stopped or restarted, or it requires authentication. In that case, set -X security.protocol to SASL_SSL or SASL_PLAINTEXT."
        }
        Error::Login { reason, .. } if reason.contains("UNSUPPORTED_SASL_MECHANISM") => {
            "Select a mechanism that the broker supports with -X sasl.mechanism=…."
        }
        Error::Login { reason, .. } if reason.contains("invalid_token") => {
            "The token has expired, or has the wrong audience or issuer."
        }
        Error::Login { reason, .. } if reason.contains("SASL_AUTHENTICATION_FAILED") => {
            "The username or password is wrong, or the user has no password for this sasl.mechanism."
        }
        Error::Login { .. } => {
            "Pass credentials with -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=… -X sasl.password=…, or --command-config FILE."
        }
        Error::Missing(what) => {
            let (kind, name) = what.split_once(' ')?;
            return match (kind, name.rsplit_once(" in topic ")) {
                ("partition", Some((_, topic))) => Some(format!(
                    "Run `milena topics describe {}` to list its partitions.",
                    shell_word(topic)
                )),
                ("topic" | "group" | "user", _) => {
                    Some(format!("Run `milena {kind}s` to list the {kind}s that you can access."))
                }
                ("subject", _) => {
                    Some("Run `milena schemas` to list the subjects that you can access.".to_owned())
                }
                ("version", _) => Some(format!(
                    "Run `milena schemas describe {}` to list its versions.",
                    shell_word(name.split_once(" of subject ")?.1)
                )),
                ("broker", _) => Some("Run `milena brokers` to list the brokers.".to_owned()),
                _ => None,
            };
        }
        Error::Refused { what, error } => return for_kafka_error(what, error),
        _ => return None,
    };
    Some(text.to_owned())
}

const CLOSED_PORT_ADVICE: &str = "Check that the broker is running. If it is, the port may require TLS or authentication: set -X security.protocol to SASL_SSL, SASL_PLAINTEXT or SSL.";

fn unreachable(address: &str, reason: &str) -> &'static str {
    /// Fragments of operating system and TLS errors, each with its hint.
    const ADVICE_BY_REASON: &[(&str, &str)] = &[
        ("no pod", "Check the state of the cluster with `kubectl get kafkaclusters,pods`."),
        (
            "UnknownIssuer",
            "Pass the brokers' CA certificate, or the broker's own certificate, in PEM format: -X ssl.truststore.location=FILE.",
        ),
        (
            "not valid for name",
            "Use a hostname that the certificate lists, or disable hostname verification with -X ssl.endpoint.identification.algorithm= (empty).",
        ),
        (
            "CertificateRequired",
            "The broker requires a client certificate: -X ssl.certificate.location=FILE -X ssl.key.location=FILE.",
        ),
        ("InvalidContentType", PLAIN_PORT_ADVICE),
        ("TLS: tls handshake eof", PLAIN_PORT_ADVICE),
        ("peer closed the connection", CLOSED_PORT_ADVICE),
    ];
    const PLAIN_PORT_ADVICE: &str =
        "The port appears to use plaintext. Remove security.protocol, or connect to the TLS port.";
    match ADVICE_BY_REASON.iter().find(|(part, _)| reason.contains(part)) {
        Some((_, text)) => text,
        None if is_forwarded_port(address) => {
            "Nothing is listening on that port. Each broker needs its own port-forward: broker N is expected on localhost, port 9092 + N."
        }
        None => "Check that this is a broker address and that it is reachable from here.",
    }
}

/// Returns true if `address` looks like the port-forward of a broker other than broker 0. For clients that
/// connect through a port-forward, broker N is advertised on localhost, port 9092 + N.
fn is_forwarded_port(address: &str) -> bool {
    let port = address.strip_prefix("localhost:").and_then(|port| port.parse::<u16>().ok());
    port.is_some_and(|port| (9093..10_092).contains(&port))
}

/// Returns a hint for a Kafka error. `what` names the resource, such as `topic orders` or `partition 3 of
/// topic orders`.
fn for_kafka_error(what: &str, error: &KafkaError) -> Option<String> {
    let whole = what
        .strip_prefix("partition ")
        .and_then(|rest| rest.split_once(" of "))
        .map_or(what, |(_, topic)| topic);
    let (kind, name) = whole.split_once(' ').unwrap_or((whole, ""));
    // Write the resource in the form that `milena configs` and `milena acls` take, such as `topic/orders`.
    // For the cluster-wide broker defaults, suggest `broker/ID` instead, because Kafka lists all config keys
    // only for a single broker.
    let place = if kind == "all" { "broker/ID".to_owned() } else { shell_word(&format!("{kind}/{name}")) };
    let name = shell_word(name);
    let text = match error.name().as_str() {
        "UNKNOWN_TOPIC_OR_PARTITION" => "Run `milena topics` to list the topics that you can access.".to_owned(),
        "LEADER_NOT_AVAILABLE" => {
            "Run `milena health` to see which partitions have no leader, and why.".to_owned()
        }
        "NOT_ENOUGH_REPLICAS" | "NOT_ENOUGH_REPLICAS_AFTER_APPEND" => {
            "Run `milena health` to see which replicas are out of sync, and why.".to_owned()
        }
        "MESSAGE_TOO_LARGE" => {
            format!(
                "To accept larger records, raise max.message.bytes: `milena topics alter {name} --set max.message.bytes=…`."
            )
        }
        "TOPIC_AUTHORIZATION_FAILED" | "GROUP_AUTHORIZATION_FAILED" => format!(
            "An administrator can grant access with `milena acls allow User:YOU OPERATION {place}`, where OPERATION is read, write, create, alter, delete, …"
        ),
        "INVALID_RECORD" if error.message.as_ref().is_some_and(|it| it.to_lowercase().contains("schema")) => {
            format!("Run `milena schemas '{}-*'` to list the topic's subjects. Without --raw, JSON input is encoded with their schemas.", name.trim_matches('\''))
        }
        "CLUSTER_AUTHORIZATION_FAILED" => "This requires an ACL on the cluster resource. An administrator can add it with `milena acls allow`.".to_owned(),
        "INVALID_CONFIG" if what.starts_with("log levels") => "Run `milena log-levels` to list the modules.".to_owned(),
        "TOPIC_ALREADY_EXISTS" => "Use `milena topics alter` to change an existing topic.".to_owned(),
        "INVALID_REPLICATION_FACTOR" => "Run `milena brokers` to list the available brokers.".to_owned(),
        "INVALID_CONFIG" if matches!(kind, "topic" | "broker" | "group" | "all") => {
            format!("Run `milena configs {place}` to list the valid config keys and their defaults.")
        }
        "SECURITY_DISABLED" => {
            "Every client that can reach the cluster has full access. ACLs apply only after you enable authorization."
                .to_owned()
        }
        "NON_EMPTY_GROUP" | "UNKNOWN_MEMBER_ID" if kind == "group" => {
            format!("Run `milena groups describe {name} -o wide` to list its members.")
        }
        _ => return None,
    };
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_match_their_errors() {
        let refused = |what: &str, code| {
            let error = KafkaError::new(code, None).unwrap();
            for_error(&Error::Refused { what: what.to_owned(), error }).unwrap_or_default()
        };
        for (what, code, says) in [
            ("topic orders", 40, "milena configs topic/orders"),
            ("broker 0", 40, "milena configs broker/0"),
            ("all brokers", 40, "milena configs broker/ID"),
            ("log levels of broker 0", 40, "milena log-levels"),
            ("quotas", 31, "on the cluster"),
            ("group end of $(day)'s", 68, r"describe 'end of $(day)'\''s'"),
            ("group billing", 30, "group/billing"),
            ("partition 3 of topic orders", 29, "topic/orders"),
            ("partition 3 of topic orders", 10, "alter orders --set max.message.bytes"),
            ("group billing", 68, "describe billing"),
            ("topic orders", 38, "milena brokers"),
        ] {
            let advice = refused(what, code);
            assert!(advice.contains(says), "{what} {code}: {advice}");
        }
        let (address, reason) =
            ("kafka:9092".to_owned(), "TLS: received corrupt message of type InvalidContentType".to_owned());
        assert!(for_error(&Error::Unreachable { address, reason }).unwrap().contains("plaintext"));
        assert_eq!(
            for_error(&Error::Missing("partition 7 in topic a".to_owned())).unwrap(),
            "Run `milena topics describe a` to list its partitions."
        );
    }
}
