//! The roles of the control plane, one trait each. No method has a default body, because most of them uphold a
//! safety rule that each control plane must consider. No method is on the produce or fetch path.

mod cluster_admin;
mod metadata_history;
mod metadata_source;
mod partition_writer;
mod reporter;

pub use cluster_admin::{ClusterAdmin, ConfigChanges, Connectors, NewTopic, TopicRestore};
pub use metadata_history::MetadataHistory;
pub use metadata_source::{MetadataSource, Scope};
pub use partition_writer::{IsrChange, OutcomeCallback, PartitionWriter};
pub use reporter::{BrokerReport, BrokerReporter, Problem};

/// All roles together, as a whole broker needs them. A component that needs only one role takes that trait.
pub trait ControlPlane:
    MetadataSource + MetadataHistory + ClusterAdmin + PartitionWriter + BrokerReporter
{
}

impl<T: MetadataSource + MetadataHistory + ClusterAdmin + PartitionWriter + BrokerReporter> ControlPlane
    for T
{
}
