//! Listeners: from `spec.listeners`, the Secrets that it names and the addresses of nodes and load balancers to the one document by
//! which brokers serve clients.
//!
//! Brokers take up a change of it while they run. A certificate that cannot be used never gets there: the one before stays, and a
//! condition says why.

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

/// Whether clients are served as the KafkaCluster asks.
pub const LISTENERS: &str = "Listeners";
/// How soon a Secret of the user's that has changed is noticed.
const SECRETS: Duration = Duration::from_secs(15);
/// The longest wait between two looks at how long certificates are still good.
const LONGEST: Duration = Duration::from_secs(3600);

/// What is remembered from round to round.
#[derive(Default)]
pub struct Memory {
    nodes: pod_locations::Nodes,
    reviews: token_reviews::Memory,
    /// The cluster has no listeners of its own any more, and brokers were told.
    is_withdrawn: bool,
    /// The operator has the right to Secrets, or cannot have it.
    has_asked: bool,
}

/// What was found out about a cluster's listeners.
#[derive(Default)]
pub struct Prepared {
    /// What brokers are to serve, and what stands in the way.
    pub plan: Plan,
    /// The certificates of the cluster's authority, where it has one.
    pub authority: Option<String>,
    /// Where the brokers' pods are, where clients come from outside.
    pub places: Vec<Place>,
    /// What brokers serve now.
    pub before: Option<ServedListeners>,
    /// The Secret with that.
    pub document: Option<Secret>,
    /// The operator may not read Secrets.
    pub without_rights: bool,
    /// The authority is the user's, and nobody is told when it is renewed.
    pub has_own_authority: bool,
}

impl Prepared {
    /// The first thing that keeps clients from connecting.
    pub fn problem(&self) -> Option<Invalid> {
        let trouble = self.plan.troubles.iter().find(|trouble| trouble.is_unserved)?;
        Some(Invalid { reason: trouble.reason, message: trouble.message.clone() })
    }

    /// When to look again if nothing happens.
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

/// Finds out what brokers are to serve. `None`: the cluster has no listeners of its own.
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
    let has_own_authority = !observed.secrets.contains(&names::authority_secret(&cluster.name));
    Ok(Some(Prepared { plan, authority, places, before, document, without_rights: false, has_own_authority }))
}

fn parse(live: &DynamicObject) -> Option<Service> {
    live.clone().try_parse().ok()
}

/// Nothing can be said of listeners without the right to read Secrets.
fn refused(reason: &str) -> Prepared {
    let message = format!(
        "spec.listeners has no effect, for the operator may not read Secrets: install its roles anew, with the chart of its \
         version ({reason})"
    );
    let trouble = Trouble { reason: "NoRightToSecrets", message, is_unserved: true };
    let plan = Plan { troubles: vec![trouble], ..Plan::default() };
    Prepared { plan, without_rights: true, ..Prepared::default() }
}

/// The condition of type Listeners, which is there only while something is not as the KafkaCluster asks.
pub fn condition(cluster: &KafkaCluster, prepared: &Prepared) -> Option<Condition> {
    let first = prepared.plan.troubles.first()?;
    let all: Vec<&str> = prepared.plan.troubles.iter().map(|trouble| trouble.message.as_str()).collect();
    Some(status::condition(cluster, LISTENERS, "False", first.reason, all.join("; ")))
}

/// Gives brokers the document, or takes it back where the cluster has no listeners of its own.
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
                tracing::info!(
                    namespace = cluster.namespace,
                    name,
                    "writing how brokers are to serve clients"
                );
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

/// Takes the document out of its Secret, which stays: brokers can tell that from a Secret that somebody has deleted by mistake, for
/// which no port is to be opened in plain text.
async fn withdraw(secrets: &Secrets<'_>, cluster: &Resolved, name: &str) -> Result<(), Error> {
    let found = secrets.get(name).await?;
    if found.as_ref().is_none_or(|found| text(found, LISTENERS_KEY).is_none()) {
        return Ok(());
    }
    let wanted = Wanted { name, component: Component::Listeners, data: Vec::new(), certificate: None };
    secrets.put(found.as_ref(), &cluster.owner(), wanted).await?;
    Ok(())
}

/// Takes away what does not go by itself with a cluster that is gone.
pub async fn forget(context: &Context, namespace: &str, name: &str, memory: &mut Memory) {
    token_reviews::unbind(context, namespace, name, &mut memory.reviews).await;
}
