//! Authorization. Each request checks [`Permissions`], which the connection caches until the ACLs or the principal
//! change. A decision is a lookup in the ACLs of the KafkaUsers and, for Kubernetes identities, in cached
//! RBAC results.

mod kubernetes;
mod saved_grants;

use std::{
    collections::{BTreeSet, HashSet},
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use kafka_protocol::ResponseError;
use milena_auth::{
    Principal,
    acl::{
        ANY_NAME, AclOperation, AclResourceType, Binding, Operations, UserAcls, Verdict, user_of_principal,
    },
};
use milena_control::{Refusal, cluster::Users};
use milena_coordinators::groups::consumer::Viewer;
use milena_net::Peer;
use tokio::runtime::Handle;

use crate::audit::AuditLog;
pub use kubernetes::RbacAuthorizer;
pub(crate) use kubernetes::RbacGrants;

/// The authorizer of one broker.
#[derive(Default)]
pub struct Authorizer {
    /// The current authorization config, or `None` while authorization is disabled.
    access: ArcSwapOption<AuthorizationConfig>,
    kubernetes: ArcSwapOption<RbacAuthorizer>,
    audit_log: Arc<AuditLog>,
}

/// A snapshot of the authorization config.
#[derive(Debug)]
struct AuthorizationConfig {
    users: Arc<Users>,
    super_users: HashSet<String>,
    /// Whether everyone may access a resource that has no ACL (`allow.everyone.if.no.acl.found`).
    open: bool,
}

/// A connection's cache of its client's permissions.
#[derive(Debug, Default)]
pub(crate) struct CachedPermissions(ArcSwapOption<ClientPermissions>);

/// A snapshot of a client's permissions.
#[derive(Clone, Debug, Default)]
pub struct Permissions(Option<Arc<ClientPermissions>>);

/// The permissions of a client that is subject to authorization.
#[derive(Debug)]
struct ClientPermissions {
    /// A unique number that identifies this snapshot of the client's permissions.
    number: u64,
    access: Arc<AuthorizationConfig>,
    principal: Arc<Principal>,
    address: SocketAddr,
    audit_log: Arc<AuditLog>,
    rules: UserAcls,
    is_super: bool,
    granted: Option<Arc<RbacGrants>>,
}

/// Version of a client's permissions. Decisions cached under a different version may be stale.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PermissionsVersion(u64, u64);

/// Returns Kafka's authorization error for a resource type.
pub fn unauthorized(kind: AclResourceType) -> Refusal {
    let (code, message) = match kind {
        AclResourceType::Topic => (ResponseError::TopicAuthorizationFailed, "Topic authorization failed."),
        AclResourceType::Group => (ResponseError::GroupAuthorizationFailed, "Group authorization failed."),
        AclResourceType::Cluster => {
            (ResponseError::ClusterAuthorizationFailed, "Cluster authorization failed.")
        }
        AclResourceType::TransactionalId => {
            (ResponseError::TransactionalIdAuthorizationFailed, "Transactional Id authorization failed.")
        }
    };
    Refusal::new(code, message)
}

impl Authorizer {
    /// Creates an authorizer that records denials in `audit_log`. It allows everything until authorization is
    /// configured.
    pub(crate) fn new(audit_log: Arc<AuditLog>) -> Authorizer {
        Authorizer { audit_log, ..Authorizer::default() }
    }

    /// Replaces the authorizer's ACLs and super users with those in `users`. If `open` is true, resources
    /// without any ACL are accessible to everyone.
    pub fn follow(&self, users: &Arc<Users>, open: bool) {
        let same =
            |access: &Arc<AuthorizationConfig>| Arc::ptr_eq(&access.users, users) && access.open == open;
        let known = self.access.load();
        if known.as_ref().map_or_else(|| users.authorization.is_none(), same) {
            return;
        }
        let access = users.authorization.as_ref().map(|authorization| {
            let name = |user: &String| user_of_principal(user).unwrap_or(user).to_owned();
            let super_users = authorization.super_users.iter().map(name).collect();
            Arc::new(AuthorizationConfig { users: users.clone(), super_users, open })
        });
        self.access.store(access);
    }

    /// Enables Kubernetes RBAC in addition to ACLs.
    pub fn ask_kubernetes(&self, kubernetes: Arc<RbacAuthorizer>) {
        self.kubernetes.store(Some(kubernetes));
    }

    /// Returns the cached RBAC grants of connected users as ACL bindings.
    pub fn granted(&self) -> Vec<Binding> {
        self.kubernetes.load().as_ref().map(|authorizer| authorizer.allowed()).unwrap_or_default()
    }

    /// Returns a client's permissions from the cache `kept`, which is refreshed after the ACLs or the
    /// principal change.
    pub(super) fn of(&self, peer: &Peer, kept: &CachedPermissions) -> Permissions {
        let access = self.access.load();
        let Some(access) = access.as_ref() else { return Permissions::default() };
        // Brokers of this cluster and its operator may do everything.
        if peer.member.get().is_some() {
            return Permissions::default();
        }
        let (known, principal) = (kept.0.load(), peer.principal.load());
        if let Some(limited) = known.as_ref()
            && Arc::ptr_eq(&limited.access, access)
            && Arc::ptr_eq(&limited.principal, &principal)
        {
            return Permissions(Some(limited.clone()));
        }
        static NUMBERS: AtomicU64 = AtomicU64::new(1);
        let kubernetes = self.kubernetes.load();
        // Apply Kubernetes RBAC only to principals that Kubernetes authenticated. Only those have groups. A
        // Kafka user therefore gains no permissions by having the same name as a Kubernetes identity.
        let is_known = !principal.groups().is_empty();
        let limited = Arc::new(ClientPermissions {
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
            access: access.clone(),
            principal: Arc::clone(&principal),
            address: peer.remote,
            audit_log: self.audit_log.clone(),
            rules: access.users.acls.of_principal(&principal),
            is_super: principal.acl_names().any(|name| access.super_users.contains(name)),
            granted: kubernetes
                .as_ref()
                .filter(|_| is_known)
                .map(|authorizer| authorizer.granted_to(&principal)),
        });
        kept.0.store(Some(limited.clone()));
        Permissions(Some(limited))
    }
}

impl ClientPermissions {
    fn host(&self) -> IpAddr {
        self.address.ip().to_canonical()
    }

    /// Returns whether the resource is accessible to everyone because no ACL matches it.
    fn is_open(&self, kind: AclResourceType, name: &str) -> bool {
        self.access.open && !self.access.users.acls.has_rule_for(kind, name)
    }
}

impl Permissions {
    /// Returns whether every operation is allowed.
    pub fn is_unrestricted(&self) -> bool {
        self.0.as_ref().is_none_or(|limited| limited.is_super)
    }

    /// Returns whether Kubernetes RBAC applies to this client.
    pub fn uses_rbac(&self) -> bool {
        self.0.as_ref().is_some_and(|limited| !limited.is_super && limited.granted.is_some())
    }

    /// Returns the version of these permissions.
    pub fn stamp(&self) -> PermissionsVersion {
        let stamp = |limited: &Arc<ClientPermissions>| {
            PermissionsVersion(limited.number, limited.granted.as_ref().map_or(0, |it| it.changes()))
        };
        self.0.as_ref().map(stamp).unwrap_or_default()
    }

    /// Returns whether an operation is allowed, and records a denial in the audit log. This uses only cached
    /// Kubernetes RBAC results, so call [`Permissions::review_access`] first to fill the cache.
    pub fn allow(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> bool {
        let is_allowed = self.would_allow(operation, kind, name);
        if let (false, Some(limited)) = (is_allowed, &self.0) {
            limited.audit_log.refused(&limited.principal, limited.address, operation, (kind, name));
        }
        is_allowed
    }

    /// Like [`Permissions::allow`], but without an audit entry. Use it to filter lists, or if another permission
    /// also suffices.
    pub fn would_allow(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> bool {
        let Some(limited) = self.0.as_ref().filter(|limited| !limited.is_super) else { return true };
        match limited.rules.rights(limited.host(), kind, name).verdict(operation) {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::Unsaid => {
                let granted = limited.granted.as_ref();
                granted.is_some_and(|granted| granted.allows(operation, kind, name) == Some(true))
                    || limited.is_open(kind, name)
            }
        }
    }

    /// Returns whether an operation is allowed on at least one resource of this type.
    pub fn allow_on_any(&self, operation: AclOperation, kind: AclResourceType) -> bool {
        let Some(limited) = self.0.as_ref().filter(|limited| !limited.is_super) else { return true };
        // Always return true for a principal that Kubernetes authenticated. Kubernetes has no API to ask
        // whether RBAC allows an operation on at least one resource, so this cannot be checked.
        limited.granted.is_some()
            || limited.rules.allows_any(limited.host(), kind, operation)
            || limited.is_open(kind, ANY_NAME)
    }

    /// Returns whether any of these resource names needs a Kubernetes access review, because no RBAC result
    /// is cached.
    pub fn needs_review<'a>(
        &self,
        operation: AclOperation,
        kind: AclResourceType,
        names: impl IntoIterator<Item = &'a str>,
    ) -> bool {
        !self.unknown(operation, kind, names).is_empty()
    }

    /// Runs access reviews for the names that have no cached RBAC result. Usually there are none, and this
    /// returns at once.
    pub async fn review_access<'a>(
        &self,
        operation: AclOperation,
        kind: AclResourceType,
        names: impl IntoIterator<Item = &'a str>,
    ) {
        let unknown = self.unknown(operation, kind, names);
        if let Some(granted) = self.0.as_ref().and_then(|limited| limited.granted.as_ref())
            && !unknown.is_empty()
        {
            granted.review_access(operation, kind, unknown).await;
        }
    }

    /// Returns the resource names that need a Kubernetes access review.
    fn unknown<'a>(
        &self,
        operation: AclOperation,
        kind: AclResourceType,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Vec<Arc<str>> {
        let limited = self.0.as_ref().filter(|limited| !limited.is_super);
        let Some((limited, granted)) = limited.and_then(|limited| Some((limited, limited.granted.as_ref()?)))
        else {
            return Vec::new();
        };
        let is_unknown = |name: &&str| {
            limited.rules.rights(limited.host(), kind, name).verdict(operation) == Verdict::Unsaid
                && granted.allows(operation, kind, name).is_none()
        };
        names.into_iter().filter(is_unknown).map(Arc::from).collect()
    }

    /// Returns the bit field of the authorized operations on a resource (KIP-430).
    pub async fn operations(&self, kind: AclResourceType, name: &str) -> i32 {
        let known = Operations::known_to(kind);
        if self.is_unrestricted() {
            return known.bits();
        }
        let mut allowed = Vec::new();
        for operation in known.iter() {
            self.review_access(operation, kind, [name]).await;
            allowed.extend(self.would_allow(operation, kind, name).then_some(operation));
        }
        allowed.into_iter().collect::<Operations>().bits()
    }
}

impl Viewer for Permissions {
    fn keep_visible(&self, topics: &mut BTreeSet<String>) {
        let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
        // The group coordinator resolves regex subscriptions on a blocking thread, so it is safe to block
        // here.
        Handle::current().block_on(self.review_access(describe, kind, topics.iter().map(String::as_str)));
        topics.retain(|name| self.would_allow(describe, kind, name));
    }
}

#[cfg(test)]
mod tests;
