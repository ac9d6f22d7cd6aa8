//! Settings as typed values, read once when they change and never on the path of a record.

mod broker;
mod group;
mod layers;
mod throttled;
mod tier;
mod topic;
mod values;

pub use broker::BrokerConfig;
pub use group::{IsolationLevel, ShareGroupConfig, StreamsGroupConfig};
pub use layers::Layers;
pub use milena_crds::settings::OffsetReset;
pub use throttled::Throttled;
pub use tier::{check_remote_deletion, check_tier_settings, compacted_deletion_refusal};
pub use topic::{MinInSync, SchemaDemands, SubjectStrategy, TopicConfig};
pub use values::{ReplicaSelector, SecurityProtocol, Values};
