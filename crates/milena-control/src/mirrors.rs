//! Helpers for presenting KafkaMirrors to Kafka clients. The Kubernetes and the standalone control plane
//! share them.

use kafka_protocol::ResponseError;
use milena_crds::{KafkaMirror, names};

use crate::Refusal;

/// Strips everything that may contain a password: the source's config and kubectl's copies of it.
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

/// Returns the error for an unknown KafkaMirror.
pub fn no_such_mirror(name: &str) -> Refusal {
    Refusal::new(
        ResponseError::ResourceNotFound,
        format!("There is no KafkaMirror '{name}' of this cluster."),
    )
}
