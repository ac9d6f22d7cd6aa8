//! Detects cycles of KafkaSchemas that refer to each other's latest version. In such a cycle, each new
//! version would trigger another forever.

use std::collections::{HashMap, HashSet};

use milena_controller::schemas::Outcome;
use milena_crds::KafkaSchema;
use milena_reasons::Reason;

/// Returns the schemas that are part of a cycle, each with its rejection. `objects` must have distinct
/// subjects.
pub(crate) fn reject_cycles<'a>(objects: &[&'a KafkaSchema]) -> Vec<(&'a KafkaSchema, Outcome)> {
    let by_subject: HashMap<String, &KafkaSchema> = objects.iter().map(|one| (one.subject(), *one)).collect();
    let follows = |one: &'a KafkaSchema| one.spec.references.iter().filter(|used| used.version.is_none());
    let leads_to = |first: &'a str, goal: &str| {
        let (mut seen, mut open) = (HashSet::new(), vec![first]);
        while let Some(subject) = open.pop() {
            if subject == goal {
                return true;
            }
            if let Some(object) = by_subject.get(subject).filter(|_| seen.insert(subject)) {
                open.extend(follows(object).map(|used| used.subject.as_str()));
            }
        }
        false
    };
    let refuse_one = |object: &&'a KafkaSchema| {
        let subject = object.subject();
        let name = &follows(object).find(|used| leads_to(&used.subject, &subject))?.name;
        let message = format!(
            "spec.references[{name}] forms a cycle with the subject {subject}, so each new version would \
             trigger another: set a version in the reference"
        );
        Some((*object, Outcome::refused(Reason::ReferenceCycle, message)))
    };
    objects.iter().filter_map(refuse_one).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_references_without_a_version_make_a_cycle() {
        let objects = [
            ("own", "own", None),
            ("a", "b", None),
            ("b", "a", None),
            ("outside", "a", None),
            ("c", "d", None),
            ("d", "c", Some(1)),
        ]
        .map(|(name, subject, version)| {
            let used = json!({ "name": "x", "subject": subject, "version": version });
            let spec = json!({ "cluster": "demo", "schema": "\"string\"", "references": [used] });
            KafkaSchema::new(name, serde_json::from_value(spec).unwrap())
        });
        let refused: Vec<String> =
            reject_cycles(&objects.each_ref()).iter().map(|(one, _)| one.subject()).collect();
        assert_eq!(refused, ["own", "a", "b"]);
    }
}
