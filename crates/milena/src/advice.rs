//! What helps against an error.

use milena_admin::{Error, Kafka};

use crate::output::escape::shell_word;

/// What to do about an error, where something can be said.
pub fn on(error: &Error) -> Option<String> {
    let text = match error {
        Error::Unreachable { address, reason } | Error::Lost { address, reason }
            if address.starts_with("the schema registry") =>
        {
            match reason.contains("UnknownIssuer") {
                true => {
                    "-X schema.registry.ssl.truststore.location=FILE names its authority's certificate, in PEM."
                }
                false => {
                    "-X schema.registry.url=http://HOST:PORT, or https://…, says where it is as seen from here."
                }
            }
        }
        Error::Registry { status: 401, .. } => {
            "Its login is a setting: -X basic.auth.user.info=NAME:PASSWORD or -X bearer.auth.token=…; -X basic.auth.credentials.source=SASL_INHERIT sends that of the brokers."
        }
        Error::Missing(what) if what == "schema registry" => {
            "-X schema.registry.url=http://HOST:8081 names one. A KafkaCluster has its own with `schemaRegistry: {}`, a broker on a laptop where port 8081 or that of --schemas-listen is free."
        }
        Error::Unreachable { address, reason } => unreachable(address, reason),
        Error::Lost { reason, .. } if reason.contains("closes the connection") => CLOSED_PORT_ADVICE,
        Error::Login { reason, .. } if reason.contains("UNSUPPORTED_SASL_MECHANISM") => {
            "-X sasl.mechanism=… chooses one that it has."
        }
        Error::Login { reason, .. } if reason.contains("invalid_token") => {
            "The token has expired, or is for another audience or issuer."
        }
        Error::Login { reason, .. } if reason.contains("SASL_AUTHENTICATION_FAILED") => {
            "The name or the password is wrong, or the user has none for this sasl.mechanism."
        }
        Error::Login { .. } => {
            "Credentials are settings: -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=… -X sasl.password=…, or --command-config FILE."
        }
        Error::Missing(what) => {
            let (kind, name) = what.split_once(' ')?;
            return match (kind, name.rsplit_once(" in topic ")) {
                ("partition", Some((_, topic))) => {
                    Some(format!("`milena topics describe {}` lists them.", shell_word(topic)))
                }
                ("topic" | "group" | "user", _) => {
                    Some(format!("`milena {kind}s` lists those that you may see."))
                }
                ("subject", _) => Some("`milena schemas` lists those that you may see.".to_owned()),
                ("version", _) => Some(format!(
                    "`milena schemas describe {}` lists them.",
                    shell_word(name.split_once(" of subject ")?.1)
                )),
                ("broker", _) => Some("`milena brokers` lists them.".to_owned()),
                _ => None,
            };
        }
        Error::Refused { what, error } => return refused(what, error),
        _ => return None,
    };
    Some(text.to_owned())
}

const CLOSED_PORT_ADVICE: &str =
    "Does the port expect TLS or a login? -X security.protocol=SASL_SSL, SASL_PLAINTEXT or SSL says so.";

fn unreachable(address: &str, reason: &str) -> &'static str {
    /// What the system or TLS says, and what helps.
    const BY_REASON: &[(&str, &str)] = &[
        ("no pod", "`kubectl get kafkaclusters,pods` tells how the cluster fares."),
        (
            "UnknownIssuer",
            "-X ssl.truststore.location=FILE names the certificate, in PEM, of the authority that the brokers' are from, or a broker's own.",
        ),
        (
            "not valid for name",
            "Use a name that the certificate has; -X ssl.endpoint.identification.algorithm= takes any.",
        ),
        (
            "CertificateRequired",
            "The broker wants a certificate of yours: -X ssl.certificate.location=FILE -X ssl.key.location=FILE.",
        ),
        ("InvalidContentType", PLAIN_PORT_ADVICE),
        ("TLS: tls handshake eof", PLAIN_PORT_ADVICE),
        ("closes the connection", CLOSED_PORT_ADVICE),
    ];
    const PLAIN_PORT_ADVICE: &str =
        "The port seems to be one in plain text: leave out security.protocol, or name the port that has TLS.";
    match BY_REASON.iter().find(|(part, _)| reason.contains(part)) {
        Some((_, text)) => text,
        None if is_forwarded_port(address) => {
            "Nobody listens there. Through a port-forward each broker needs one: broker N is expected on localhost at 9092 + N."
        }
        None => "Is that the address of a broker, as seen from here?",
    }
}

/// Whether brokers send clients there that come through a port-forward.
fn is_forwarded_port(address: &str) -> bool {
    let port = address.strip_prefix("localhost:").and_then(|port| port.parse::<u16>().ok());
    port.is_some_and(|port| (9093..10_092).contains(&port))
}

/// What helps where the cluster refuses something: `what` is `topic orders`, or `partition 3 of topic orders`.
fn refused(what: &str, error: &Kafka) -> Option<String> {
    let whole = what
        .strip_prefix("partition ")
        .and_then(|rest| rest.split_once(" of "))
        .map_or(what, |(_, topic)| topic);
    let (kind, name) = whole.split_once(' ').unwrap_or((whole, ""));
    // As settings and rights name it. Of all brokers together a cluster lists only what was set.
    let place = if kind == "all" { "broker/ID".to_owned() } else { shell_word(&format!("{kind}/{name}")) };
    let name = shell_word(name);
    let text = match error.name().as_str() {
        "UNKNOWN_TOPIC_OR_PARTITION" => "`milena topics` lists the topics that you may see.".to_owned(),
        "LEADER_NOT_AVAILABLE" => {
            "`milena health` tells which partitions have no leader, and why.".to_owned()
        }
        "NOT_ENOUGH_REPLICAS" | "NOT_ENOUGH_REPLICAS_AFTER_APPEND" => {
            "`milena health` tells which replicas are missing, and why.".to_owned()
        }
        "MESSAGE_TOO_LARGE" => {
            format!(
                "Larger records need a larger max.message.bytes: `milena topics alter {name} --set max.message.bytes=…`."
            )
        }
        "TOPIC_AUTHORIZATION_FAILED" | "GROUP_AUTHORIZATION_FAILED" => format!(
            "An administrator can grant it: `milena rights allow User:YOU RIGHT {place}`, where RIGHT is what you were about to do: read, write, create, alter, delete, …"
        ),
        "INVALID_RECORD" if error.message.as_ref().is_some_and(|it| it.to_lowercase().contains("schema")) => {
            format!("`milena schemas '{}-*'` lists its subjects; without --raw, JSON is written by their schemas.", name.trim_matches('\''))
        }
        "CLUSTER_AUTHORIZATION_FAILED" => "This takes a right on the cluster itself, which an administrator grants with `milena rights allow`.".to_owned(),
        "INVALID_CONFIG" if what.starts_with("log levels") => "`milena log-levels` lists the modules.".to_owned(),
        "TOPIC_ALREADY_EXISTS" => "`milena topics alter` changes a topic that exists.".to_owned(),
        "INVALID_REPLICATION_FACTOR" => "`milena brokers` lists the brokers that there are.".to_owned(),
        "INVALID_CONFIG" if matches!(kind, "topic" | "broker" | "group" | "all") => {
            format!("`milena settings {place}` lists the settings that there are, with their defaults.")
        }
        "SECURITY_DISABLED" => {
            "Every client that reaches the cluster may do everything. Rights count once the cluster checks them."
                .to_owned()
        }
        "NON_EMPTY_GROUP" | "UNKNOWN_MEMBER_ID" if kind == "group" => {
            format!("`milena groups describe {name} -o wide` lists its members.")
        }
        _ => return None,
    };
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_fits_its_error() {
        let refused = |what: &str, code| {
            let error = Kafka::new(code, None).unwrap();
            on(&Error::Refused { what: what.to_owned(), error }).unwrap_or_default()
        };
        for (what, code, says) in [
            ("topic orders", 40, "milena settings topic/orders"),
            ("broker 0", 40, "milena settings broker/0"),
            ("all brokers", 40, "milena settings broker/ID"),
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
        assert!(on(&Error::Unreachable { address, reason }).unwrap().contains("plain text"));
        assert_eq!(
            on(&Error::Missing("partition 7 in topic a".to_owned())).unwrap(),
            "`milena topics describe a` lists them."
        );
    }
}
