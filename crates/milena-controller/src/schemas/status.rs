//! Builds the status of a KafkaSchema.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use milena_crds::schema::Compatibility;
use milena_crds::{KafkaSchema, KafkaSchemaStatus};
use milena_reasons::Reason;
use milena_reasons::condition_type::READY;

use super::Outcome;

/// Condition reasons which say that the schema registry accepted or rejected a KafkaSchema. They remain valid
/// while the registry is unavailable.
const VERDICTS: [Reason; 3] = [Reason::Ready, Reason::Incompatible, Reason::InvalidSchema];
/// Maximum length of a message, in characters. The registry may quote whole schemas.
const MAX_MESSAGE: usize = 4000;

/// Builds a KafkaSchema's status from the outcome of registering it. `compatibility` is the compatibility
/// level that this KafkaSchema has set on its subject.
#[must_use]
pub fn status(
    object: &KafkaSchema,
    outcome: &Outcome,
    compatibility: Option<Compatibility>,
    now: Time,
) -> KafkaSchemaStatus {
    let (subject, generation) = (object.subject(), object.metadata.generation);
    let mut status = object.status.clone().unwrap_or_default();
    let before = status.conditions.iter().find(|one| one.type_ == READY).cloned();
    if status.subject.as_ref() != Some(&subject) {
        (status.id, status.version) = (None, None);
    }
    status.compatibility = compatibility;
    let is_judged = |one: &Condition| {
        one.observed_generation == generation && VERDICTS.iter().any(|it| one.reason == it.as_str())
    };
    let (value, reason, message) = match outcome {
        Outcome::Registered { id, version, .. } => {
            (status.id, status.version) = (Some(*id), Some(*version));
            (
                "True",
                Reason::Ready,
                format!("registered as version {version} of subject {subject} with schema id {id}"),
            )
        }
        Outcome::Refused { reason, message } => ("False", *reason, shorten(message)),
        Outcome::Unanswered(_) if before.as_ref().is_some_and(is_judged) => return status,
        Outcome::Unanswered(why) => ("False", Reason::WaitingForRegistry, shorten(why)),
    };
    let since = before.filter(|before| before.status == value).map(|before| before.last_transition_time);
    status.conditions = vec![Condition {
        type_: READY.to_owned(),
        status: value.to_owned(),
        reason: reason.to_string(),
        message,
        observed_generation: generation,
        last_transition_time: since.unwrap_or(now),
    }];
    KafkaSchemaStatus { observed_generation: generation, subject: Some(subject), ..status }
}

fn shorten(message: &str) -> String {
    let mut characters = message.chars();
    let mut short: String = characters.by_ref().take(MAX_MESSAGE).collect();
    short.extend(characters.next().map(|_| '…'));
    short
}
