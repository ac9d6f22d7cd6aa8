//! Converts the Kafka connection and authentication of a Strimzi KafkaConnect.

use serde_json::{Map, Value, json};

use crate::{
    Conversion,
    objects::{SUFFIX, cluster_name, compact, object_name},
    strimzi::{Object, listeners::trusted_certificates},
    tree::Field,
};

/// Builds the connection fields of the spec. A Strimzi cluster becomes a KafkaCluster reference. Any other
/// cluster keeps its address, and its authentication goes into `config`.
pub(crate) fn convert<'a>(
    conversion: &Conversion<'a>,
    connect: &Object<'a>,
    address: &str,
    config: &mut Map<String, Value>,
) -> Value {
    let spec = connect.field.get("spec");
    let first = address.split(',').next().unwrap_or_default().trim();
    let (host, port) = first.rsplit_once(':').unwrap_or((first, ""));
    let service = strimzi_service(host);
    let is_converted = |(name, namespace): (&str, Option<&str>)| {
        let namespace = namespace.or(connect.namespace);
        conversion.source_clusters.iter().any(|(known, known_namespace)| {
            *known == name && namespace.zip(*known_namespace).is_none_or(|(one, other)| one == other)
        })
    };
    let has_no_kafka = conversion.source_clusters.is_empty();
    let cluster = conversion.options.cluster.clone().or(service.map(|(name, _)| cluster_name(name)));
    let Some(cluster) = cluster.filter(|_| has_no_kafka || service.is_some_and(is_converted)) else {
        if !has_no_kafka {
            spec.get("bootstrapServers").remark(
                "workers keep using this address, because it is not a Service of a Kafka in the input",
            );
        }
        let settings = client_settings(conversion, connect).into_iter();
        config.extend(settings.map(|(name, value)| (name, value.into())));
        return json!({ "bootstrapServers": address });
    };
    if has_no_kafka {
        spec.get("bootstrapServers")
            .remark(format!("workers use the KafkaCluster {cluster} instead of this address"));
    }
    let is_cluster = |one: &&Value| {
        one.get("kind").is_some_and(|kind| kind == "KafkaCluster")
            && one.pointer("/metadata/name").is_some_and(|name| *name == cluster)
    };
    let listeners =
        conversion.objects.iter().find(is_cluster).and_then(|one| one.pointer("/spec/listeners")?.as_array());
    let at_port = listeners
        .into_iter()
        .flatten()
        .find(|one| one.get("port").and_then(Value::as_u64) == port.parse().ok());
    let namespace = service.and_then(|(_, namespace)| namespace);
    let namespace = namespace.filter(|other| {
        conversion.options.namespace.is_none() && connect.namespace.is_some_and(|own| own != *other)
    });
    if namespace.is_some() {
        spec.get("bootstrapServers").remark(
            "the KafkaCluster is in another namespace: its spec.namespaces must allow this namespace",
        );
    }
    // Mark `tls` as handled without converting it, because Milena's operator gives the Connect workers the
    // listener's certificates.
    spec.get("tls").take();
    compact(json!({
        "cluster": namespace.map_or_else(|| cluster.clone(), |namespace| format!("{namespace}/{cluster}")),
        "listener": at_port.and_then(|one| one.get("name")),
        "user": user(conversion, spec.get("authentication")),
    }))
}

/// Returns the Strimzi cluster and namespace that `host` refers to, if it is the name of one of its Services or pods.
fn strimzi_service(host: &str) -> Option<(&str, Option<&str>)> {
    let labels: Vec<_> = host.split('.').collect();
    let labels = match labels.as_slice() {
        [_pod, rest @ ..] if rest.first().is_some_and(|service| service.ends_with("-kafka-brokers")) => rest,
        all => all,
    };
    let (service, namespace) = match labels {
        [service] => (service, None),
        [service, namespace] | [service, namespace, "svc", ..] => (service, Some(*namespace)),
        _ => return None,
    };
    let (cluster, suffix) = service.rsplit_once("-kafka-")?;
    (suffix == "brokers" || suffix.ends_with("bootstrap")).then_some((cluster, namespace))
}

/// Returns the name of the converted KafkaUser that the Connect workers authenticate as. Reusing their
/// Strimzi user ensures that the workers gain no additional permissions.
fn user(conversion: &Conversion<'_>, login: Field<'_>) -> Option<String> {
    let name = match login.get("type").text()? {
        "tls" => login.at("certificateAndKey.secretName").text_up_to(230),
        "plain" | "scram-sha-256" | "scram-sha-512" => login.get("username").text_up_to(230),
        _ => None,
    };
    let Some(name) = name else {
        return login.reject(
            "cannot be converted to a KafkaUser; instead, the operator creates a user for the Connect \
             workers, with access to all topics unless spec.acls restricts it",
        );
    };
    login.take();
    let name = object_name(&format!("{name}{SUFFIX}"));
    let is_user = |one: &Value| {
        one.get("kind").is_some_and(|kind| kind == "KafkaUser")
            && one.pointer("/metadata/name").is_some_and(|own| *own == name)
    };
    if !conversion.objects.iter().any(is_user) {
        login.remark(format!("workers authenticate as the KafkaUser {name}: add their Strimzi KafkaUser to the input, or remove spec.user to have one created"));
    }
    Some(name)
}

fn client_settings<'a>(conversion: &Conversion<'a>, connect: &Object<'a>) -> Vec<(String, String)> {
    const SECURITY: &str = "org.apache.kafka.common.security";
    let spec = connect.field.get("spec");
    let (login, is_encrypted) = (spec.get("authentication"), spec.get("tls").is_given());
    let key = |field: Field<'_>, key: &str| {
        Some(format!("${{secrets:{}:{}}}", field.get("secretName").text()?, field.get(key).text()?))
    };
    let password = |module: &str, mechanism: &str| {
        let (name, password) = (login.get("username").text()?, key(login.get("passwordSecret"), "password")?);
        let jaas = format!("{SECURITY}.{module} required username=\"{name}\" password=\"{password}\";");
        Some(vec![("sasl.mechanism", mechanism.to_ascii_uppercase()), ("sasl.jaas.config", jaas)])
    };
    let certificate = || {
        let pair = login.get("certificateAndKey");
        let (chain, private) = (key(pair, "certificate")?, key(pair, "key")?);
        Some(vec![
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.certificate.chain", chain),
            ("ssl.keystore.key", private),
        ])
    };
    let known = match login.get("type").text() {
        Some("plain") => password("plain.PlainLoginModule", "plain"),
        Some(mechanism @ ("scram-sha-256" | "scram-sha-512")) => {
            password("scram.ScramLoginModule", mechanism)
        }
        Some("tls") => certificate(),
        _ => None,
    };
    let mut all = known
        .or_else(|| login.reject("configure this authentication in spec.config with Kafka client properties"))
        .unwrap_or_default();
    let sasl = if all.iter().any(|(name, _)| *name == "sasl.mechanism") { "SASL_" } else { "" };
    all.push(("security.protocol", format!("{sasl}{}", if is_encrypted { "SSL" } else { "PLAINTEXT" })));
    let trusted =
        trusted_certificates(spec.at("tls.trustedCertificates"), connect.namespace, &conversion.secrets);
    let trusted: Vec<String> =
        trusted.into_iter().map(|(name, key)| format!("${{secrets:{name}:{key}}}")).collect();
    if !trusted.is_empty() {
        all.extend([
            ("ssl.truststore.type", "PEM".to_owned()),
            ("ssl.truststore.certificates", trusted.join("\n")),
        ]);
    }
    all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
