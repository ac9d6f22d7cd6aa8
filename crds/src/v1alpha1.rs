//! The resource types of API version `milena.dev/v1alpha1`. The crate root exports them too.

pub use crate::cluster::{KafkaCluster, KafkaClusterSpec, KafkaClusterStatus};
pub use crate::connect::{KafkaConnect, KafkaConnectSpec, KafkaConnectStatus};
pub use crate::connector::{KafkaConnector, KafkaConnectorSpec, KafkaConnectorStatus};
pub use crate::mirror::{KafkaMirror, KafkaMirrorSpec, KafkaMirrorStatus};
pub use crate::partitions::{KafkaPartitions, KafkaPartitionsSpec};
pub use crate::schema::{KafkaSchema, KafkaSchemaSpec, KafkaSchemaStatus};
pub use crate::topic::{KafkaTopic, KafkaTopicSpec, KafkaTopicStatus};
pub use crate::user::{KafkaUser, KafkaUserSpec, KafkaUserStatus};
