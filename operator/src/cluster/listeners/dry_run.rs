//! Checks a change of `spec.listeners` for the problems that a dry run of its Services does not find.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Secret, Service};
use kube::api::{Api, Patch, PatchParams, PostParams};
use milena_certificates::Authority;
use milena_crds::listeners::{LISTENERS_KEY, Listener};
use milena_crds::{KafkaClusterSpec, names};
use milena_reasons::Reason;
use serde_json::json;

use super::plan::{self, PlanInputs};
use super::secret_title;
use crate::api::{MANAGER, with_timeout};
use crate::clock::unix_time;
use crate::cluster::build;
use crate::cluster::failures::describe;
use crate::cluster::validate::{Invalid, ResolvedCluster};
use crate::context::Context;
use crate::error::Error;
use crate::secrets::{Component, Secrets};

/// Returns the reasons to refuse the listeners of `cluster`.
pub(crate) async fn run(
    context: &Context,
    accepted: &KafkaClusterSpec,
    cluster: &ResolvedCluster,
) -> Result<Vec<Invalid>, Error> {
    let mut problems = check_security(context, accepted, cluster).await?;
    for port in node_ports(&cluster.spec).difference(&node_ports(accepted)) {
        problems.extend(check_node_port(context, cluster, *port).await?);
    }
    if let Err(error) = check_secret(context, accepted, cluster).await {
        problems.push(describe(&secret_title(cluster), &error));
    }
    Ok(problems)
}

/// Checks the existing listeners whose certificate or authentication changes. A new listener has no clients to
/// lose, so it may wait for its Secret.
pub(crate) async fn check_security(
    context: &Context,
    accepted: &KafkaClusterSpec,
    cluster: &ResolvedCluster,
) -> Result<Vec<Invalid>, Error> {
    let security = |it: &Listener| {
        (it.authentication.clone(), it.configuration.clone().and_then(|it| it.broker_cert_chain_and_key))
    };
    let mut changed = cluster.clone();
    let listeners = changed.spec.listeners.get_or_insert_default();
    listeners.retain(|new| {
        accepted.listeners.iter().flatten().any(|old| old.name == new.name && security(old) != security(new))
    });
    if listeners.is_empty() {
        return Ok(Vec::new());
    }
    let mut secrets = BTreeMap::new();
    for name in listeners.iter().flat_map(plan::secrets_of).collect::<BTreeSet<_>>() {
        secrets.insert(name.to_owned(), Secrets::new(context, &cluster.namespace).get(name).await?);
    }
    // The cluster CA is not part of the spec, and loading it may write it.
    let now = unix_time();
    let (authority, external) = (Authority::generate(&cluster.name, now).ok(), BTreeMap::new());
    let inputs = PlanInputs {
        authority: authority.as_ref(),
        ca_error: None,
        secrets: &secrets,
        before: None,
        reported: &[],
        external: &external,
        now,
    };
    let problems = plan::plan(&changed, &inputs).problems.into_iter();
    let refusals =
        problems.filter(|it| matches!(it.reason, Reason::AuthenticationRefused | Reason::CertificateRefused));
    // The listener keeps working, so only the cause applies.
    Ok(refusals.map(|it| Invalid { reason: it.reason, message: it.message }).collect())
}

fn node_ports(spec: &KafkaClusterSpec) -> BTreeSet<u16> {
    let mut ports = BTreeSet::new();
    for options in spec.listeners.iter().flatten().filter_map(|listener| listener.configuration.as_ref()) {
        ports.extend(options.bootstrap.as_ref().and_then(|bootstrap| bootstrap.node_port));
        ports.extend(options.brokers.iter().filter_map(|broker| broker.node_port));
    }
    ports
}

/// Checks that a node port is in the API server's range, which a dry run skips and no API reports. This sends a
/// Service with an invalid name: the API server allocates ports before it validates, and stores nothing.
async fn check_node_port(
    context: &Context,
    cluster: &ResolvedCluster,
    port: u16,
) -> Result<Option<Invalid>, Error> {
    let spec = json!({ "type": "NodePort", "ports": [{ "port": port, "nodePort": port }] });
    let service = serde_json::from_value(json!({ "metadata": { "name": "node_port_check" }, "spec": spec }))?;
    let api = Api::<Service>::namespaced(context.client.clone(), &cluster.namespace);
    match with_timeout(api.create(&PostParams::default(), &service)).await {
        Err(Error::Refused(why)) => Ok(why.split_once("not in the valid range").map(|(_, range)| {
            Invalid::spec(format!("spec.listeners: nodePort {port} is not in the valid range{range}"))
        })),
        response => response.map(|_| None),
    }
}

/// Asks the API server whether the listeners Secret can be written, if `cluster` needs other content than the
/// `accepted` spec. Otherwise the Services could route clients to ports that no broker serves.
async fn check_secret(
    context: &Context,
    accepted: &KafkaClusterSpec,
    cluster: &ResolvedCluster,
) -> Result<(), Error> {
    let content = |spec: &KafkaClusterSpec| spec.listeners.clone().map(|all| (all, spec.broker_ids()));
    if content(accepted) == content(&cluster.spec) {
        return Ok(());
    }
    let (api, name) = (
        Api::<Secret>::namespaced(context.client.clone(), &cluster.namespace),
        names::listeners_secret(&cluster.name),
    );
    let found = match with_timeout(api.get_opt(&name)).await {
        // `prepare` obtains access to Secrets, or reports that it is missing.
        Err(Error::Refused(_)) => return Ok(()),
        found => found?,
    };
    if cluster.spec.listeners.is_none() && found.is_none() {
        return Ok(());
    }
    let mut metadata = build::metadata(cluster, name.clone());
    metadata
        .labels
        .get_or_insert_default()
        .insert(names::COMPONENT.to_owned(), Component::Listeners.name().to_owned());
    metadata.owner_references.take_if(|_| found.is_some());
    let string_data = Some([(LISTENERS_KEY.to_owned(), "{}".to_owned())].into());
    let patch = Patch::Apply(Secret { metadata, string_data, ..Secret::default() });
    with_timeout(api.patch(&name, &PatchParams::apply(MANAGER).force().dry_run(), &patch)).await.map(drop)
}
