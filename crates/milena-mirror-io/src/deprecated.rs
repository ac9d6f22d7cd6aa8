//! Deprecated names of renamed items.

use crate::{ProduceParams, ProduceProxy, ProxiedBatch, ProxiedProduce, ProxyRoute, TopicProxy};

/// Deprecated name of [`ProxiedBatch`].
#[deprecated(note = "renamed to `ProxiedBatch`")]
pub type Outgoing = ProxiedBatch;

/// Deprecated name of [`ProxyRoute`].
#[deprecated(note = "renamed to `ProxyRoute`")]
pub type Passage = ProxyRoute;

/// Deprecated name of [`ProxiedProduce`].
#[deprecated(note = "renamed to `ProxiedProduce`")]
pub type Passed = ProxiedProduce;

/// Deprecated name of [`ProduceProxy`].
#[deprecated(note = "renamed to `ProduceProxy`")]
pub type Relay = ProduceProxy;

/// Deprecated name of [`ProduceParams`].
#[deprecated(note = "renamed to `ProduceParams`")]
pub type Terms<'a> = ProduceParams<'a>;

/// Deprecated name of [`TopicProxy`].
#[deprecated(note = "renamed to `TopicProxy`")]
pub type TopicPassage = TopicProxy;

impl ProxyRoute {
    /// Deprecated name of [`Self::has_same_leader`].
    #[deprecated(note = "renamed to `has_same_leader`")]
    pub fn goes_with(&self, other: &ProxyRoute) -> bool {
        self.has_same_leader(other)
    }
}

pub(crate) mod coordinators {
    use crate::coordinators::{CoordinatorProxy, NotProxied, proxied_response};

    /// Deprecated name of [`CoordinatorProxy`].
    #[deprecated(note = "renamed to `CoordinatorProxy`")]
    pub type Relay = CoordinatorProxy;

    #[doc(hidden)]
    pub use crate::coordinators::NotProxied as NotPassed;

    /// Deprecated name of [`proxied_response`].
    #[deprecated(note = "renamed to `proxied_response`")]
    pub fn answered<T>(result: Result<T, NotProxied>, failed: impl FnOnce(i16) -> T) -> Option<T> {
        proxied_response(result, failed)
    }
}
