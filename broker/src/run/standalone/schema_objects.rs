//! KafkaSchemas in standalone mode. They are registered once, at startup.

use std::time::{Duration, Instant};

use milena_controller::schemas::{Outcome, Registration, sort_by_references};
use milena_crds::KafkaSchema;
use milena_standalone::manifest::Manifest;
use tokio::time::sleep;

use super::fleet::Probes;

/// Time limit per schema. The registry may first have to create its topic and wait for a leader.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(120);
/// Delay between attempts to register a schema.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Returns the KafkaSchemas among the manifests.
pub(crate) fn among(manifests: &[Manifest]) -> Vec<KafkaSchema> {
    let schema = |manifest: &Manifest| match manifest {
        Manifest::Schema(schema) => Some(KafkaSchema::clone(schema)),
        _ => None,
    };
    manifests.iter().filter_map(schema).collect()
}

/// Registers the KafkaSchemas, and prints a line for each that added a new schema version.
///
/// # Errors
/// The registry rejected a schema. Schemas that were registered before it are kept.
pub(crate) async fn register(objects: Vec<KafkaSchema>, brokers: &Probes) -> Result<(), String> {
    let Some(broker) = brokers.running().into_iter().next() else { return Ok(()) };
    for object in sort_by_references(objects.iter().collect()) {
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let (mut registration, begun) = (Registration::new(object), Instant::now());
        loop {
            let response = broker.schemas.handle_trusted(registration.question()).await;
            match registration.on_answer(&response) {
                None => {}
                Some(Outcome::Registered { version, is_new, .. }) => {
                    if is_new {
                        let done = if version == 1 { "created" } else { "configured" };
                        super::print_line(&format!("kafkaschema/{name} {done}"));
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
