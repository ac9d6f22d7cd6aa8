//! Converts Strimzi's Kafka to a KafkaCluster and a KafkaMirror that copies its data.

use milena_crds::names;
use serde_json::{Value, json};

use super::{Object, brokers, listeners::Context, user};
use crate::{
    Conversion,
    listeners::{self, Listener},
    mirror::{ACL_HINT, DEFAULT_MIRROR_USER, Source},
    objects::{Target, compact, set},
    secrets::{Data, as_pkcs8},
    settings,
    tree::Field,
};

/// Node labels that Milena uses as the rack.
const ZONE_LABELS: &[&str] = &["topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"];

pub(crate) fn convert<'a>(
    conversion: &mut Conversion<'a>,
    kafka: &Object<'a>,
    pools: &[&Object<'a>],
    users: &[&Object<'a>],
    cluster: &Target<'a>,
) {
    let own = kafka.field.at("spec.kafka");
    let mut spec = brokers::convert(kafka, pools, &cluster.name);
    let all = own.get("listeners");
    let templates = [own].into_iter().chain(pools.iter().map(|pool| pool.field.get("spec")));
    let templates = templates.map(|parent| parent.get("template")).collect();
    let served = Context { kafka, cluster, templates, secrets: &mut conversion.secrets }.listeners(all);
    set(Some(&mut spec), "listeners", listeners::convert(&served, all.or(kafka.field)).into());
    let brokers = count_brokers(&spec);
    set(Some(&mut spec), "config", settings::convert_broker_config(&own.get("config").entries(), brokers));
    let super_users = super_users(own.get("authorization"));
    if let Some(names) = &super_users {
        set(Some(&mut spec), "authorization", compact(json!({ "type": "simple", "superUsers": names })));
    }
    match own.at("quotas.type").text() {
        Some("kafka") => {
            set(Some(&mut spec), "quotas", compact(json!({ "users": user::quotas(own.get("quotas")) })))
        }
        _ => own
            .get("quotas")
            .leave_out("Milena cannot load this Java plugin; use spec.quotas for per-user limits; brokers already reserve free disk space"),
    }
    match own.at("rack.topologyKey").peek() {
        Some(label) if ZONE_LABELS.contains(&label) => own.get("rack").take(),
        _ => own
            .get("rack")
            .leave_out("Milena always uses the zone label of a broker's Kubernetes node as its rack"),
    }
    if served.iter().any(|listener| listener.tls) {
        reuse_cluster_ca(conversion, kafka, cluster);
    }
    conversion.objects.push(kafka.with_metadata(cluster.object("KafkaCluster", &cluster.name, spec)));
    let source = source(conversion, kafka, &served, users, super_users.as_deref());
    conversion.add_mirror(kafka.name, cluster, source, Vec::new());
}

/// Returns the number of brokers in a KafkaCluster's spec, including those of its pools.
fn count_brokers(spec: &Value) -> u64 {
    let pools = spec.get("pools").and_then(Value::as_array).into_iter().flatten();
    pools.chain([spec]).filter_map(|group| group.get("brokers")?.as_u64()).fold(0, u64::saturating_add)
}

/// Returns the super users, or `None` if authorization is disabled.
fn super_users(field: Field<'_>) -> Option<Vec<&str>> {
    if field.get("type").peek() == Some("simple") {
        field.get("type").take();
    } else {
        field
            .get("type")
            .leave_out("unsupported authorizer: only KafkaUser ACLs and Kubernetes RBAC grant access");
    }
    let names =
        field.get("superUsers").texts().into_iter().map(|name| name.strip_prefix("User:").unwrap_or(name));
    field.is_given().then(|| names.collect())
}

/// Reuses Strimzi's cluster CA for the new brokers, so that clients need no truststore change.
fn reuse_cluster_ca<'a>(conversion: &mut Conversion<'a>, kafka: &Object<'a>, cluster: &Target<'a>) {
    let (certificates, key) =
        (format!("{}-cluster-ca-cert", kafka.name), format!("{}-cluster-ca", kafka.name));
    let read = |name: &str, key: &str| {
        conversion.secrets.take(kafka.namespace, name, &[key])?.data.get(key).cloned()
    };
    let Some((key, certificate)) =
        read(&key, "ca.key").and_then(|key| Some((key, read(&certificates, "ca.crt")?)))
    else {
        return kafka.field.remark(format!(
            "clients must trust the new CA in the ConfigMap {}, unless you add the Secrets {certificates} and {key} to the \
             input",
            names::ca_config_map(&cluster.name)
        ));
    };
    let data = Data::from([("ca.crt".to_owned(), certificate), ("ca.key".to_owned(), as_pkcs8(&key))]);
    let secret = conversion.secrets.print(cluster.namespace, &names::ca_secret(&cluster.name), data);
    // A CA that Strimzi generated expires after a year. These labels make Milena's operator adopt the Secret
    // and renew the CA.
    let labels = json!({ names::CLUSTER: cluster.name, names::COMPONENT: "authority", names::MANAGED_BY: "milena-operator" });
    if kafka.field.at("spec.clusterCa.generateCertificateAuthority").flag() != Some(false) {
        set(secret.get_mut("metadata"), "labels", labels);
    }
}

/// Builds the mirror's connection to Strimzi's brokers.
fn source(
    conversion: &Conversion<'_>,
    kafka: &Object<'_>,
    served: &[Listener<'_>],
    users: &[&Object<'_>],
    super_users: Option<&[&str]>,
) -> Source {
    let named = conversion.options.login.as_deref();
    let is_super = |name: &str| super_users.is_none_or(|names| names.contains(&name));
    // Finds the KafkaUser with which the mirror could authenticate to this Strimzi listener.
    let user_for = |listener: &Listener<'_>| {
        let fits = |user: &&&Object<'_>| match named {
            Some(name) => user.name == name,
            None => {
                user.name == DEFAULT_MIRROR_USER || super_users.is_some() && is_super(&user::user_name(user))
            }
        };
        users.iter().filter(fits).find(|user| user::login(user) == listener.login()).map(|user| user.name)
    };
    let is_internal =
        |listener: &Listener<'_>| listener.field.get("type").peek().is_none_or(|kind| kind == "internal");
    let best = served.iter().min_by_key(|listener| {
        let lack = match listener.login() {
            None if named.is_none() && is_super("ANONYMOUS") => 0,
            Some("scram-sha-512" | "tls") if user_for(listener).is_some() => 0,
            Some("scram-sha-512") => 1,
            Some("tls") => 2,
            _ => 3,
        };
        (lack, !is_internal(listener), listener.configuration.get("brokerCertChainAndKey").is_some())
    });
    let infix = best
        .filter(|listener| !is_internal(listener))
        .map(|listener| format!("-{}", listener.name))
        .unwrap_or_default();
    let domain = kafka.namespace.map(|namespace| format!(".{namespace}.svc")).unwrap_or_default();
    let port = best.map_or(names::KAFKA_PORT, |listener| listener.port);
    let address = format!("{}-kafka{infix}-bootstrap{domain}:{port}", kafka.name);
    if let Some(configured) = conversion.source_from_options(address.clone()) {
        return configured;
    }
    let mut source = conversion.source_at(address);
    match best {
        Some(listener) => configure_authentication(
            &mut source,
            conversion,
            kafka,
            listener,
            named.or(user_for(listener)),
            is_super("ANONYMOUS"),
        ),
        None => kafka.field.remark(
            "the mirror's connection config is a guess: set it with --bootstrap-server and --command-config",
        ),
    }
    source
}

fn configure_authentication(
    source: &mut Source,
    conversion: &Conversion<'_>,
    kafka: &Object<'_>,
    listener: &Listener<'_>,
    user: Option<&str>,
    is_open: bool,
) {
    let (field, name) = (listener.field, user.unwrap_or(DEFAULT_MIRROR_USER));
    source.set_protocol(listener.tls, listener.login().filter(|login| login.starts_with("scram")));
    let keys: &[(&str, &str)] = match listener.login() {
        Some("scram-sha-512") => {
            source.config.insert("sasl.username".to_owned(), name.to_owned());
            &[("password", "password")]
        }
        Some("tls") => &[("user.crt", "tls.crt"), ("user.key", "tls.key")],
        None if is_open => &[],
        _ => {
            field.remark(format!(
                "the mirror uses this listener and needs credentials from --command-config; {ACL_HINT}"
            ));
            &[]
        }
    };
    if let (None, Some(login), false) = (user, listener.login(), keys.is_empty()) {
        field.remark(format!(
            "the mirror authenticates on this listener as {name}: create that Strimzi KafkaUser with type {login}; {ACL_HINT}"
        ));
    }
    for (key, wanted) in keys {
        source.take_key(&conversion.secrets, (kafka.namespace, name, key), wanted, field);
    }
    match listener.configuration.pointer("/brokerCertChainAndKey/secretName").and_then(Value::as_str) {
        Some(secret) => field.remark(format!(
            "the mirror uses this listener: unless a public CA signed the certificate in {secret}, add a Secret with its \
             ca.crt as the last entry of source.secrets"
        )),
        // Add the cluster CA's Secret last, so that its `ca.crt` overrides the `ca.crt` in the KafkaUser's
        // Secret. That one holds Strimzi's clients CA, which cannot verify brokers.
        None if listener.tls => {
            let authority = format!("{}-cluster-ca-cert", kafka.name);
            source.take_key(&conversion.secrets, (kafka.namespace, &authority, "ca.crt"), "ca.crt", field);
        }
        None => {}
    }
}
