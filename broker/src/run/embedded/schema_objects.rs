//! KafkaSchemas without Kubernetes: they are registered once, at the start.

use std::time::{Duration, Instant};

use milena_control::embedded::manifest::Manifest;
use milena_controller::schemas::{Outcome, Registration, sort_by_references};
use milena_crds::KafkaSchema;
use tokio::time::sleep;

use super::fleet::Probes;

/// How long the registry may take to answer: its topic has to be made, and to get a leader.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(120);
/// Wait before it is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The KafkaSchemas among the objects of `--apply`.
pub fn among(manifests: &[Manifest]) -> Vec<KafkaSchema> {
    let schema = |manifest: &Manifest| match manifest {
        Manifest::Schema(schema) => Some(KafkaSchema::clone(schema)),
        _ => None,
    };
    manifests.iter().filter_map(schema).collect()
}

/// Registers them, and says which made a version.
///
/// # Errors
/// Why the first one is refused; those before it stay.
pub async fn register(objects: Vec<KafkaSchema>, brokers: &Probes) -> Result<(), String> {
    let Some(broker) = brokers.running().into_iter().next() else { return Ok(()) };
    for object in sort_by_references(objects.iter().collect()) {
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let (mut registration, begun) = (Registration::new(object), Instant::now());
        loop {
            let answer = broker.schemas.answer(registration.question()).await;
            match registration.on_answer(&answer) {
                None => {}
                Some(Outcome::Registered { version, is_new, .. }) => {
                    if is_new {
                        let done = if version == 1 { "created" } else { "configured" };
                        super::tell(&format!("kafkaschema/{name} {done}"));
                    }
                    break;
                }
                Some(Outcome::Unanswered(_)) if begun.elapsed() < REGISTRY_TIMEOUT => {
                    sleep(RETRY_DELAY).await
                }
                Some(Outcome::Unanswered(message) | Outcome::Refused { message, .. }) => {
                    return Err(format!("KafkaSchema {name}: {message}"));
                }
            }
        }
    }
    Ok(())
}
