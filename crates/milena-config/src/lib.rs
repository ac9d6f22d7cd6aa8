//! Typed broker, topic and group configuration.
//!
//! [`Values`] holds validated broker configs as strings, and [`Layers`] ranks them by source.
//! [`BrokerConfig`], [`TopicConfig`] and one struct per group type, such as [`ShareGroupConfig`], have a field
//! with the parsed, effective value of each key. The config keys, their defaults and their validation are
//! defined in `milena_crds::configs`.
//!
//! Configs are parsed when they change, never on the data path.

mod broker;
mod group;
mod layers;
mod throttled;
mod tier;
mod topic;
mod values;

pub use broker::BrokerConfig;
pub use group::{ConsumerGroupConfig, IsolationLevel, ShareGroupConfig, StreamsGroupConfig};
pub use layers::Layers;
pub use milena_crds::configs::OffsetReset;
pub use throttled::Throttled;
pub use tier::{check_remote_deletion, check_tier_settings, compacted_deletion_refusal};
pub use topic::{
    AcksMode, MinInSync, ReplicationTransport, SchemaValidation, SkipHistory, SubjectStrategy, TopicConfig,
};
pub use values::{ReplicaSelector, SecurityProtocol, Values};
