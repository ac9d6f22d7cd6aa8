//! One-time requests in annotations. The object's status records each completed request, so it runs only once
//! even if a GitOps tool re-applies the annotation. To repeat a request, a user appends `#` and any text, as
//! in `unclean:2#2`.

use std::collections::BTreeMap;

use k8s_openapi::NamespaceResourceScope;
use kube::{Resource, ResourceExt as _};

use crate::{KafkaCluster, KafkaTopic, connector, names};

/// One-time requests that have been carried out, by the annotation that made them.
pub type CompletedRequests = BTreeMap<String, Vec<String>>;

/// Maximum number of requests recorded per annotation. The oldest are dropped first.
const MAX_REQUESTS: usize = 1024;
/// Maximum length of a recorded request, in bytes. Handwritten requests are shorter.
const MAX_TEXT: usize = 4096;

/// How an annotation value is split into requests.
#[derive(Clone, Copy)]
enum Form {
    /// Comma-separated requests.
    List,
    /// The whole annotation value is one request, which declares an etcd restore, such as `2026-03-01
    /// without=2`. Values that differ only in their `without=` part count as the same request.
    Restore,
    /// The whole annotation value is one request.
    Whole,
}

/// The annotations whose one-time requests would be harmful to repeat, each with the format of its value.
const ANNOTATIONS: [(&str, Form); 9] = [
    (names::CONFIRM_SCALE_DOWN, Form::Whole),
    (names::REBALANCE, Form::Whole),
    (names::ELECT_LEADERS, Form::List),
    (names::REPLACE_BROKERS, Form::List),
    (names::RESTORED, Form::Restore),
    (connector::RESTART, Form::Whole),
    (connector::RESTART_TASK, Form::Whole),
    (connector::RESET_OFFSETS, Form::Whole),
    (connector::ALTER_OFFSETS, Form::Whole),
];

/// An object whose status records completed requests.
pub trait HasCompletedRequests: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Sized {
    /// Returns the completed requests.
    fn carried_out(&self) -> Option<&CompletedRequests>;

    /// Returns the object with all completed requests removed from its annotations. The operator and brokers
    /// read objects in this form, so that no request runs twice.
    fn with_open_requests(mut self) -> Self {
        if let Some(carried_out) = self.carried_out().filter(|all| !all.is_empty()).cloned() {
            keep_open(self.annotations_mut(), &carried_out);
        }
        self
    }
}

impl HasCompletedRequests for KafkaTopic {
    fn carried_out(&self) -> Option<&CompletedRequests> {
        self.status.as_ref().map(|status| &status.carried_out)
    }
}

impl HasCompletedRequests for KafkaCluster {
    fn carried_out(&self) -> Option<&CompletedRequests> {
        self.status.as_ref().map(|status| &status.carried_out)
    }
}

/// Returns a one-time request without the `#` suffix that users add to repeat it: `unclean:2#2` becomes
/// `unclean:2`.
#[must_use]
pub fn plain(request: &str) -> &str {
    request.split('#').next().unwrap_or_default().trim()
}

/// Removes completed requests from `annotations`.
pub fn keep_open(annotations: &mut BTreeMap<String, String>, carried_out: &CompletedRequests) {
    for (annotation, form) in ANNOTATIONS {
        let (Some(text), Some(done)) = (annotations.get(annotation), carried_out.get(annotation)) else {
            continue;
        };
        let all = requests(text, form);
        let open: Vec<&str> =
            all.iter().copied().filter(|one| !done.iter().any(|done| done == one)).collect();
        if open.is_empty() {
            annotations.remove(annotation);
        } else if open.len() < all.len() {
            let open = open.join(",");
            annotations.insert(annotation.to_owned(), open);
        }
    }
}

/// Records an annotation's one-time requests as completed. Elections that name a leader epoch (`@`) are not
/// recorded, because they apply only in that epoch. Preferred elections are not recorded either, because they
/// are harmless and scripts request them repeatedly.
pub fn remember(carried_out: &mut CompletedRequests, annotation: &str, text: &str) {
    let Some((_, form)) = ANNOTATIONS.iter().find(|(name, _)| *name == annotation) else { return };
    let known = carried_out.entry(annotation.to_owned()).or_default();
    for one in requests(text, *form) {
        let may_repeat = matches!(form, Form::List) && (one.contains('@') || one.starts_with("preferred:"));
        if !may_repeat && one.len() <= MAX_TEXT && !known.iter().any(|known| known == one) {
            known.push(one.to_owned());
        }
    }
    let surplus = known.len().saturating_sub(MAX_REQUESTS);
    known.drain(..surplus);
    if known.is_empty() {
        carried_out.remove(annotation);
    }
}

fn requests(text: &str, form: Form) -> Vec<&str> {
    match form {
        Form::List => text.split(',').map(str::trim).collect(),
        Form::Whole => vec![text.trim()],
        Form::Restore => vec![text.split("without=").next().unwrap_or_default().trim()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(annotation: &str, text: &str, done: &[&str]) -> Option<String> {
        let mut carried_out = CompletedRequests::new();
        done.iter().for_each(|text| remember(&mut carried_out, annotation, text));
        let mut annotations = BTreeMap::from([(annotation.to_owned(), text.to_owned())]);
        keep_open(&mut annotations, &carried_out);
        annotations.remove(annotation)
    }

    #[test]
    fn completed_requests_are_not_repeated() {
        for (annotation, text, done, left) in [
            (names::ELECT_LEADERS, "unclean:0", &[][..], Some("unclean:0")),
            (names::ELECT_LEADERS, "unclean:0", &["unclean:0"], None),
            (
                names::ELECT_LEADERS,
                " unclean:0 ,preferred:1@3",
                &["unclean:0,unclean:7"],
                Some("preferred:1@3"),
            ),
            (names::ELECT_LEADERS, "unclean:0#2", &["unclean:0"], Some("unclean:0#2")),
            (names::ELECT_LEADERS, "unclean:0", &["unclean:0", "unclean:0#2"], None),
            // When a Kafka client requests an election, the request includes a leader epoch (`@3`). Such a
            // request is never recorded as completed, so it is not filtered out of the annotation.
            (names::ELECT_LEADERS, "unclean:0@3", &["unclean:0@3"], Some("unclean:0@3")),
            (names::REPLACE_BROKERS, "1,2", &["1"], Some("2")),
            (names::ELECT_LEADERS, "preferred:0", &["preferred:0"], Some("preferred:0")),
            (names::REASSIGN, "0=1,2", &["0=1,2"], Some("0=1,2")),
            (names::RESTORED, "true without=2", &["true"], None),
            (names::RESTORED, "24 December", &["true"], Some("24 December")),
            (names::EMPTY_BROKERS, "1", &["1"], Some("1")),
        ] {
            assert_eq!(open(annotation, text, done).as_deref(), left, "{annotation} {text} {done:?}");
        }
    }

    #[test]
    fn recorded_requests_are_bounded() {
        let mut carried_out = CompletedRequests::new();
        for number in 0..=MAX_REQUESTS {
            remember(&mut carried_out, names::REPLACE_BROKERS, &format!("1#{number}"));
        }
        remember(&mut carried_out, names::REPLACE_BROKERS, &"9".repeat(MAX_TEXT + 1));
        let known = &carried_out[names::REPLACE_BROKERS];
        assert_eq!((known.len(), known[0].as_str()), (MAX_REQUESTS, "1#1"));
        assert_eq!(plain("1#2"), "1");
        assert_eq!(plain(" unclean:0 # once more"), "unclean:0");
    }
}
