//! Builds the listener config that brokers serve, from `spec.listeners`, the referenced Secrets, and the
//! addresses of nodes and load balancers. The result is one JSON document in the listeners Secret.
//!
//! Brokers apply changes without a restart. An invalid certificate is never published: the previous
//! certificate stays in use, and a condition reports the problem.

mod addresses;
pub(crate) mod dry_run;
mod plan;
mod pod_locations;
mod route_sync;
mod routes;
mod slice_migration;
mod token_reviews;

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    api::core::v1::{Secret, Service},
    apimachinery::pkg::apis::meta::v1::Condition,
};
use kube::{ResourceExt as _, core::DynamicObject};
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{
    listeners::{LISTENERS_KEY, Listener, ListenerType, ServedListeners},
    names,
};
use milena_reasons::Reason;
use milena_reasons::condition_type::LISTENERS;
use serde_json::json;

use super::{
    Observed, build, status,
    validate::{Invalid, ResolvedCluster},
};
use crate::{
    ca,
    clock::unix_time,
    context::Context,
    error::Error,
    secrets::{Component, DesiredSecret, Secrets, rbac, text},
};

pub(crate) use plan::{ListenerProblem, Plan};
pub(crate) use pod_locations::PodLocation;
pub(crate) use routes::check_routes;
pub(crate) use slice_migration::REWRITE_DELAY;
pub(crate) use token_reviews::revoke_orphaned_bindings;

/// Polling interval while a route is not accepted.
const PENDING_ROUTE_INTERVAL: Duration = Duration::from_secs(3);
/// Polling interval for user-provided Secrets and accepted routes.
const SECRET_POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum interval between certificate expiry checks.
const MAX_EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// State that is kept between reconciles.
#[derive(Default)]
pub(crate) struct ListenersState {
    nodes: pod_locations::NodeAddressCache,
    reviews: token_reviews::BindingState,
    routes: route_sync::RouteSync,
    pub slices: slice_migration::SliceMigration,
    /// Whether the listener config was cleared after `spec.listeners` was removed.
    is_cleared: bool,
    /// Whether the operator has already tried to obtain the RBAC permissions for the cluster's Secrets.
    has_requested_access: bool,
}

/// The resolved listeners of a cluster.
#[derive(Default)]
pub(crate) struct ResolvedListeners {
    /// The listener config and its problems.
    pub plan: Plan,
    /// The certificates of the cluster CA, if there is a CA.
    pub authority: Option<String>,
    /// The brokers' pods, if the cluster has external listeners.
    pub locations: Vec<PodLocation>,
    /// Whether the EndpointSlices are taking over from other slices with the same pods.
    pub is_migrating_slices: bool,
    /// The listener config that brokers currently serve.
    pub before: Option<ServedListeners>,
    /// The Secret that holds the current listener config.
    pub document: Option<Secret>,
    /// Whether the operator lacks permission to read Secrets.
    pub lacks_secret_access: bool,
    /// Whether the user provides the CA. Its Secret is not watched, so renewals must be polled for.
    pub has_user_ca: bool,
}

impl ResolvedListeners {
    /// Returns the input for building the Services and EndpointSlices, which need no Secret.
    pub(crate) fn unresolved(locations: &[PodLocation]) -> Self {
        Self { locations: locations.to_vec(), ..Self::default() }
    }

    /// Returns the first problem that prevents clients from connecting.
    pub(crate) fn problem(&self) -> Option<Invalid> {
        let problem = self.plan.problems.iter().find(|problem| problem.is_unserved)?;
        Some(Invalid { reason: problem.reason, message: problem.describe() })
    }

    /// Returns the delay until the next reconcile if no event arrives.
    pub(crate) fn next_check(&self, cluster: &ResolvedCluster) -> Duration {
        let has_secrets =
            cluster.spec.listeners.iter().flatten().any(|one| !plan::secrets_of(one).is_empty());
        if self.plan.problems.iter().any(|problem| problem.reason == Reason::RouteNotAccepted) {
            return PENDING_ROUTE_INTERVAL;
        }
        let has_routes = cluster.spec.listeners.iter().flatten().any(|one| one.kind.is_routed());
        if has_secrets || has_routes || self.lacks_secret_access || self.has_user_ca {
            return SECRET_POLL_INTERVAL;
        }
        let seconds = u64::try_from(self.plan.renewal.saturating_sub(unix_time())).unwrap_or(0);
        Duration::from_secs(seconds).clamp(SECRET_POLL_INTERVAL, MAX_EXPIRY_CHECK_INTERVAL)
    }
}

/// Returns the brokers' pods if the cluster has external listeners.
pub(crate) async fn locate_pods(
    context: &Context,
    cluster: &ResolvedCluster,
) -> Result<Vec<PodLocation>, Error> {
    match cluster.external_listeners().next() {
        Some(_) => pod_locations::find(context, cluster).await,
        None => Ok(Vec::new()),
    }
}

/// Derives the external listeners from their Services, as far as EndpointSlices depend on them.
pub(crate) fn of_existing_services(observed: &Observed) -> Vec<Listener> {
    let prefix = names::external_service(&observed.cluster.name_any(), "");
    let listener = |name: &str, live: &DynamicObject| {
        let spec = parse(live)?.spec.filter(|spec| spec.selector.is_none())?;
        let port = spec.ports?.into_iter().find(|it| it.name.as_deref() == Some(build::BOOTSTRAP_PORT))?.port;
        let configuration = json!({
            "externalTrafficPolicy": spec.external_traffic_policy,
            "ipFamilyPolicy": spec.ip_family_policy,
            "ipFamilies": spec.ip_families?,
        });
        let (name, type_) = (name.strip_prefix(&prefix)?, spec.type_?.to_lowercase());
        serde_json::from_value(
            json!({ "name": name, "port": port, "type": type_, "configuration": configuration }),
        )
        .ok()
    };
    let services = observed.owned.iter().filter(|((plural, _), _)| plural == "services");
    services.filter_map(|((_, name), live)| listener(name, live)).collect()
}

/// Returns the kind and name of the listeners Secret, for messages.
pub(crate) fn secret_title(cluster: &ResolvedCluster) -> String {
    format!("Secret {}", names::listeners_secret(&cluster.name))
}

/// Resolves the listener config. Returns None if `spec.listeners` is unset.
pub(crate) async fn prepare(
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
    locations: Vec<PodLocation>,
    saved: &mut ListenersState,
) -> Result<Option<ResolvedListeners>, Error> {
    if !saved.has_requested_access {
        rbac::obtain(context, &cluster.owner()).await?;
        saved.has_requested_access = true;
    }
    let mut external = saved.routes.run(context, observed, cluster).await;
    let Some(listeners) = &cluster.spec.listeners else {
        context.metrics.resources.set_expirations(&cluster.namespace, &cluster.name, &[]);
        return Ok(None);
    };
    let secrets = Secrets::new(context, &cluster.namespace);
    let document = match secrets.get(&names::listeners_secret(&cluster.name)).await {
        Ok(secret) => secret,
        Err(Error::Refused(reason)) => {
            saved.has_requested_access = false;
            return Ok(Some(without_secret_access(&reason)));
        }
        Err(error) => return Err(error),
    };
    let before =
        document.as_ref().and_then(|secret| serde_json::from_str(&text(secret, LISTENERS_KEY)?).ok());
    let mut given = BTreeMap::new();
    for name in listeners.iter().flat_map(plan::secrets_of) {
        if !given.contains_key(name) {
            match secrets.get(name).await {
                Ok(secret) => given.insert(name.to_owned(), secret),
                Err(Error::Refused(reason)) => return Ok(Some(without_secret_access(&reason))),
                Err(error) => return Err(error),
            };
        }
    }
    let now = unix_time();
    let ca::ClusterCa { authority, warning } = ca::ensure(context, &cluster.owner(), now).await?;
    let (authority, ca_error) = match authority {
        Ok(authority) => (Some(authority), None),
        Err(why) => (None, Some(why)),
    };
    for listener in cluster.external_listeners() {
        let named = |name| observed.owned.get(&("services".to_owned(), name)).and_then(|live| parse(live));
        let service = named(names::external_service(&cluster.name, &listener.name));
        let found = match listener.kind {
            ListenerType::NodePort => {
                let hosts = saved.nodes.hosts(context, &locations).await;
                addresses::of_node_ports(cluster, service.as_ref(), &hosts)
            }
            _ => addresses::of_load_balancer(cluster, service.as_ref(), |broker| {
                let is_own = build::has_service_for_each_broker(listener);
                is_own.then(|| named(build::service_of_broker(cluster, listener, broker))).flatten()
            }),
        };
        external.insert(listener.name.clone(), found);
    }
    let inputs = plan::PlanInputs {
        authority: authority.as_ref(),
        ca_error: ca_error.as_deref(),
        secrets: &given,
        before: before.as_ref(),
        reported: observed
            .cluster
            .status
            .as_ref()
            .map(|status| status.listeners.as_slice())
            .unwrap_or_default(),
        external: &external,
        now,
    };
    let mut plan = plan::plan(cluster, &inputs);
    plan.problems.extend(warning.map(|why| ListenerProblem::warning(Reason::CertificateRefused, why)));
    context.metrics.resources.set_expirations(&cluster.namespace, &cluster.name, &plan.expirations);
    let authority = authority.map(|authority| authority.certificates().to_owned());
    let has_user_ca = !observed.secrets.contains(&names::ca_secret(&cluster.name));
    Ok(Some(ResolvedListeners {
        plan,
        authority,
        locations,
        is_migrating_slices: false,
        before,
        document,
        lacks_secret_access: false,
        has_user_ca,
    }))
}

fn parse(live: &DynamicObject) -> Option<Service> {
    live.clone().try_parse().ok()
}

/// Returns an empty listener config with a problem that says that the operator has no permission to read
/// Secrets.
fn without_secret_access(reason: &str) -> ResolvedListeners {
    let message = format!(
        "spec.listeners is ignored because the operator has no permission to read Secrets: reinstall its \
         RBAC roles with the matching chart version ({reason})"
    );
    let problem =
        ListenerProblem { reason: Reason::NoRightToSecrets, message, is_unserved: true, effect: None };
    let plan = Plan { problems: vec![problem], ..Plan::default() };
    ResolvedListeners { plan, lacks_secret_access: true, ..ResolvedListeners::default() }
}

/// Returns the `Listeners` condition, which is only present while there is a problem.
pub(crate) fn condition(cluster: &KafkaCluster, prepared: &ResolvedListeners) -> Option<Condition> {
    let first = prepared.plan.problems.first()?;
    let all: Vec<String> = prepared.plan.problems.iter().map(ListenerProblem::describe).collect();
    Some(status::condition(cluster, LISTENERS, "False", first.reason, all.join("; ")))
}

/// Writes the listener config to its Secret, or clears it if `spec.listeners` is unset.
pub(crate) async fn publish(
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
    prepared: Option<&ResolvedListeners>,
    saved: &mut ListenersState,
) -> Result<(), Error> {
    let secrets = Secrets::new(context, &cluster.namespace);
    let name = names::listeners_secret(&cluster.name);
    match prepared {
        None if observed.secrets.contains(&name) && !saved.is_cleared => {
            clear_config(&secrets, cluster, &name).await?;
            saved.is_cleared = true;
        }
        None => {}
        Some(prepared) if prepared.lacks_secret_access => return Ok(()),
        Some(prepared) => {
            saved.is_cleared = false;
            if prepared.before.as_ref() != Some(&prepared.plan.served) {
                let document = serde_json::to_string(&prepared.plan.served)?;
                tracing::info!(namespace = cluster.namespace, name, "writing the listener config");
                let wanted = DesiredSecret {
                    name: &name,
                    component: Component::Listeners,
                    data: vec![(LISTENERS_KEY, document)],
                    certificate: None,
                };
                secrets.put(prepared.document.as_ref(), &cluster.owner(), wanted).await?;
            }
            let credentials = names::credentials_secret(&cluster.name);
            if !observed.secrets.contains(&credentials) {
                secrets.create_credentials(&cluster.owner()).await?;
            }
        }
    }
    token_reviews::bind(context, cluster, &mut saved.reviews).await
}

/// Removes the listener config but keeps its Secret. Brokers can then distinguish removed listeners from an
/// accidentally deleted Secret, which must not make them open a plaintext port.
async fn clear_config(secrets: &Secrets<'_>, cluster: &ResolvedCluster, name: &str) -> Result<(), Error> {
    let found = secrets.get(name).await?;
    if found.as_ref().is_none_or(|found| text(found, LISTENERS_KEY).is_none()) {
        return Ok(());
    }
    let wanted = DesiredSecret { name, component: Component::Listeners, data: Vec::new(), certificate: None };
    secrets.put(found.as_ref(), &cluster.owner(), wanted).await?;
    Ok(())
}

/// Cleans up the objects of a deleted cluster that Kubernetes does not garbage collect.
pub(crate) async fn clean_up(context: &Context, namespace: &str, name: &str, saved: &mut ListenersState) {
    token_reviews::unbind(context, namespace, name, &mut saved.reviews).await;
}
