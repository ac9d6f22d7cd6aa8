//! Caches Kubernetes RBAC decisions for one user.
//!
//! Each access review asks whether the user may perform one operation, either on all resources of a type or
//! on one resource. A grant is refreshed periodically while the user is connected, and stays valid until a
//! new decision replaces it. A denial expires quickly and is reviewed again on demand.

use std::{collections::HashMap, sync::Arc, time::Duration};

use milena_crds::user::{AclOperation, AclResourceType};

use super::operations::implying;

/// Age at which a grant is refreshed.
pub const ALLOWED_FOR: Duration = Duration::from_secs(45);
/// Age at which a denial expires.
pub const REFUSED_FOR: Duration = Duration::from_secs(5);
/// Idle time after which an unused grant is evicted.
pub const KEPT_FOR: Duration = Duration::from_secs(600);

/// An RBAC query: whether a user may perform an operation on a resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Question {
    /// The operation. Its lowercase name is the RBAC verb.
    pub operation: AclOperation,
    /// The resource type.
    pub kind: AclResourceType,
    /// The resource name, or `None` for all resources of the type.
    pub name: Option<Arc<str>>,
}

/// A cached decision. `since` is relative to an arbitrary fixed instant.
#[derive(Clone, Copy, Debug)]
struct Answer {
    allowed: bool,
    since: Duration,
}

/// The cached RBAC decisions for one user.
#[derive(Debug, Default)]
pub struct Answers {
    of: HashMap<(AclResourceType, AclOperation), Names>,
}

#[derive(Debug, Default)]
struct Names {
    all: Option<Answer>,
    some: HashMap<Arc<str>, Answer>,
    /// When any of these decisions was last needed.
    needed: Duration,
}

impl Answers {
    /// Returns whether the user may perform an operation, or `None` on a cache miss. Does not allocate.
    #[must_use]
    pub fn may(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> Option<bool> {
        let mut known = true;
        for operation in implying(operation) {
            let names = self.of.get(&(kind, *operation));
            let all = names.and_then(|names| names.all);
            let this = names.and_then(|names| names.some.get(name));
            if all.is_some_and(|answer| answer.allowed) || this.is_some_and(|answer| answer.allowed) {
                return Some(true);
            }
            known &= all.is_some() && this.is_some();
        }
        known.then_some(false)
    }

    /// Returns the uncached reviews that cover all resources of the type. Callers run these first.
    #[must_use]
    pub fn open_of_all(&self, operation: AclOperation, kind: AclResourceType) -> Vec<Question> {
        let is_open = |operation: &&AclOperation| {
            self.of.get(&(kind, **operation)).is_none_or(|names| names.all.is_none())
        };
        let open = implying(operation).iter().filter(is_open);
        open.map(|operation| Question { operation: *operation, kind, name: None }).collect()
    }

    /// Returns the reviews still needed for one resource after those from [`Self::open_of_all`] have run.
    #[must_use]
    pub fn open_of_one(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> Vec<Question> {
        if self.may(operation, kind, name).is_some() {
            return Vec::new();
        }
        let is_open = |operation: &&AclOperation| {
            self.of.get(&(kind, **operation)).is_none_or(|names| !names.some.contains_key(name))
        };
        let open = implying(operation).iter().filter(is_open);
        open.map(|operation| Question { operation: *operation, kind, name: Some(Arc::from(name)) }).collect()
    }

    /// Marks the decisions for an operation as in use, which delays their eviction.
    pub fn need(&mut self, operation: AclOperation, kind: AclResourceType, now: Duration) {
        for operation in implying(operation) {
            self.of.entry((kind, *operation)).or_default().needed = now;
        }
    }

    /// Records a decision. Returns whether it reverses a cached decision.
    pub fn note(&mut self, question: &Question, allowed: bool, now: Duration) -> bool {
        let names = self.of.entry((question.kind, question.operation)).or_default();
        let answer = Answer { allowed, since: now };
        let former = match &question.name {
            None => names.all.replace(answer),
            Some(name) => names.some.insert(name.clone(), answer),
        };
        former.is_some_and(|former| former.allowed != allowed)
    }

    /// Evicts expired denials and idle entries. Returns whether any denial expired.
    pub fn forget(&mut self, now: Duration) -> bool {
        let is_old = |answer: &Answer| !answer.allowed && now >= answer.since + REFUSED_FOR;
        let mut refused = false;
        self.of.retain(|_, names| {
            let before = names.some.len();
            names.some.retain(|_, answer| !is_old(answer));
            let all = names.all.take_if(|answer| is_old(answer));
            refused |= all.is_some() || names.some.len() < before;
            now < names.needed + KEPT_FOR && (names.all.is_some() || !names.some.is_empty())
        });
        refused
    }

    /// Returns the grants that are due for a refresh.
    #[must_use]
    pub fn due(&self, now: Duration) -> Vec<Question> {
        let is_due = |answer: &Answer| answer.allowed && now >= answer.since + ALLOWED_FOR;
        let mut due = Vec::new();
        for ((kind, operation), names) in &self.of {
            let question = |name| Question { operation: *operation, kind: *kind, name };
            due.extend(names.all.filter(|answer| is_due(answer)).map(|_| question(None)));
            let some = names.some.iter().filter(|(_, answer)| is_due(answer));
            due.extend(some.map(|(name, _)| question(Some(name.clone()))));
        }
        due
    }

    /// Returns all cached grants.
    pub fn allowed(&self) -> impl Iterator<Item = Question> + '_ {
        self.of.iter().flat_map(|((kind, operation), names)| {
            let all = names.all.filter(|answer| answer.allowed).map(|_| None);
            let some = names.some.iter().filter(|(_, answer)| answer.allowed);
            let names = all.into_iter().chain(some.map(|(name, _)| Some(name.clone())));
            names.map(|name| Question { operation: *operation, kind: *kind, name })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AclOperation::{Describe, Read, Write};
    use AclResourceType::Topic;

    const START: Duration = Duration::from_secs(1000);

    /// Runs the missing reviews against a fake API server that grants only `allowed`. Returns their count.
    fn ask(answers: &mut Answers, operation: AclOperation, name: &str, allowed: &[Question]) -> usize {
        answers.need(operation, Topic, START);
        let mut asked = 0;
        for of_all in [true, false] {
            let open = match of_all {
                true => answers.open_of_all(operation, Topic),
                false => answers.open_of_one(operation, Topic, name),
            };
            asked += open.len();
            for question in open {
                answers.note(&question, allowed.contains(&question), START);
            }
        }
        asked
    }

    fn question(operation: AclOperation, name: Option<&str>) -> Question {
        Question { operation, kind: Topic, name: name.map(Arc::from) }
    }

    #[test]
    fn who_may_do_it_on_all_names_is_asked_no_further() {
        let mut answers = Answers::default();
        assert_eq!(answers.may(Write, Topic, "a"), None);
        assert_eq!(ask(&mut answers, Write, "a", &[question(Write, None)]), 1);
        assert_eq!(answers.may(Write, Topic, "b"), Some(true));
        assert_eq!(answers.may(Read, Topic, "b"), None);
        // `Write` implies `Describe`.
        assert_eq!(answers.may(Describe, Topic, "b"), Some(true));
    }

    #[test]
    fn names_are_asked_one_by_one() {
        let mut answers = Answers::default();
        let allowed = [question(Read, Some("a"))];
        assert_eq!(ask(&mut answers, Read, "a", &allowed), 2);
        assert_eq!(answers.may(Read, Topic, "a"), Some(true));
        assert_eq!(answers.may(Read, Topic, "b"), None);
        assert_eq!(ask(&mut answers, Read, "b", &allowed), 1);
        assert_eq!(answers.may(Read, Topic, "b"), Some(false));
        // Four more operations imply `Describe`. Each is reviewed for all topics and for this topic.
        assert_eq!(ask(&mut answers, Describe, "b", &allowed), 8);
        assert_eq!(answers.may(Describe, Topic, "b"), Some(false));
    }

    #[test]
    fn what_is_allowed_is_asked_again_and_the_rest_forgotten() {
        let mut answers = Answers::default();
        ask(&mut answers, Read, "a", &[question(Read, Some("a"))]);
        assert!(!answers.forget(START) && answers.due(START).is_empty());
        assert!(answers.forget(START + REFUSED_FOR), "the denial for all topics expires");
        assert_eq!(answers.may(Read, Topic, "a"), Some(true));
        let later = START + ALLOWED_FOR;
        assert_eq!(answers.due(later), [question(Read, Some("a"))]);
        assert!(answers.note(&question(Read, Some("a")), false, later));
        assert!(!answers.note(&question(Read, Some("a")), false, later));
        assert_eq!(answers.may(Read, Topic, "a"), None);
        answers.note(&question(Read, None), false, later);
        assert_eq!(answers.may(Read, Topic, "a"), Some(false));
        answers.forget(START + KEPT_FOR);
        assert!(answers.of.is_empty());
    }
}
