//! Converts the `server.properties` files of a cluster to a KafkaCluster and a KafkaMirror that copies its
//! data.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::{cluster::MAX_VOLUMES, names::KAFKA_PORT};
use serde_json::{Value, json};

use super::{
    list,
    listeners::{self, BrokerListener},
};
use crate::{
    Conversion, DEFAULT_CLUSTER, DEFAULT_MIRROR,
    mirror::{ACL_HINT, DEFAULT_MIRROR_USER, Source},
    objects::{SUFFIX, Target, compact, object_name},
    secrets::Data,
    settings,
    strimzi::GUESSED_SIZE,
    tree::Field,
};

/// Config keys whose value is a number of replicas. The cluster must have at least that many brokers.
const REPLICAS: &[&str] = &[
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "min.insync.replicas",
];
/// Upper limit of the estimated broker count. It is the most brokers that one process can run in standalone
/// mode.
const MAX_GUESSED_BROKERS: usize = 100;

/// Converts the first `server.properties` file. The other files only contribute to the broker count.
pub(crate) fn convert<'a>(conversion: &mut Conversion<'a>, files: &[Field<'a>]) {
    let Some((file, others)) = files.split_first().map(|(file, others)| (*file, others)) else { return };
    let cluster = conversion.target(DEFAULT_CLUSTER.to_owned(), None);
    let served = listeners::read(file);
    let brokers = count_brokers(file, files);
    let volumes = list(file.get("log.dirs").or(file.get("log.dir")))
        .len()
        .min(usize::try_from(MAX_VOLUMES).unwrap_or(1));
    file.remark(format!("spec.brokers: {brokers} and storage.size: {GUESSED_SIZE} are guesses"));
    let authorization = authorization(file);
    let source = source(conversion, file, &served, authorization.is_some());
    let users = users(conversion, &served, &cluster);
    let listeners = convert_listeners(served, file);
    let rest: Vec<_> = file.entries().into_iter().filter(|(_, field)| !field.is_taken()).collect();
    let spec = json!({
        "brokers": brokers,
        "storage": compact(json!({ "size": GUESSED_SIZE, "volumes": (volumes > 1).then_some(volumes) })),
        "listeners": listeners,
        "authorization": authorization,
        "config": settings::convert_broker_config(&rest, brokers as u64),
    });
    for (name, field) in others.iter().flat_map(|other| other.entries()) {
        if field.text() != file.get(name).peek() && !["broker.id", "node.id"].contains(&name) {
            field.leave_out(
                "this value differs from the first broker's file, whose config is used for all brokers",
            );
        }
    }
    conversion.objects.push(cluster.object("KafkaCluster", &cluster.name, spec));
    conversion.objects.extend(users);
    conversion.add_mirror(DEFAULT_MIRROR, &cluster, source, Vec::new());
}

/// Estimates the broker count as the maximum of the number of distinct broker IDs, the number of KRaft voters
/// that are also brokers, and the replication factors.
fn count_brokers(file: Field<'_>, files: &[Field<'_>]) -> usize {
    let ids: BTreeSet<_> =
        files.iter().map(|file| file.get("broker.id").text().or(file.get("node.id").text())).collect();
    let is_voter = list(file.get("process.roles")).contains(&"controller");
    let voters = file
        .get("controller.quorum.voters")
        .peek()
        .filter(|_| is_voter)
        .map(|voters| voters.matches('@').count());
    let replicas = REPLICAS.iter().filter_map(|name| file.get(name).peek()?.parse().ok());
    for name in ["broker.id", "node.id"] {
        file.get(name).leave_out("Milena assigns broker IDs, starting at 0");
    }
    file.get("process.roles").leave_out("Milena has no controller nodes");
    replicas.chain(voters).chain([ids.len()]).max().unwrap_or(1).min(MAX_GUESSED_BROKERS)
}

fn authorization(file: Field<'_>) -> Option<Value> {
    let class = file.get("authorizer.class.name");
    let name = class.text().filter(|name| !name.is_empty())?;
    if !["StandardAuthorizer", "AclAuthorizer"].iter().any(|own| name.ends_with(own)) {
        class.leave_out("Milena cannot load Java classes: only ACLs and Kubernetes RBAC grant access");
    }
    let names = file
        .get("super.users")
        .text()
        .unwrap_or_default()
        .split(';')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let names: Vec<_> = names.map(|name| name.strip_prefix("User:").unwrap_or(name)).collect();
    Some(compact(json!({ "type": "simple", "superUsers": names })))
}

/// Builds `spec.listeners`. Returns an empty list if the only listener is plaintext without authentication,
/// because that is Milena's default. Omitting `spec.listeners` also lets a standalone Milena broker take its
/// port from `--listen`, so that it can run on the same host as the Kafka broker that it replaces.
fn convert_listeners(served: Vec<BrokerListener<'_>>, file: Field<'_>) -> Vec<Value> {
    let all: Vec<_> = served.into_iter().map(|served| served.listener).collect();
    match all.as_slice() {
        [only] if !only.tls && only.login().is_none() => {
            if only.port != KAFKA_PORT {
                only.field.remark(format!(
                    "this listener's port is not kept: clients connect on port {KAFKA_PORT}, or at the \
                     --listen address in standalone mode"
                ));
            }
            Vec::new()
        }
        _ => crate::listeners::convert(&all, file.get("listeners").or(file)),
    }
}

/// Builds a KafkaUser for each password in the PLAIN login module, such as `user_alice="…"`.
fn users<'a>(
    conversion: &mut Conversion<'a>,
    served: &[BrokerListener<'_>],
    cluster: &Target<'a>,
) -> Vec<Value> {
    let options = served.iter().flat_map(|served| &served.jaas);
    let passwords: BTreeMap<_, _> =
        options.filter_map(|(option, password)| Some((option.strip_prefix("user_")?, password))).collect();
    let user = |(user, password): (&str, &String)| {
        let name = object_name(user);
        // Add a suffix to the KafkaUser's name. The operator creates a Secret with the same name as the
        // KafkaUser, and an application may already have a Secret that is named after the user.
        let (object, secret) = (format!("{name}{SUFFIX}"), format!("{name}{SUFFIX}-password"));
        conversion.secrets.print(
            cluster.namespace,
            &secret,
            Data::from([("password".to_owned(), password.clone().into_bytes())]),
        );
        let password = json!({ "valueFrom": { "secretKeyRef": { "name": secret, "key": "password" } } });
        let authentication = json!({ "type": "scram-sha-512", "password": password });
        cluster.object(
            "KafkaUser",
            &object,
            json!({ "cluster": cluster.name, "userName": user, "authentication": authentication }),
        )
    };
    passwords
        .into_iter()
        .filter(|(user, password)| !user.is_empty() && !password.is_empty())
        .map(user)
        .collect()
}

/// Builds the mirror's connection to the source cluster. It uses the inter-broker credentials if the file has
/// them.
fn source(
    conversion: &Conversion<'_>,
    file: Field<'_>,
    served: &[BrokerListener<'_>],
    enforces_acls: bool,
) -> Source {
    let has_login = |served: &BrokerListener<'_>| {
        served.jaas.contains_key("username") && served.jaas.contains_key("password")
    };
    let lack = |served: &&BrokerListener<'_>| match served.listener.login() {
        None if !enforces_acls => (0, served.listener.tls),
        _ if has_login(served) => (1, served.listener.tls),
        _ => (2, served.listener.login().is_none()),
    };
    let best = served.iter().min_by_key(lack);
    let address = best.map_or_else(|| format!("localhost:{KAFKA_PORT}"), |served| served.address.clone());
    if let Some(configured) = conversion.source_from_options(address.clone()) {
        return configured;
    }
    let (mut source, field) = (conversion.source_at(address), file.get("listeners").or(file));
    if conversion.options.source.is_none()
        && ["localhost:", "127.", "[::1]"].iter().any(|own| source.address.starts_with(own))
    {
        field.remark(format!(
            "the mirror connects to the source at {}: use --bootstrap-server to set another address",
            source.address
        ));
    }
    let Some(best) = best else { return source };
    source.set_protocol(best.listener.tls, best.mechanism);
    if has_login(best) {
        let login =
            best.jaas.iter().filter(|(option, _)| ["username", "password"].contains(&option.as_str()));
        source.own.extend(login.map(|(option, value)| (option.clone(), value.clone().into_bytes())));
    } else if best.listener.login().is_some() {
        source.secrets.push(DEFAULT_MIRROR_USER.to_owned());
        field.remark(format!(
            "the mirror needs credentials: create the Secret {DEFAULT_MIRROR_USER} or pass --command-config; {ACL_HINT}"
        ));
    } else if enforces_acls {
        field.remark(format!("the mirror connects as ANONYMOUS; {ACL_HINT}"));
    }
    if best.listener.tls {
        field.remark("the mirror trusts only public CAs: use --command-config to trust others");
    }
    source
}
