//! Caches Kubernetes RBAC decisions for one user.
//!
//! Each access review asks whether the user may perform one operation, either on all resources of a type or
//! on one resource. A grant is refreshed periodically while the user is connected, and stays valid until a
//! new decision replaces it. A denial expires quickly and is reviewed again on demand.

use std::{collections::HashMap, sync::Arc, time::Duration};

use milena_crds::user::{AclOperation, AclResourceType};

use super::operations::implying;

/// Age at which a cached RBAC grant is checked again with the API server.
pub(crate) const GRANT_REFRESH_AGE: Duration = Duration::from_secs(45);
/// Age at which a cached RBAC denial expires.
pub(crate) const DENIAL_TTL: Duration = Duration::from_secs(5);
/// Idle time after which an unused RBAC grant is evicted from the cache.
pub(crate) const IDLE_TTL: Duration = Duration::from_secs(600);

/// An RBAC query: whether a user may perform an operation on a resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AccessReview {
    /// The operation. Its lowercase name is the RBAC verb.
    pub operation: AclOperation,
    /// The resource type.
    pub kind: AclResourceType,
    /// The resource name, or `None` for all resources of the type.
    pub name: Option<Arc<str>>,
}

/// A cached RBAC decision. `since` is the time of the decision, relative to an arbitrary fixed instant.
#[derive(Clone, Copy, Debug)]
struct Decision {
    allowed: bool,
    since: Duration,
}

/// The cached RBAC decisions for one user.
#[derive(Debug, Default)]
pub struct RbacCache {
    of: HashMap<(AclResourceType, AclOperation), Decisions>,
}

#[derive(Debug, Default)]
struct Decisions {
    all: Option<Decision>,
    some: HashMap<Arc<str>, Decision>,
    /// The last time that an RBAC decision for this operation and resource type was used. Idle decisions are
    /// evicted.
    needed: Duration,
}

impl RbacCache {
    /// Returns whether the user may perform an operation, or `None` on a cache miss. Does not allocate.
    #[must_use]
    pub fn may(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> Option<bool> {
        let mut known = true;
        for operation in implying(operation) {
            let names = self.of.get(&(kind, *operation));
            let all = names.and_then(|names| names.all);
            let this = names.and_then(|names| names.some.get(name));
            if all.is_some_and(|response| response.allowed) || this.is_some_and(|response| response.allowed) {
                return Some(true);
            }
            known &= all.is_some() && this.is_some();
        }
        known.then_some(false)
    }

    /// Returns the uncached access reviews that ask about all resources of the type. Callers send these
    /// reviews to the API server before any review for a single resource.
    #[must_use]
    pub fn open_of_all(&self, operation: AclOperation, kind: AclResourceType) -> Vec<AccessReview> {
        let is_open = |operation: &&AclOperation| {
            self.of.get(&(kind, **operation)).is_none_or(|names| names.all.is_none())
        };
        let open = implying(operation).iter().filter(is_open);
        open.map(|operation| AccessReview { operation: *operation, kind, name: None }).collect()
    }

    /// Returns the uncached access reviews that ask whether the user may perform `operation` on the single
    /// resource `name`. Call this only after sending the reviews from [`Self::open_of_all`], which ask about
    /// all resources of the type.
    #[must_use]
    pub fn open_of_one(
        &self,
        operation: AclOperation,
        kind: AclResourceType,
        name: &str,
    ) -> Vec<AccessReview> {
        if self.may(operation, kind, name).is_some() {
            return Vec::new();
        }
        let is_open = |operation: &&AclOperation| {
            self.of.get(&(kind, **operation)).is_none_or(|names| !names.some.contains_key(name))
        };
        let open = implying(operation).iter().filter(is_open);
        open.map(|operation| AccessReview { operation: *operation, kind, name: Some(Arc::from(name)) })
            .collect()
    }

    /// Marks the cached RBAC decisions for an operation as in use, which delays their eviction.
    pub fn need(&mut self, operation: AclOperation, kind: AclResourceType, now: Duration) {
        for operation in implying(operation) {
            self.of.entry((kind, *operation)).or_default().needed = now;
        }
    }

    /// Caches the result of an access review. Returns true if the cache held the opposite result.
    pub fn note(&mut self, question: &AccessReview, allowed: bool, now: Duration) -> bool {
        let names = self.of.entry((question.kind, question.operation)).or_default();
        let response = Decision { allowed, since: now };
        let former = match &question.name {
            None => names.all.replace(response),
            Some(name) => names.some.insert(name.clone(), response),
        };
        former.is_some_and(|former| former.allowed != allowed)
    }

    /// Evicts expired denials and idle entries. Returns whether any denial expired.
    pub fn forget(&mut self, now: Duration) -> bool {
        let is_old = |response: &Decision| !response.allowed && now >= response.since + DENIAL_TTL;
        let mut refused = false;
        self.of.retain(|_, names| {
            let before = names.some.len();
            names.some.retain(|_, response| !is_old(response));
            let all = names.all.take_if(|response| is_old(response));
            refused |= all.is_some() || names.some.len() < before;
            now < names.needed + IDLE_TTL && (names.all.is_some() || !names.some.is_empty())
        });
        refused
    }

    /// Returns the access reviews whose cached grants are due for a refresh.
    #[must_use]
    pub fn due(&self, now: Duration) -> Vec<AccessReview> {
        let is_due = |response: &Decision| response.allowed && now >= response.since + GRANT_REFRESH_AGE;
        let mut due = Vec::new();
        for ((kind, operation), names) in &self.of {
            let question = |name| AccessReview { operation: *operation, kind: *kind, name };
            due.extend(names.all.filter(|response| is_due(response)).map(|_| question(None)));
            let some = names.some.iter().filter(|(_, response)| is_due(response));
            due.extend(some.map(|(name, _)| question(Some(name.clone()))));
        }
        due
    }

    /// Returns all cached grants.
    pub fn allowed(&self) -> impl Iterator<Item = AccessReview> + '_ {
        self.of.iter().flat_map(|((kind, operation), names)| {
            let all = names.all.filter(|response| response.allowed).map(|_| None);
            let some = names.some.iter().filter(|(_, response)| response.allowed);
            let names = all.into_iter().chain(some.map(|(name, _)| Some(name.clone())));
            names.map(|name| AccessReview { operation: *operation, kind: *kind, name })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AclOperation::{Describe, Read, Write};
    use AclResourceType::Topic;

    const START: Duration = Duration::from_secs(1000);

    /// Runs the uncached access reviews against a fake API server that grants only `allowed`. Returns the
    /// number of reviews.
    fn run_reviews(
        decisions: &mut RbacCache,
        operation: AclOperation,
        name: &str,
        allowed: &[AccessReview],
    ) -> usize {
        decisions.need(operation, Topic, START);
        let mut count = 0;
        for of_all in [true, false] {
            let open = match of_all {
                true => decisions.open_of_all(operation, Topic),
                false => decisions.open_of_one(operation, Topic, name),
            };
            count += open.len();
            for question in open {
                decisions.note(&question, allowed.contains(&question), START);
            }
        }
        count
    }

    fn question(operation: AclOperation, name: Option<&str>) -> AccessReview {
        AccessReview { operation, kind: Topic, name: name.map(Arc::from) }
    }

    #[test]
    fn grant_on_all_resources_needs_no_further_reviews() {
        let mut decisions = RbacCache::default();
        assert_eq!(decisions.may(Write, Topic, "a"), None);
        assert_eq!(run_reviews(&mut decisions, Write, "a", &[question(Write, None)]), 1);
        assert_eq!(decisions.may(Write, Topic, "b"), Some(true));
        assert_eq!(decisions.may(Read, Topic, "b"), None);
        // `Write` implies `Describe`.
        assert_eq!(decisions.may(Describe, Topic, "b"), Some(true));
    }

    #[test]
    fn resources_are_reviewed_individually() {
        let mut decisions = RbacCache::default();
        let allowed = [question(Read, Some("a"))];
        assert_eq!(run_reviews(&mut decisions, Read, "a", &allowed), 2);
        assert_eq!(decisions.may(Read, Topic, "a"), Some(true));
        assert_eq!(decisions.may(Read, Topic, "b"), None);
        assert_eq!(run_reviews(&mut decisions, Read, "b", &allowed), 1);
        assert_eq!(decisions.may(Read, Topic, "b"), Some(false));
        // `Describe` is granted directly or implied by 4 operations, of which `Read` is already cached. The
        // other 4 are each reviewed for all topics and for this topic, which makes 8 reviews.
        assert_eq!(run_reviews(&mut decisions, Describe, "b", &allowed), 8);
        assert_eq!(decisions.may(Describe, Topic, "b"), Some(false));
    }

    #[test]
    fn grants_are_refreshed_and_denials_expire() {
        let mut decisions = RbacCache::default();
        run_reviews(&mut decisions, Read, "a", &[question(Read, Some("a"))]);
        assert!(!decisions.forget(START) && decisions.due(START).is_empty());
        assert!(decisions.forget(START + DENIAL_TTL), "the denial for all topics expires");
        assert_eq!(decisions.may(Read, Topic, "a"), Some(true));
        let later = START + GRANT_REFRESH_AGE;
        assert_eq!(decisions.due(later), [question(Read, Some("a"))]);
        assert!(decisions.note(&question(Read, Some("a")), false, later));
        assert!(!decisions.note(&question(Read, Some("a")), false, later));
        assert_eq!(decisions.may(Read, Topic, "a"), None);
        decisions.note(&question(Read, None), false, later);
        assert_eq!(decisions.may(Read, Topic, "a"), Some(false));
        decisions.forget(START + IDLE_TTL);
        assert!(decisions.of.is_empty());
    }
}
