//! The identity of a client.

use std::{fmt, sync::Arc};

/// User name of unauthenticated clients.
const ANONYMOUS: &str = "ANONYMOUS";

/// A Kafka principal, displayed as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    name: Arc<str>,
    groups: Arc<[String]>,
}

impl Principal {
    /// Creates the principal for a user name.
    #[must_use]
    pub fn user(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into(), groups: Arc::default() }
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
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name)
    }
}
