//! What both control planes tell Kafka clients of KafkaMirrors.

use kafka_protocol::ResponseError;
use milena_crds::{KafkaMirror, names};

use crate::Refusal;

/// The object without what may hold a password: settings of the source, and what kubectl keeps of them.
pub fn without_secrets(mut mirror: KafkaMirror) -> KafkaMirror {
    mirror.spec.source.config.clear();
    mirror.metadata.managed_fields = None;
    mirror
        .metadata
        .annotations
        .iter_mut()
        .for_each(|all| all.retain(|name, _| name == names::CUT_WITHOUT_SOURCE));
    mirror
}

/// The answer to a client that names a mirror which this cluster does not have.
pub fn no_such_mirror(name: &str) -> Refusal {
    Refusal::new(
        ResponseError::ResourceNotFound,
        format!("There is no KafkaMirror '{name}' of this cluster."),
    )
}
