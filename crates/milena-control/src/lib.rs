//! The broker's interface to the control plane, which stores the cluster's state and makes decisions about
//! it.
//!
//! - [`ControlPlane`] is the interface, with one trait per role. In Kubernetes (`milena-control-kubernetes`),
//!   objects are in the API server and the operator decides. In standalone mode (`milena-standalone`), they are
//!   files and this process decides.
//! - [`cluster::ClusterImage`] is an immutable snapshot of the metadata, which [`assembler::Assembler`]
//!   builds from the objects.
//!
//! A change has taken effect only once an image shows it. Partition states change only by compare-and-swap
//! (safety rule 1), and data is removed only after its deletion is recorded (safety rule 12).

use kafka_protocol::ResponseError;

pub use case_collision::check_case_collision;
pub use lineage::Lineage;
pub use mirrored::{Mirrored, Origin};
pub use roles::{
    BrokerReport, BrokerReporter, ClusterAdmin, ConfigChanges, Connectors, ControlPlane, IsrChange,
    MetadataHistory, MetadataSource, NewTopic, OutcomeCallback, PartitionWriter, Problem, Scope,
    TopicRestore,
};

pub mod assembler;
mod case_collision;
pub mod cluster;
mod lineage;
pub mod listeners;
pub mod mirrored;
pub mod mirrors;
pub mod partition_requests;
pub mod private_file;
pub mod quotas;
mod roles;
pub mod users;

/// A rejected request: a Kafka error code and a message for the client.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// Kafka's error code.
    pub code: ResponseError,
    /// Description of the problem, including the offending value.
    pub message: String,
}

impl Refusal {
    /// Creates a refusal.
    pub fn new(code: ResponseError, message: impl Into<String>) -> Refusal {
        Refusal { code, message: message.into() }
    }
}
