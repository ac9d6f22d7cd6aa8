//! Users as brokers go by them: what they may do, how much they may use, and what their passwords are checked against.

use std::sync::Arc;

use imbl::{HashMap, OrdMap, OrdSet};
use kube::ResourceExt as _;
use milena_auth::acl::{AclRule, Acls};
use milena_crds::{
    KafkaClusterSpec, KafkaUser, KafkaUserSpec,
    credentials::UserCredentials,
    user::{Authorization, SharedQuotas},
};

/// All users, and what the KafkaCluster says of them. A change makes a new one that shares the rest with the old one.
#[derive(Clone, Debug, Default)]
pub struct Users {
    /// Who needs no rights; none where everybody may do everything.
    pub authorization: Option<Arc<Authorization>>,
    /// Quotas that belong to no single user.
    pub quotas: Arc<SharedQuotas>,
    /// The KafkaUsers, by the name of the object.
    pub objects: OrdMap<Arc<str>, Arc<User>>,
    /// What users may do.
    pub acls: Acls,
    /// What passwords are checked against, by Kafka's name of the user.
    pub credentials: OrdMap<Arc<str>, Arc<UserCredentials>>,
    /// The names of each user's objects, by Kafka's name of the user: mostly one.
    pub by_user: HashMap<Arc<str>, OrdSet<Arc<str>>>,
    /// How many of the objects have quotas.
    pub limited: usize,
}

/// A KafkaUser as brokers go by it.
#[derive(Clone, Debug, PartialEq)]
pub struct User {
    /// Kafka's name of the user.
    pub name: Arc<str>,
    /// What the object asks for.
    pub spec: KafkaUserSpec,
}

impl Users {
    /// Takes over what a KafkaCluster says; answers whether that is new.
    pub fn apply_cluster(&mut self, spec: &KafkaClusterSpec) -> bool {
        let nothing = SharedQuotas::default();
        self.set_shared(spec.authorization.as_ref(), spec.quotas.as_ref().unwrap_or(&nothing))
    }

    /// Puts other things in the place of what belongs to no single user; answers whether they are new.
    pub fn set_shared(&mut self, authorization: Option<&Authorization>, quotas: &SharedQuotas) -> bool {
        if self.authorization.as_deref() == authorization && *self.quotas == *quotas {
            return false;
        }
        self.authorization = authorization.cloned().map(Arc::new);
        self.quotas = Arc::new(quotas.clone());
        true
    }

    /// Takes in a KafkaUser that was made or changed; answers whether that says anything new.
    pub fn apply(&mut self, object: &KafkaUser) -> bool {
        let name = Arc::from(object.name_any());
        let user = User { name: Arc::from(object.user_name()), spec: object.spec.clone() };
        let former = self.objects.get(&name).cloned();
        if former.as_deref() == Some(&user) {
            return false;
        }
        if let Some(former) = former.as_ref().filter(|former| former.name != user.name) {
            self.leave(&former.name, &name);
        }
        let had_quotas = former.is_some_and(|former| has_quotas(&former.spec));
        self.limited += usize::from(has_quotas(&user.spec));
        self.limited -= usize::from(had_quotas);
        let user = Arc::new(user);
        self.by_user.entry(user.name.clone()).or_default().insert(name.clone());
        self.objects.insert(name, user.clone());
        self.index(&user.name);
        true
    }

    /// Forgets a KafkaUser; answers whether it was there.
    pub fn remove(&mut self, object: &str) -> bool {
        let Some(former) = self.objects.remove(object) else { return false };
        self.limited -= usize::from(has_quotas(&former.spec));
        self.leave(&former.name, object);
        self.index(&former.name);
        true
    }

    fn leave(&mut self, user: &Arc<str>, object: &str) {
        let is_last = self.by_user.get_mut(user).is_none_or(|objects| {
            objects.remove(object);
            objects.is_empty()
        });
        if is_last {
            self.by_user.remove(user);
        }
        self.index(user);
    }

    /// The rules of all objects of a user count.
    fn index(&mut self, user: &str) {
        let rules = self.of_user(user).flat_map(|(_, user)| acls(&user.spec)).cloned().collect();
        self.acls.set(user, rules);
    }

    /// Whether anybody's use of brokers is limited.
    pub fn has_quotas(&self) -> bool {
        self.limited > 0 || *self.quotas != SharedQuotas::default()
    }

    /// The objects of a user, by Kafka's name.
    pub fn of_user(&self, user: &str) -> impl Iterator<Item = (&Arc<str>, &Arc<User>)> {
        let names = self.by_user.get(user).into_iter().flatten();
        names.filter_map(|name| self.objects.get_key_value(name))
    }

    /// Puts what all passwords are checked against in the place of what was known; answers whether that is new.
    pub fn set_credentials(&mut self, all: impl Iterator<Item = UserCredentials>) -> bool {
        let new = all.map(|one| (Arc::from(one.user.as_str()), Arc::new(one))).collect();
        let is_new = self.credentials != new;
        self.credentials = new;
        is_new
    }
}

fn has_quotas(spec: &KafkaUserSpec) -> bool {
    spec.quotas.is_some() || !spec.quotas_by_client.is_empty()
}

/// The rules of a KafkaUser.
pub fn acls(spec: &KafkaUserSpec) -> &[AclRule] {
    spec.authorization.as_ref().map(|authorization| authorization.acls.as_slice()).unwrap_or_default()
}
