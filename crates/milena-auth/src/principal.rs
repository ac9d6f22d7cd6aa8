//! The identity of a client.

use std::{fmt, sync::Arc};

use milena_crds::user::GROUP_PREFIX;

/// User name of unauthenticated clients.
const ANONYMOUS: &str = "ANONYMOUS";

/// A Kafka principal, displayed as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    name: Arc<str>,
    groups: Arc<[String]>,
    /// Kept apart from the Kubernetes groups, so that a token issuer cannot grant RBAC permissions.
    oauth_groups: Arc<[String]>,
}

impl Principal {
    /// Creates the principal for a user name.
    #[must_use]
    pub fn user(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into(), groups: Arc::default(), oauth_groups: Arc::default() }
    }

    /// Sets the user's Kubernetes groups, to which RBAC can grant permissions.
    #[must_use]
    pub fn in_groups(self, groups: Vec<String>) -> Self {
        Self { groups: groups.into(), ..self }
    }

    /// Returns the principal of unauthenticated clients.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::user(ANONYMOUS)
    }

    /// Returns the user name without the `User:` prefix.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the user's Kubernetes groups.
    #[must_use]
    pub fn groups(&self) -> &[String] {
        &self.groups
    }

    /// Adds the groups from an OAuth token.
    #[must_use]
    pub fn with_oauth_groups(self, groups: impl IntoIterator<Item = impl fmt::Display>) -> Self {
        Self {
            oauth_groups: groups.into_iter().map(|group| format!("{GROUP_PREFIX}{group}")).collect(),
            ..self
        }
    }

    /// Returns the names under which ACLs and super users refer to this client: its user name, and `Group:NAME`
    /// for each OAuth group. A user name that looks like a group is omitted, so that it gains nothing.
    pub fn acl_names(&self) -> impl Iterator<Item = &str> {
        let user = Some(self.name()).filter(|name| !name.starts_with(GROUP_PREFIX));
        let any_group = (!self.oauth_groups.is_empty()).then_some("Group:*");
        user.into_iter().chain(self.oauth_groups.iter().map(String::as_str)).chain(any_group)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name)
    }
}
