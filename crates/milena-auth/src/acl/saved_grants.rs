//! The last known Kubernetes RBAC grants of all users. They stay in effect during an API server outage, even
//! if a client reconnects or the broker restarts.

use std::collections::HashMap;

use milena_crds::user::{AclOperation, AclResourceType};
use serde::{Deserialize, Serialize};

use super::rbac_cache::AccessReview;

/// Hours for which an RBAC grant is kept after the API server last confirmed it. Age is measured from the API
/// server's most recent decision instead of the current time, so grants do not expire while the API server is
/// down.
const RETENTION_HOURS: u64 = 24;

/// The last known Kubernetes RBAC grants, by user. Denials are not stored.
#[derive(Debug, Default)]
pub struct SavedGrants {
    of: HashMap<String, HashMap<AccessReview, u64>>,
    newest: u64,
}

/// The on-disk form of a Kubernetes RBAC grant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedGrant {
    user: String,
    operation: AclOperation,
    kind: AclResourceType,
    name: Option<String>,
    /// When the grant was last confirmed, in hours since the Unix epoch.
    hour: u64,
}

impl SavedGrants {
    /// Returns whether the API server's most recent decision on this access review was a grant.
    #[must_use]
    pub fn allows(&self, user: &str, question: &AccessReview) -> bool {
        self.of.get(user).is_some_and(|known| known.contains_key(question))
    }

    /// Records an RBAC decision made in `hour`. Returns whether the state changed and should be saved.
    /// Repeating the same grant causes at most one change per hour.
    pub fn note(&mut self, user: &str, question: &AccessReview, allowed: bool, hour: u64) -> bool {
        self.newest = self.newest.max(hour);
        if !allowed {
            return self.of.get_mut(user).is_some_and(|known| known.remove(question).is_some());
        }
        if let Some(given) = self.of.get_mut(user).and_then(|known| known.get_mut(question)) {
            return std::mem::replace(given, hour) != hour;
        }
        self.of.entry(user.to_owned()).or_default().insert(question.clone(), hour);
        true
    }

    /// Evicts expired Kubernetes RBAC grants, and returns the remaining grants in their on-disk form.
    pub fn kept(&mut self) -> Vec<SavedGrant> {
        let newest = self.newest;
        self.of.retain(|_, known| {
            known.retain(|_, hour| hour.saturating_add(RETENTION_HOURS) > newest);
            !known.is_empty()
        });
        let decisions = self.of.iter().flat_map(|(user, known)| known.iter().map(move |one| (user, one)));
        let kept = decisions.map(|(user, (question, hour))| SavedGrant {
            user: user.clone(),
            operation: question.operation,
            kind: question.kind,
            name: question.name.as_deref().map(str::to_owned),
            hour: *hour,
        });
        kept.collect()
    }
}

impl FromIterator<SavedGrant> for SavedGrants {
    fn from_iter<T: IntoIterator<Item = SavedGrant>>(kept: T) -> SavedGrants {
        let mut decisions = SavedGrants::default();
        for SavedGrant { user, operation, kind, name, hour } in kept {
            let question = AccessReview { operation, kind, name: name.map(Into::into) };
            decisions.note(&user, &question, true, hour);
        }
        decisions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str) -> AccessReview {
        AccessReview {
            operation: AclOperation::Read,
            kind: AclResourceType::Topic,
            name: (!name.is_empty()).then(|| name.into()),
        }
    }

    #[test]
    fn latest_decision_is_remembered() {
        let mut decisions = SavedGrants::default();
        assert!(decisions.note("a", &read("orders"), true, 1));
        assert!(!decisions.note("a", &read("orders"), true, 1), "unchanged");
        assert!(!decisions.note("a", &read("bills"), false, 1));
        assert!(decisions.allows("a", &read("orders")) && !decisions.allows("a", &read("bills")));
        assert!(!decisions.allows("a", &read("")) && !decisions.allows("b", &read("orders")));
        assert!(decisions.note("a", &read("orders"), false, 1), "the grant was revoked");
        assert!(!decisions.allows("a", &read("orders")) && decisions.kept().is_empty());
    }

    #[test]
    fn grant_expires_a_day_behind_the_newest_decision() {
        let mut decisions = SavedGrants::default();
        decisions.note("a", &read("orders"), true, 1);
        decisions.note("a", &read(""), true, RETENTION_HOURS);
        let text = serde_json::to_string(&decisions.kept()).unwrap();
        let kept: Vec<SavedGrant> = serde_json::from_str(&text).unwrap();
        let mut again: SavedGrants = kept.into_iter().collect();
        assert!(again.allows("a", &read("orders")) && again.allows("a", &read("")));
        again.note("b", &read(""), true, RETENTION_HOURS + 1);
        assert_eq!(again.kept().len(), 2);
        assert!(!again.allows("a", &read("orders")));
    }
}
