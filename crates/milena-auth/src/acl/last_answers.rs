//! What Kubernetes RBAC has allowed to whom, for when nobody can be asked: in an outage of the API server its last answers hold,
//! also for a client that comes back and for a broker that has started anew.

use std::collections::HashMap;

use milena_crds::user::{AclOperation, AclResourceType};
use serde::{Deserialize, Serialize};

use super::answers::Question;

/// What was not confirmed for so many hours before the newest answer is forgotten. In an outage no hour passes here.
const KEPT_FOR: u64 = 24;

/// The answers of all users, by user. Only what is allowed is in it.
#[derive(Debug, Default)]
pub struct LastAnswers {
    of: HashMap<String, HashMap<Question, u64>>,
    newest: u64,
}

/// An answer as it is kept on disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LastAnswer {
    user: String,
    operation: AclOperation,
    kind: AclResourceType,
    name: Option<String>,
    /// When it was given, in hours since 1970.
    hour: u64,
}

impl LastAnswers {
    /// Whether this was allowed when it was asked last.
    #[must_use]
    pub fn allows(&self, user: &str, question: &Question) -> bool {
        self.of.get(user).is_some_and(|known| known.contains_key(question))
    }

    /// Notes an answer of that hour; says whether there is something new to keep, which is once an hour at most for one that is
    /// given again and again.
    pub fn note(&mut self, user: &str, question: &Question, allowed: bool, hour: u64) -> bool {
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

    /// Everything that is still worth keeping; the rest is forgotten.
    pub fn kept(&mut self) -> Vec<LastAnswer> {
        let newest = self.newest;
        self.of.retain(|_, known| {
            known.retain(|_, hour| hour.saturating_add(KEPT_FOR) > newest);
            !known.is_empty()
        });
        let answers = self.of.iter().flat_map(|(user, known)| known.iter().map(move |one| (user, one)));
        let kept = answers.map(|(user, (question, hour))| LastAnswer {
            user: user.clone(),
            operation: question.operation,
            kind: question.kind,
            name: question.name.as_deref().map(str::to_owned),
            hour: *hour,
        });
        kept.collect()
    }
}

impl FromIterator<LastAnswer> for LastAnswers {
    fn from_iter<T: IntoIterator<Item = LastAnswer>>(kept: T) -> LastAnswers {
        let mut answers = LastAnswers::default();
        for LastAnswer { user, operation, kind, name, hour } in kept {
            let question = Question { operation, kind, name: name.map(Into::into) };
            answers.note(&user, &question, true, hour);
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str) -> Question {
        Question {
            operation: AclOperation::Read,
            kind: AclResourceType::Topic,
            name: (!name.is_empty()).then(|| name.into()),
        }
    }

    #[test]
    fn what_was_allowed_last_is_known() {
        let mut answers = LastAnswers::default();
        assert!(answers.note("a", &read("orders"), true, 1));
        assert!(!answers.note("a", &read("orders"), true, 1), "nothing new");
        assert!(!answers.note("a", &read("bills"), false, 1));
        assert!(answers.allows("a", &read("orders")) && !answers.allows("a", &read("bills")));
        assert!(!answers.allows("a", &read("")) && !answers.allows("b", &read("orders")));
        assert!(answers.note("a", &read("orders"), false, 1), "it was taken away");
        assert!(!answers.allows("a", &read("orders")) && answers.kept().is_empty());
    }

    #[test]
    fn it_is_kept_until_others_are_a_day_newer() {
        let mut answers = LastAnswers::default();
        answers.note("a", &read("orders"), true, 1);
        answers.note("a", &read(""), true, KEPT_FOR);
        let text = serde_json::to_string(&answers.kept()).unwrap();
        let kept: Vec<LastAnswer> = serde_json::from_str(&text).unwrap();
        let mut again: LastAnswers = kept.into_iter().collect();
        assert!(again.allows("a", &read("orders")) && again.allows("a", &read("")));
        again.note("b", &read(""), true, KEPT_FOR + 1);
        assert_eq!(again.kept().len(), 2);
        assert!(!again.allows("a", &read("orders")));
    }
}
