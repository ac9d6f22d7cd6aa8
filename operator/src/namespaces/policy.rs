//! Whether a namespace may have topics and users of a cluster. Pure.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kube::core::{Selector, SelectorExt as _};
use milena_crds::KafkaCluster;

use super::plan::Refusal;
use crate::api::Scope;
use crate::watch::ObjectName;

/// A namespace.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Labelled {
    /// Its uid.
    pub uid: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
}

/// All namespaces.
#[derive(Clone, Debug, Default)]
pub struct Namespaces {
    /// By name.
    pub all: HashMap<String, Arc<Labelled>>,
    /// The operator may not read them.
    pub are_hidden: bool,
}

/// What a cluster says to a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permit {
    /// It may.
    Allowed,
    /// It may not: its users log in no more, and its topics stay as they are.
    Denied(Refusal),
    /// There is no such cluster.
    NoCluster(Refusal),
    /// There is no such namespace, or not yet in the watch.
    NoNamespace,
    /// It cannot be told: everything stays as it is.
    Unknown(Refusal),
}

/// Which namespaces one cluster allows.
pub struct Policy {
    /// Namespace and name of the KafkaCluster.
    pub name: ObjectName,
    /// The KafkaCluster.
    pub cluster: Option<Arc<KafkaCluster>>,
    selector: Option<Result<Selector, String>>,
    scope: Scope,
}

impl Policy {
    /// That of a cluster, under an operator that looks after the namespaces of `scope`.
    pub fn new(name: ObjectName, cluster: Option<Arc<KafkaCluster>>, scope: Scope) -> Self {
        let asked = cluster.as_ref().and_then(|cluster| cluster.spec.namespaces.as_ref());
        let selector = asked.map(|asked| Selector::try_from(asked.selector.clone()).map_err(|error| error.0));
        Self { name, cluster, selector, scope }
    }

    /// Whether labels of namespaces count.
    pub fn has_selector(&self) -> bool {
        self.selector.is_some()
    }

    /// The cluster as an original names it.
    pub fn reference(&self) -> String {
        format!("{}/{}", self.name.0, self.name.1)
    }

    /// What the cluster says to one of the namespaces.
    pub fn permit(&self, namespace: &str, namespaces: &Namespaces) -> Permit {
        let unwatched = |namespace: &str| {
            let is_watched = match &self.scope {
                Scope::All => true,
                Scope::Only(all) => all.iter().any(|one| one == namespace),
            };
            (!is_watched).then(|| {
                let message = format!(
                    "the operator does not look after the namespace {namespace}: add it to watchNamespaces of its chart"
                );
                Refusal::new("NamespaceNotWatched", message)
            })
        };
        if let Some(refusal) = unwatched(&self.name.0) {
            return Permit::Unknown(refusal);
        }
        if let Some(refusal) = unwatched(namespace) {
            return Permit::Denied(refusal);
        }
        if self.cluster.is_none() {
            let message = format!(
                "there is no KafkaCluster {}: create it, or name another as NAMESPACE/NAME in spec.cluster",
                self.reference()
            );
            return Permit::NoCluster(Refusal::new("ClusterNotFound", message));
        }
        if namespace == self.name.0 {
            return Permit::Allowed;
        }
        let denied = |why: String| {
            let message = format!(
                "the KafkaCluster {} does not allow the namespace {namespace}: {why}",
                self.reference()
            );
            Permit::Denied(Refusal::new("NamespaceNotAllowed", message))
        };
        match (&self.selector, namespaces.all.get(namespace)) {
            (None, _) => denied("give it a spec.namespaces.selector that takes this namespace".to_owned()),
            (Some(Err(error)), _) => {
                let message = format!(
                    "spec.namespaces.selector of the KafkaCluster {} cannot be read, correct it: {error}",
                    self.reference()
                );
                Permit::Unknown(Refusal::new("InvalidSelector", message))
            }
            _ if namespaces.are_hidden => {
                let message = "the operator may not read the labels of namespaces: install its roles anew, with the chart \
                               of its version, or let it get, list and watch namespaces";
                Permit::Unknown(Refusal::new("NoRightToNamespaces", message.to_owned()))
            }
            (Some(Ok(_)), None) => Permit::NoNamespace,
            (Some(Ok(selector)), Some(found)) if selector.matches(&found.labels) => Permit::Allowed,
            (Some(Ok(selector)), Some(_)) => {
                denied(format!("its spec.namespaces.selector asks for the labels {selector}"))
            }
        }
    }
}
