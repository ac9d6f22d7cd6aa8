//! What Kubernetes RBAC has answered of one user's rights.
//!
//! Each question is whether the user may do one operation, on all names or on one. What is allowed is asked again now and
//! then while the user is connected, and holds until another answer comes; what is not allowed is forgotten soon, and
//! asked when it is needed.

use std::{collections::HashMap, sync::Arc, time::Duration};

use milena_crds::user::{AclOperation, AclResourceType};

use super::operations::implying;

/// What is allowed is asked again after so long.
pub const ALLOWED_FOR: Duration = Duration::from_secs(45);
/// What is not allowed is forgotten after so long.
pub const REFUSED_FOR: Duration = Duration::from_secs(5);
/// What is allowed and was not needed for so long is forgotten.
pub const KEPT_FOR: Duration = Duration::from_secs(600);

/// Whether a user may do an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Question {
    /// The operation: a verb in lower case.
    pub operation: AclOperation,
    /// The resource.
    pub kind: AclResourceType,
    /// Its name; none: all of that kind.
    pub name: Option<Arc<str>>,
}

/// Times are those since any fixed moment.
#[derive(Clone, Copy, Debug)]
struct Answer {
    allowed: bool,
    since: Duration,
}

/// The answers to all questions about one user.
#[derive(Debug, Default)]
pub struct Answers {
    of: HashMap<(AclResourceType, AclOperation), Names>,
}

#[derive(Debug, Default)]
struct Names {
    all: Option<Answer>,
    some: HashMap<Arc<str>, Answer>,
    /// When one of them was needed last.
    needed: Duration,
}

impl Answers {
    /// Whether the user may do an operation; none where that is not known. A lookup: nothing is allocated.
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

    /// What is to be asked first to know whether the user may do an operation: whether that is so on all names.
    #[must_use]
    pub fn open_of_all(&self, operation: AclOperation, kind: AclResourceType) -> Vec<Question> {
        let is_open = |operation: &&AclOperation| {
            self.of.get(&(kind, **operation)).is_none_or(|names| names.all.is_none())
        };
        let open = implying(operation).iter().filter(is_open);
        open.map(|operation| Question { operation: *operation, kind, name: None }).collect()
    }

    /// What is to be asked then: whether that is so on that name.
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

    /// Notes that answers about an operation are needed.
    pub fn need(&mut self, operation: AclOperation, kind: AclResourceType, now: Duration) {
        for operation in implying(operation) {
            self.of.entry((kind, *operation)).or_default().needed = now;
        }
    }

    /// Notes an answer; says whether what was known before was another one.
    pub fn note(&mut self, question: &Question, allowed: bool, now: Duration) -> bool {
        let names = self.of.entry((question.kind, question.operation)).or_default();
        let answer = Answer { allowed, since: now };
        let former = match &question.name {
            None => names.all.replace(answer),
            Some(name) => names.some.insert(name.clone(), answer),
        };
        former.is_some_and(|former| former.allowed != allowed)
    }

    /// Forgets what is old; says whether there was anything that was not allowed.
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

    /// What is allowed and to be asked again.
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

    /// What is allowed.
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

    /// Asks what is open, of an API server that allows this and nothing else.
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
        // Who may write may describe.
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
        // Four more operations would allow to describe, on all names and on this one.
        assert_eq!(ask(&mut answers, Describe, "b", &allowed), 8);
        assert_eq!(answers.may(Describe, Topic, "b"), Some(false));
    }

    #[test]
    fn what_is_allowed_is_asked_again_and_the_rest_forgotten() {
        let mut answers = Answers::default();
        ask(&mut answers, Read, "a", &[question(Read, Some("a"))]);
        assert!(!answers.forget(START) && answers.due(START).is_empty());
        assert!(answers.forget(START + REFUSED_FOR), "that they may not read all");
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
