//! Builds the listener config that brokers serve, from `spec.listeners`, the referenced Secrets, and the
//! addresses of nodes and load balancers. The result is one JSON document in the listeners Secret.
//!
//! Brokers apply changes without a restart. An invalid certificate is never published: the previous
//! certificate stays in use, and a condition reports the problem.

mod addresses;
mod plan;
mod pod_locations;
mod token_reviews;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::core::DynamicObject;
use milena_crds::KafkaCluster;
use milena_crds::listeners::{LISTENERS_KEY, ListenerType, ServedListeners};
use milena_crds::names;

use super::validate::{Invalid, Resolved};
use super::{Observed, build, status};
use crate::ca;
use crate::clock::unix_time;
use crate::context::Context;
use crate::error::Error;
use crate::secrets::{Component, Secrets, Wanted, rbac, text};

pub use plan::{Plan, Trouble};
pub use pod_locations::Place;
pub use token_reviews::sweep;

/// Condition type: whether the listeners are served as specified.
pub const LISTENERS: &str = "Listeners";
/// Polling interval for user-provided Secrets.
const SECRETS: Duration = Duration::from_secs(15);
/// Maximum interval between certificate expiry checks.
const LONGEST: Duration = Duration::from_secs(3600);

/// State that is kept between reconciles.
#[derive(Default)]
pub struct Memory {
    nodes: pod_locations::Nodes,
    reviews: token_reviews::Memory,
    /// Whether the listener config was cleared after `spec.listeners` was removed.
    is_withdrawn: bool,
    /// Whether the operator has already tried to obtain access to Secrets.
    has_asked: bool,
}

/// The resolved listeners of a cluster.
#[derive(Default)]
pub struct Prepared {
    /// The listener config and its problems.
    pub plan: Plan,
    /// The certificates of the cluster CA, if there is a CA.
    pub authority: Option<String>,
    /// The brokers' pods, if the cluster has external listeners.
    pub places: Vec<Place>,
    /// The listener config that brokers currently serve.
    pub before: Option<ServedListeners>,
    /// The Secret that holds the current listener config.
    pub document: Option<Secret>,
    /// Whether the operator lacks permission to read Secrets.
    pub without_rights: bool,
    /// Whether the user provides the CA. Its Secret is not watched, so renewals must be polled for.
    pub has_own_authority: bool,
}

impl Prepared {
    /// Returns the first problem that prevents clients from connecting.
    pub fn problem(&self) -> Option<Invalid> {
        let trouble = self.plan.troubles.iter().find(|trouble| trouble.is_unserved)?;
        Some(Invalid { reason: trouble.reason, message: trouble.message.clone() })
    }

    /// Returns the delay until the next reconcile if no event arrives.
    pub fn next_look(&self, cluster: &Resolved) -> Duration {
        let has_secrets =
            cluster.spec.listeners.iter().flatten().any(|one| !plan::secrets_of(one).is_empty());
        if has_secrets || self.without_rights || self.has_own_authority {
            return SECRETS;
        }
        let seconds = u64::try_from(self.plan.renewal.saturating_sub(unix_time())).unwrap_or(0);
        Duration::from_secs(seconds).clamp(SECRETS, LONGEST)
    }
}

/// Resolves the listener config. Returns None if `spec.listeners` is unset.
pub async fn prepare(
    context: &Context,
    observed: &Observed,
    cluster: &Resolved,
    memory: &mut Memory,
) -> Result<Option<Prepared>, Error> {
    if !memory.has_asked {
        rbac::obtain(context, &cluster.owner()).await?;
        memory.has_asked = true;
    }
    let Some(listeners) = &cluster.spec.listeners else { return Ok(None) };
    let secrets = Secrets::new(context, &cluster.namespace);
    let document = match secrets.get(&names::listeners_secret(&cluster.name)).await {
        Ok(secret) => secret,
        Err(Error::Refused(reason)) => {
            memory.has_asked = false;
            return Ok(Some(refused(&reason)));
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
                Err(Error::Refused(reason)) => return Ok(Some(refused(&reason))),
                Err(error) => return Err(error),
            };
        }
    }
    let now = unix_time();
    let (authority, broken) = match ca::keep(context, &cluster.owner(), now).await? {
        Ok(authority) => (Some(authority), None),
        Err(why) => (None, Some(why)),
    };
    let places = match cluster.outside_listeners().next() {
        Some(_) => pod_locations::find(context, cluster).await?,
        None => Vec::new(),
    };
    let mut outside = BTreeMap::new();
    for listener in cluster.outside_listeners() {
        let named = |name| observed.owned.get(&("services".to_owned(), name)).and_then(|live| parse(live));
        let service = named(names::external_service(&cluster.name, &listener.name));
        let found = match listener.kind {
            ListenerType::NodePort => {
                let hosts = memory.nodes.hosts(context, &places).await;
                addresses::of_node_ports(cluster, service.as_ref(), &hosts)
            }
            _ => addresses::of_load_balancer(cluster, service.as_ref(), |broker| {
                let is_own = build::has_service_for_each_broker(listener);
                is_own.then(|| named(build::service_of_broker(cluster, listener, broker))).flatten()
            }),
        };
        outside.insert(listener.name.clone(), found);
    }
    let material = plan::Material {
        authority: authority.as_ref(),
        broken: broken.as_deref(),
        secrets: &given,
        before: before.as_ref(),
        outside: &outside,
        now,
    };
    let plan = plan::plan(cluster, &material);
    let authority = authority.map(|authority| authority.certificates().to_owned());
    let has_own_authority = !observed.secrets.contains(&names::ca_secret(&cluster.name));
    Ok(Some(Prepared { plan, authority, places, before, document, without_rights: false, has_own_authority }))
}

fn parse(live: &DynamicObject) -> Option<Service> {
    live.clone().try_parse().ok()
}

/// Returns the result for an operator that may not read Secrets.
fn refused(reason: &str) -> Prepared {
    let message = format!(
        "spec.listeners is ignored because the operator has no permission to read Secrets: reinstall its \
         RBAC roles with the matching chart version ({reason})"
    );
    let trouble = Trouble { reason: "NoRightToSecrets", message, is_unserved: true };
    let plan = Plan { troubles: vec![trouble], ..Plan::default() };
    Prepared { plan, without_rights: true, ..Prepared::default() }
}

/// Returns the `Listeners` condition, which is only present while there is a problem.
pub fn condition(cluster: &KafkaCluster, prepared: &Prepared) -> Option<Condition> {
    let first = prepared.plan.troubles.first()?;
    let all: Vec<&str> = prepared.plan.troubles.iter().map(|trouble| trouble.message.as_str()).collect();
    Some(status::condition(cluster, LISTENERS, "False", first.reason, all.join("; ")))
}

/// Writes the listener config to its Secret, or clears it if `spec.listeners` is unset.
pub async fn publish(
    context: &Context,
    observed: &Observed,
    cluster: &Resolved,
    prepared: Option<&Prepared>,
    memory: &mut Memory,
) -> Result<(), Error> {
    let secrets = Secrets::new(context, &cluster.namespace);
    let name = names::listeners_secret(&cluster.name);
    match prepared {
        None if observed.secrets.contains(&name) && !memory.is_withdrawn => {
            withdraw(&secrets, cluster, &name).await?;
            memory.is_withdrawn = true;
        }
        None => {}
        Some(prepared) if prepared.without_rights => return Ok(()),
        Some(prepared) => {
            memory.is_withdrawn = false;
            if prepared.before.as_ref() != Some(&prepared.plan.served) {
                let document = serde_json::to_string(&prepared.plan.served)?;
                tracing::info!(namespace = cluster.namespace, name, "writing the listener config");
                let wanted = Wanted {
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
    token_reviews::bind(context, cluster, &mut memory.reviews).await
}

/// Removes the listener config but keeps its Secret. Brokers can then tell this from an accidentally deleted
/// Secret, which must not make them open a plaintext port.
async fn withdraw(secrets: &Secrets<'_>, cluster: &Resolved, name: &str) -> Result<(), Error> {
    let found = secrets.get(name).await?;
    if found.as_ref().is_none_or(|found| text(found, LISTENERS_KEY).is_none()) {
        return Ok(());
    }
    let wanted = Wanted { name, component: Component::Listeners, data: Vec::new(), certificate: None };
    secrets.put(found.as_ref(), &cluster.owner(), wanted).await?;
    Ok(())
}

/// Cleans up the objects of a deleted cluster that Kubernetes does not garbage collect.
pub async fn forget(context: &Context, namespace: &str, name: &str, memory: &mut Memory) {
    token_reviews::unbind(context, namespace, name, &mut memory.reviews).await;
}
