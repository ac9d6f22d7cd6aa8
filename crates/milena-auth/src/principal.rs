//! Who asks.

use std::{fmt, sync::Arc};

/// A client that did not log in.
const ANONYMOUS: &str = "ANONYMOUS";

/// The user, as Kafka names one: `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    name: Arc<str>,
    groups: Arc<[String]>,
}

impl Principal {
    /// The user of that name.
    #[must_use]
    pub fn user(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into(), groups: Arc::default() }
    }

    /// The same user as a member of these groups of Kubernetes, to which RBAC may give rights.
    #[must_use]
    pub fn in_groups(self, groups: Vec<String>) -> Self {
        Self { groups: groups.into(), ..self }
    }

    /// A client that did not log in.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::user(ANONYMOUS)
    }

    /// The user's name, without Kafka's `User:`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The groups of Kubernetes in which the user is.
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
