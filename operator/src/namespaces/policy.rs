//! Decides whether a namespace may have topics and users in a cluster. Does no I/O.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kube::core::{Selector, SelectorExt as _};
use milena_crds::v1alpha1::KafkaCluster;
use milena_reasons::Reason;

use super::plan::Rejection;
use crate::api::Scope;
use crate::watch::ObjectName;

/// The metadata of a namespace.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NamespaceMetadata {
    /// UID of the namespace.
    pub uid: String,
    /// Labels of the namespace.
    pub labels: BTreeMap<String, String>,
}

/// All namespaces.
#[derive(Clone, Debug, Default)]
pub(crate) struct Namespaces {
    /// Namespaces by name.
    pub all: HashMap<String, Arc<NamespaceMetadata>>,
    /// Whether the operator lacks permission to read namespaces.
    pub is_forbidden: bool,
}

/// Whether a cluster accepts a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Permit {
    /// The namespace is allowed.
    Allowed,
    /// The namespace is not allowed. Its users lose access, and its topics stay unchanged.
    Denied(Rejection),
    /// The cluster does not exist.
    NoCluster(Rejection),
    /// The namespace does not exist, or the watch has not delivered it yet.
    NoNamespace,
    /// The operator cannot determine whether the namespace is allowed, so its topics and users stay
    /// unchanged.
    Unknown(Rejection),
}

/// The namespaces that one cluster allows.
pub(crate) struct Policy {
    /// Namespace and name of the KafkaCluster.
    pub name: ObjectName,
    /// The KafkaCluster, or None if it does not exist or is being deleted.
    pub cluster: Option<Arc<KafkaCluster>>,
    selector: Option<Result<Selector, String>>,
    scope: Scope,
}

impl Policy {
    /// Creates a cluster's policy for an operator that watches `scope`.
    pub(crate) fn new(name: ObjectName, cluster: Option<Arc<KafkaCluster>>, scope: Scope) -> Self {
        let requested = cluster.as_ref().and_then(|cluster| cluster.spec.namespaces.as_ref());
        let selector = requested
            .map(|requested| Selector::try_from(requested.selector.clone()).map_err(|error| error.0));
        Self { name, cluster, selector, scope }
    }

    /// Returns whether the policy depends on namespace labels.
    pub(crate) fn has_selector(&self) -> bool {
        self.selector.is_some()
    }

    /// Returns the cluster as `NAMESPACE/NAME`.
    pub(crate) fn reference(&self) -> String {
        format!("{}/{}", self.name.0, self.name.1)
    }

    /// Returns whether the cluster accepts a namespace.
    pub(crate) fn permit(&self, namespace: &str, namespaces: &Namespaces) -> Permit {
        let unwatched = |namespace: &str| {
            let is_watched = match &self.scope {
                Scope::All => true,
                Scope::Only(all) => all.iter().any(|one| one == namespace),
            };
            (!is_watched).then(|| {
                let message = format!(
                    "the operator does not watch the namespace {namespace}: add it to watchNamespaces in \
                     the operator's chart"
                );
                Rejection::new(Reason::NamespaceNotWatched, message)
            })
        };
        if let Some(rejection) = unwatched(&self.name.0) {
            return Permit::Unknown(rejection);
        }
        if let Some(rejection) = unwatched(namespace) {
            return Permit::Denied(rejection);
        }
        if self.cluster.is_none() {
            let message = format!(
                "there is no KafkaCluster {}: create it, or set spec.cluster to another NAMESPACE/NAME",
                self.reference()
            );
            return Permit::NoCluster(Rejection::new(Reason::ClusterNotFound, message));
        }
        if namespace == self.name.0 {
            return Permit::Allowed;
        }
        let denied = |why: String| {
            let message = format!(
                "the KafkaCluster {} does not allow the namespace {namespace}: {why}",
                self.reference()
            );
            Permit::Denied(Rejection::new(Reason::NamespaceNotAllowed, message))
        };
        match (&self.selector, namespaces.all.get(namespace)) {
            (None, _) => denied("set a spec.namespaces.selector that matches this namespace".to_owned()),
            (Some(Err(error)), _) => {
                let message = format!(
                    "spec.namespaces.selector of the KafkaCluster {} is invalid: {error}",
                    self.reference()
                );
                Permit::Unknown(Rejection::new(Reason::InvalidSelector, message))
            }
            _ if namespaces.is_forbidden => {
                let message = "the operator has no permission to read namespace labels: reinstall its RBAC roles with \
                     the matching chart version, or allow it to get, list and watch namespaces";
                Permit::Unknown(Rejection::new(Reason::NoRightToNamespaces, message.to_owned()))
            }
            (Some(Ok(_)), None) => Permit::NoNamespace,
            (Some(Ok(selector)), Some(found)) if selector.matches(&found.labels) => Permit::Allowed,
            (Some(Ok(selector)), Some(_)) => {
                denied(format!("its spec.namespaces.selector requires the labels {selector}"))
            }
        }
    }
}
