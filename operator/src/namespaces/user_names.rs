//! Decides which Kafka user names the KafkaUsers outside the cluster's namespace may use. Does no I/O.
//!
//! Each such KafkaUser is represented by a copy in the cluster's namespace, its *delegate*. Brokers combine
//! the ACLs of all KafkaUsers with the same user name, so a conflicting name must be rejected before the
//! delegate is created.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kube::ResourceExt as _;
use milena_auth::certificate::MappingRules;
use milena_crds::names::{CREATED_BY, restored_user};
use milena_crds::user::{GROUP_PREFIX, UserAuthenticationType};
use milena_crds::{KafkaClusterSpec, KafkaUser};
use milena_reasons::Reason;

use super::plan::Rejection;
use crate::delegates::{Delegate, original_of};
use crate::watch::{ObjectName, name_of};

/// Normalizes a name so that certificate and password users compare equal. The certificate of `alice` has the
/// subject `CN=alice`.
pub(crate) fn normalize(name: &str) -> String {
    name.strip_prefix("CN=").unwrap_or(name).trim().to_lowercase()
}

/// Returns whether the operator issues a certificate for the user.
pub(crate) fn gets_certificate(user: &KafkaUser) -> bool {
    user.spec.authentication.as_ref().is_some_and(|how| how.kind == UserAuthenticationType::Tls)
}

/// Returns whether a restore created this KafkaUser for the user `name`.
fn is_restored_as(user: &KafkaUser, name: &str) -> bool {
    user.spec.authentication.is_none()
        && user.annotations().contains_key(CREATED_BY)
        && user.name_any() == restored_user(user.cluster_name(), name)
}

/// A KafkaUser that occupies a Kafka user name.
#[derive(Clone)]
enum Holder<'a> {
    /// A KafkaUser in the cluster's namespace that is not a delegate.
    Own(&'a KafkaUser),
    /// A KafkaUser of another namespace, represented by its copy in the cluster's namespace. The `bool` is
    /// false if the original KafkaUser is gone and only the copy remains.
    Delegate(&'a Delegate<KafkaUser>, bool),
    /// A KafkaUser of another namespace whose user name was accepted, but whose copy in the cluster's
    /// namespace has not been created yet.
    New(ObjectName),
}

/// The user names in one cluster.
pub(crate) struct Names<'a> {
    super_users: HashSet<String>,
    passwords: &'a HashSet<String>,
    /// The listeners' rules for mapping certificate subjects to principals.
    mappings: Vec<MappingRules>,
    holders: HashMap<String, Vec<Holder<'a>>>,
}

impl<'a> Names<'a> {
    /// Collects the user names that are already in use in a cluster.
    ///
    /// `all` holds the KafkaUsers in the cluster's namespace. Copies of other namespaces' KafkaUsers are
    /// skipped here; see [`Self::add_delegate`]. `passwords` holds the names of the users whose password was
    /// set with Kafka's tools.
    pub(crate) fn new(
        cluster: &KafkaClusterSpec,
        all: &'a [Arc<KafkaUser>],
        passwords: &'a HashSet<String>,
    ) -> Self {
        let listeners = cluster.listeners.iter().flatten();
        let rules = listeners.filter_map(|one| one.authentication.as_ref()?.principal_mapping_rules.as_ref());
        let super_users = cluster.authorization.iter().flat_map(|authorization| &authorization.super_users);
        let mut names = Self {
            super_users: super_users
                .map(|name| normalize(name.strip_prefix("User:").unwrap_or(name)))
                .collect(),
            passwords,
            mappings: rules.filter_map(|rules| MappingRules::parse(rules).ok()).collect(),
            holders: HashMap::new(),
        };
        for user in all.iter().filter(|user| original_of(&***user).is_none()) {
            names.add(user, gets_certificate(user), &Holder::Own(user));
        }
        names
    }

    /// Marks the user names of a delegate, the copy of another namespace's KafkaUser, as in use.
    /// `has_original` is whether that KafkaUser still exists.
    pub(crate) fn add_delegate(&mut self, delegate: &'a Delegate<KafkaUser>, has_original: bool) {
        self.add(
            &delegate.object,
            delegate.record.has_certificate,
            &Holder::Delegate(delegate, has_original),
        );
    }

    /// Marks the user names of another namespace's KafkaUser as in use while its copy in the cluster's
    /// namespace is being created.
    pub(crate) fn add_original(&mut self, original: &KafkaUser) {
        self.add(original, gets_certificate(original), &Holder::New(name_of(original)));
    }

    fn add(&mut self, user: &KafkaUser, has_certificate: bool, holder: &Holder<'a>) {
        for name in self.aliases(user, has_certificate) {
            self.holders.entry(name).or_default().push(holder.clone());
        }
    }

    /// Returns every principal name that a user can have on the brokers.
    fn aliases(&self, user: &KafkaUser, has_certificate: bool) -> Vec<String> {
        let name = user.user_name();
        let subject = format!("CN={}", name.strip_prefix("CN=").unwrap_or(&name));
        let mapped =
            self.mappings.iter().filter(|_| has_certificate).filter_map(|rules| rules.user(&subject));
        mapped.chain([name]).map(|name| normalize(&name)).collect()
    }

    /// Returns whether a delegate (the copy of another namespace's KafkaUser) has the same user name as an
    /// ordinary KafkaUser in the cluster's namespace.
    pub(crate) fn is_shared(&self, delegate: &KafkaUser) -> bool {
        let holders = self.holders.get(&normalize(&delegate.user_name()));
        holders.into_iter().flatten().any(|holder| matches!(holder, Holder::Own(_)))
    }

    /// Checks whether a KafkaUser in `namespace` may use its Kafka user name, and returns the rejection if
    /// not. `delegate` is its copy in the cluster's namespace, if it already has one. `may_replace` tells whether the
    /// namespace may take over a restored user.
    pub(crate) fn check_name(
        &self,
        namespace: &str,
        user: &KafkaUser,
        delegate: Option<&Delegate<KafkaUser>>,
        may_replace: impl Fn(&KafkaUser) -> bool,
    ) -> Option<Rejection> {
        let name = user.user_name();
        let accounts = format!("system:serviceaccount:{namespace}:");
        let is_own_account = name.starts_with(&accounts) && user.spec.authentication.is_none();
        let no = |reason, why: String| Some(Rejection::new(reason, format!("the user {name} {why}")));
        if name.starts_with(GROUP_PREFIX) {
            return no(
                Reason::NameReserved,
                "is a group: create this KafkaUser in the cluster's namespace".to_owned(),
            );
        }
        for alias in self.aliases(user, gets_certificate(user)) {
            if self.super_users.contains(&alias) || matches!(alias.as_str(), "*" | "anonymous") {
                return no(
                    Reason::NameReserved,
                    "is reserved by the cluster: choose a different name".to_owned(),
                );
            }
            if alias.starts_with("system:") && !is_own_account {
                let why = format!(
                    "is reserved by Kubernetes: a namespace can only use {accounts}NAME, without \
                     spec.authentication"
                );
                return no(Reason::NameReserved, why);
            }
            if delegate.is_none() && self.passwords.contains(&alias) {
                return no(
                    Reason::NameTaken,
                    "already has a password that was set with Kafka's tools: choose a different name"
                        .to_owned(),
                );
            }
            let mut holders = self.holders.get(&alias).into_iter().flatten().filter(|holder| {
!matches!(holder, Holder::Own(own) if is_restored_as(own, &name) && may_replace(own))
});
            if let Some((space, holder)) = holders.find_map(|holder| holder.has_priority(namespace, delegate))
            {
                // A restore point does not say which namespace a user came from.
                let cluster = user.spec.cluster.rsplit('/').next().unwrap_or_default();
                let remedy = match holder == restored_user(cluster, &name) {
                    true => {
                        "a restore created it with ACLs that this namespace cannot grant. Take over its topics, or ask \
                         the cluster's administrator to delete it"
                    }
                    false => "choose a different name",
                };
                return no(Reason::NameTaken, format!("belongs to the KafkaUser {space}/{holder}: {remedy}"));
            }
        }
        None
    }
}

impl Holder<'_> {
    /// Decides who gets a user name that this holder has and that a competing KafkaUser in `namespace` wants.
    /// Returns the namespace and name of the holder's KafkaUser if the holder keeps the name, and `None` if
    /// the competitor may use it. `delegate` is the competitor's copy in the cluster's namespace, if it
    /// already has one.
    fn has_priority(&self, namespace: &str, delegate: Option<&Delegate<KafkaUser>>) -> Option<ObjectName> {
        let age = |one: &Delegate<KafkaUser>| (one.object.creation_timestamp(), one.object.name_any());
        match self {
            // The holder is a KafkaUser in the cluster's namespace, which normally wins. The exception is if
            // the competing KafkaUser already has its copy there and the holder has no `spec.authentication`.
            // The holder then only grants more ACLs to the competitor's user. With `spec.authentication`, the
            // holder would be a separate user, and the other namespace must not get its ACLs.
            Self::Own(own) => {
                (delegate.is_none() || own.spec.authentication.is_some()).then(|| name_of(*own))
            }
            Self::Delegate(other, has_original) => {
                let is_older = delegate.is_none_or(|delegate| age(other) < age(delegate));
                (is_older && (*has_original || other.of.0 != namespace)).then(|| other.of.clone())
            }
            Self::New(other) => delegate.is_none().then(|| other.clone()),
        }
    }
}
