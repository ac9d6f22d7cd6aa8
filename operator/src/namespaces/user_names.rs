//! Which names of users a namespace can have. Pure.
//!
//! Brokers add up the rights of all KafkaUsers of one name, so a name is refused before its delegate is made.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kube::ResourceExt as _;
use milena_auth::certificate::MappingRules;
use milena_crds::user::UserAuthenticationType;
use milena_crds::{KafkaClusterSpec, KafkaUser};

use super::plan::{NAME_TAKEN, Refusal};
use crate::delegates::{Delegate, original_of};
use crate::watch::{ObjectName, name_of};

/// The name without what tells a certificate's user from a password's: the certificate for `alice` says `CN=alice`.
pub fn fold(name: &str) -> String {
    name.strip_prefix("CN=").unwrap_or(name).trim().to_lowercase()
}

/// Whether the operator makes the user a certificate.
pub fn gets_certificate(user: &KafkaUser) -> bool {
    user.spec.authentication.as_ref().is_some_and(|how| how.kind == UserAuthenticationType::Tls)
}

/// What has a name.
#[derive(Clone)]
enum Holder<'a> {
    /// A KafkaUser of the cluster's own.
    Own(&'a KafkaUser),
    /// A delegate, and whether its original is there.
    Delegate(&'a Delegate<KafkaUser>, bool),
    /// An original whose delegate is about to be made.
    New(ObjectName),
}

/// The names of one cluster's users.
pub struct Names<'a> {
    super_users: HashSet<String>,
    passwords: &'a HashSet<String>,
    /// How listeners make users of the subjects of certificates.
    mappings: Vec<MappingRules>,
    holders: HashMap<String, Vec<Holder<'a>>>,
}

impl<'a> Names<'a> {
    /// Those of `all` KafkaUsers in the cluster's namespace but delegates, and of users with `passwords` from Kafka's tools.
    pub fn new(
        cluster: &KafkaClusterSpec,
        all: &'a [Arc<KafkaUser>],
        passwords: &'a HashSet<String>,
    ) -> Self {
        let listeners = cluster.listeners.iter().flatten();
        let rules = listeners.filter_map(|one| one.authentication.as_ref()?.principal_mapping_rules.as_ref());
        let super_users = cluster.authorization.iter().flat_map(|authorization| &authorization.super_users);
        let mut names = Self {
            super_users: super_users.map(|name| fold(name.strip_prefix("User:").unwrap_or(name))).collect(),
            passwords,
            mappings: rules.filter_map(|rules| MappingRules::parse(rules).ok()).collect(),
            holders: HashMap::new(),
        };
        for user in all.iter().filter(|user| original_of(&***user).is_none()) {
            names.add(user, gets_certificate(user), &Holder::Own(user));
        }
        names
    }

    /// Counts a delegate in.
    pub fn add_delegate(&mut self, delegate: &'a Delegate<KafkaUser>, has_original: bool) {
        self.add(
            &delegate.object,
            delegate.record.has_certificate,
            &Holder::Delegate(delegate, has_original),
        );
    }

    /// Counts an original in that gets a delegate now.
    pub fn add_original(&mut self, original: &KafkaUser) {
        self.add(original, gets_certificate(original), &Holder::New(name_of(original)));
    }

    fn add(&mut self, user: &KafkaUser, has_certificate: bool, holder: &Holder<'a>) {
        for name in self.aliases(user, has_certificate) {
            self.holders.entry(name).or_default().push(holder.clone());
        }
    }

    /// Every name by which brokers may know a user.
    fn aliases(&self, user: &KafkaUser, has_certificate: bool) -> Vec<String> {
        let name = user.user_name();
        let subject = format!("CN={}", name.strip_prefix("CN=").unwrap_or(&name));
        let mapped =
            self.mappings.iter().filter(|_| has_certificate).filter_map(|rules| rules.user(&subject));
        mapped.chain([name]).map(|name| fold(&name)).collect()
    }

    /// Whether a KafkaUser of the cluster's own has the name of a delegate, too.
    pub fn is_shared(&self, delegate: &KafkaUser) -> bool {
        let holders = self.holders.get(&fold(&delegate.user_name()));
        holders.into_iter().flatten().any(|holder| matches!(holder, Holder::Own(_)))
    }

    /// Why the user of a namespace cannot have its name. `delegate` is the one that it has already.
    pub fn refuse(
        &self,
        namespace: &str,
        user: &KafkaUser,
        delegate: Option<&Delegate<KafkaUser>>,
    ) -> Option<Refusal> {
        let name = user.user_name();
        let accounts = format!("system:serviceaccount:{namespace}:");
        let is_own_account = name.starts_with(&accounts) && user.spec.authentication.is_none();
        let no = |reason, why: String| Some(Refusal::new(reason, format!("the user {name} {why}")));
        for alias in self.aliases(user, gets_certificate(user)) {
            if self.super_users.contains(&alias) || matches!(alias.as_str(), "*" | "anonymous") {
                return no("NameReserved", "is the cluster's own: take another name".to_owned());
            }
            if alias.starts_with("system:") && !is_own_account {
                let why = format!(
                    "is Kubernetes' own: a namespace can name {accounts}NAME, without spec.authentication"
                );
                return no("NameReserved", why);
            }
            if delegate.is_none() && self.passwords.contains(&alias) {
                return no(
                    NAME_TAKEN,
                    "has a password that was set with Kafka's tools: take another name".to_owned(),
                );
            }
            let mut holders = self.holders.get(&alias).into_iter().flatten();
            if let Some((space, holder)) = holders.find_map(|holder| holder.goes_before(namespace, delegate))
            {
                return no(
                    NAME_TAKEN,
                    format!("belongs to the KafkaUser {space}/{holder}: take another name"),
                );
            }
        }
        None
    }
}

impl Holder<'_> {
    /// The holder's name, if it keeps a user of that namespace, with that delegate, from the name.
    fn goes_before(&self, namespace: &str, delegate: Option<&Delegate<KafkaUser>>) -> Option<ObjectName> {
        let age = |one: &Delegate<KafkaUser>| (one.object.creation_timestamp(), one.object.name_any());
        match self {
            // A later one without a login gives further rights. One with a login is another user, whose rights the namespace
            // must not get.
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
