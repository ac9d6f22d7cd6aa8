//! Converts Strimzi's KafkaMirrorMaker2 to one KafkaMirror per entry of its `spec.mirrors`.

use super::{Object, listeners::trusted_certificates};
use crate::{
    Conversion, DEFAULT_CLUSTER,
    mirror::Source,
    objects::cluster_name,
    patterns,
    properties::{CONNECT_NOT_NEEDED, TOPIC_NAMES_KEPT},
    tree::Field,
};

pub(crate) fn convert<'a>(conversion: &mut Conversion<'a>, object: &Object<'a>) {
    let spec = object.field.get("spec");
    // Before Strimzi's API version `v1`, each entry of `spec.mirrors` names its source and target by an alias
    // from `spec.clusters`.
    let clusters = spec.get("clusters").items();
    let by_alias = |alias: Field<'_>| {
        let alias = alias.text();
        clusters
            .iter()
            .copied()
            .find(|cluster| alias.is_some() && cluster.get("alias").text() == alias)
            .unwrap_or_default()
    };
    let mirrors = spec.get("mirrors").items();
    let mut sources = Vec::new();
    for mirror in &mirrors {
        let (from, to) = (
            mirror.get("source").or(by_alias(mirror.get("sourceCluster"))),
            spec.get("target").or(by_alias(mirror.get("targetCluster"))),
        );
        let Some(address) = from.get("bootstrapServers").text_up_to(4096) else {
            mirror.leave_out("this mirror's source cluster has no bootstrapServers");
            continue;
        };
        let cluster = conversion.target(target_name(to), object.namespace);
        let source = conversion
            .source_from_options(address.to_owned())
            .unwrap_or_else(|| source(conversion, from, object.namespace, address));
        let lists = ["topics", "groups"].into_iter().filter_map(|kind| {
            let field = |ending: &str| mirror.get(&format!("{kind}{ending}"));
            Some((
                kind,
                patterns::convert(field("Pattern"), field("ExcludePattern").or(field("BlacklistPattern")))?,
            ))
        });
        let name = match from.get("alias").text() {
            Some(alias) if mirrors.len() > 1 => format!("{}-{alias}", object.name),
            _ => object.name.to_owned(),
        };
        conversion.add_mirror(&name, &cluster, source, lists.collect());
        for connector in ["sourceConnector", "checkpointConnector", "heartbeatConnector"] {
            mirror.get(connector).leave_out(CONNECT_NOT_NEEDED);
        }
        mirror.remark(TOPIC_NAMES_KEPT);
        sources.push(from);
    }
    if sources.is_empty() {
        return object.field.leave_out("no entry of spec.mirrors has a source cluster with bootstrapServers");
    }
    object.leave_out_metadata("not copied, because each mirror becomes a separate KafkaMirror");
    for cluster in clusters
        .iter()
        .chain([&spec.get("target")])
        .filter(|cluster| !sources.iter().any(|source| cluster.is(*source)))
    {
        cluster.leave_out(
            "not needed: the target cluster is the KafkaCluster that the KafkaMirror names in spec.cluster, \
             and the mirror runs inside that cluster's brokers",
        );
    }
    for (_, field) in spec.entries().into_iter().filter(|(name, _)| !["clusters", "mirrors"].contains(name)) {
        field.leave_out(CONNECT_NOT_NEEDED);
    }
}

/// Returns the KafkaCluster name for MirrorMaker's target cluster, derived from its Strimzi Kafka or else
/// from its alias.
fn target_name(target: Field<'_>) -> String {
    let kafka = target
        .get("bootstrapServers")
        .text()
        .and_then(|address| Some(address.split_once("-kafka-bootstrap")?.0));
    kafka.or(target.get("alias").text()).map_or_else(|| DEFAULT_CLUSTER.to_owned(), cluster_name)
}

fn source<'a>(
    conversion: &Conversion<'a>,
    cluster: Field<'a>,
    namespace: Option<&str>,
    address: &str,
) -> Source {
    let mut source = conversion.source_at(address.to_owned());
    let (secrets, login) = (&conversion.secrets, cluster.get("authentication"));
    let take = |source: &mut Source, field: Field<'_>, key: &str, wanted: &str| match field
        .get("secretName")
        .text_up_to(253)
        .zip(field.get(key).text())
    {
        Some((name, key)) => source.take_key(secrets, (namespace, name, key), wanted, field),
        None => field.or(login).leave_out(format!("expected secretName and {key}")),
    };
    let tls = cluster.get("tls").is_given();
    match login.get("type").text() {
        Some(mechanism @ ("plain" | "scram-sha-256" | "scram-sha-512")) => {
            source.set_protocol(tls, Some(mechanism));
            source.config.extend(
                login.get("username").text().map(|name| ("sasl.username".to_owned(), name.to_owned())),
            );
            take(&mut source, login.get("passwordSecret"), "password", "password");
        }
        Some("tls") => {
            source.set_protocol(true, None);
            take(&mut source, login.get("certificateAndKey"), "certificate", "tls.crt");
            take(&mut source, login.get("certificateAndKey"), "key", "tls.key");
        }
        Some("oauth") => {
            source.set_protocol(tls, Some("OAUTHBEARER"));
            oauth(&mut source, conversion, login, namespace);
        }
        Some("custom") => {
            source.set_protocol(tls, login.get("sasl").flag().unwrap_or(false).then_some("PLAIN"));
            source.take_client_settings(&login.get("config").entries(), None);
        }
        _ => {
            source.set_protocol(tls, None);
            login.leave_out("the type must be plain, scram-sha-256, scram-sha-512, tls, oauth or custom");
        }
    }
    let trusted = cluster.at("tls.trustedCertificates");
    for (name, key) in trusted_certificates(trusted, namespace, secrets) {
        source.take_key(secrets, (namespace, name, &key), "ca.crt", trusted);
    }
    source.take_client_settings(&cluster.get("config").entries(), None);
    source
}

fn oauth(source: &mut Source, conversion: &Conversion<'_>, login: Field<'_>, namespace: Option<&str>) {
    for (field, setting) in
        [("tokenEndpointUri", "token.endpoint.url"), ("clientId", "client.id"), ("scope", "scope")]
    {
        let value = login.get(field).text();
        source.config.extend(value.map(|value| (format!("sasl.oauthbearer.{setting}"), value.to_owned())));
    }
    let field = login.get("clientSecret");
    let secret = field.get("secretName").text().zip(field.get("key").text());
    match secret.and_then(|(name, key)| conversion.secrets.take(namespace, name, &[key])?.data.get(key)) {
        Some(bytes) => source.add_property("sasl.oauthbearer.client.secret", &String::from_utf8_lossy(bytes)),
        None => field.or(login).remark(
            "the mirror needs an OAuth client secret to obtain tokens: add the Kubernetes Secret that \
                 holds it to the input",
        ),
    }
}
