//! Verifies a topic's replicas, and skips records that have no good copy. This works only with Milena.

use std::ops::Range;

use kafka_protocol::{
    ResponseError,
    messages::{
        IncrementalAlterConfigsRequest,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
    protocol::StrBytes,
};
use milena_reasons::Reason;
use serde::{Deserialize, Serialize};

use crate::{Cluster, ConfigResource, Error, Resource, Result};

/// The verification progress and the damage of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ReplicaIntegrity {
    /// The partition index.
    pub partition: i32,
    /// The broker ID.
    pub broker: i32,
    /// Size of the log in bytes.
    pub bytes: u64,
    /// Number of segments that wait for a requested verification.
    pub pending_segments: u64,
    /// Size of those segments in bytes.
    pub pending_bytes: u64,
    /// Number of segments and indexes repaired since the broker started.
    pub repairs: u64,
    /// The damage that is not repaired yet.
    pub damage: Vec<DamagedRange>,
    /// Whether a requested comparison with the other replicas is pending.
    #[serde(default)]
    pub comparing: bool,
    /// The differences that the last comparison has found.
    #[serde(default)]
    pub differences: Vec<String>,
}

impl ReplicaIntegrity {
    /// The virtual topic config that lists a broker's replicas.
    pub const CONFIG: &str = "milena.log.integrity";
}

/// A range of damaged records.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct DamagedRange {
    /// The first damaged offset.
    pub first: i64,
    /// The last damaged offset.
    pub last: i64,
    /// The state of the repair, which is one of this type's constants.
    pub reason: String,
    /// The details and the remedy.
    pub message: String,
    /// Whether [`Cluster::skip_damaged`] accepts the range. Earlier releases report only the reason.
    #[serde(default)]
    pub skippable: bool,
}

impl DamagedRange {
    /// Neither a replica nor the bucket has the records.
    pub const NO_GOOD_COPY: &str = Reason::NoGoodCopy.as_str();
    /// The repair cannot proceed now.
    pub const BLOCKED: &str = Reason::RepairBlocked.as_str();
    /// The repair is in progress.
    pub const REPAIRING: &str = Reason::Repairing.as_str();

    /// Creates a range.
    #[must_use]
    pub fn new(offsets: &Range<i64>, reason: &str, message: String) -> DamagedRange {
        DamagedRange {
            first: offsets.start,
            last: offsets.end.saturating_sub(1),
            reason: reason.to_owned(),
            message,
            skippable: reason == DamagedRange::NO_GOOD_COPY,
        }
    }
}

impl Cluster {
    /// Returns the state of a broker's open replicas of a topic.
    ///
    /// # Errors
    /// Fails if the broker does not respond or does not support verification, or if the user may not describe
    /// the topic's configs.
    pub async fn integrity(&self, broker: i32, topic: &str) -> Result<Vec<ReplicaIntegrity>> {
        let lists = self
            .json_lists(broker, vec![ConfigResource::Topic(topic.to_owned())], ReplicaIntegrity::CONFIG)
            .await?;
        lists
            .into_values()
            .next()
            .ok_or_else(|| Error::Setting(format!("broker {broker} does not support verification")))
    }

    /// Makes a broker verify its replicas of a topic, without waiting for the result.
    ///
    /// # Errors
    /// Fails like [`Cluster::integrity`], or if the user may not alter the topic's configs.
    pub async fn start_verification(&self, broker: i32, topic: &str) -> Result<()> {
        self.set_integrity(broker, topic, "verify".to_owned()).await
    }

    /// Makes a broker compare its replicas of a topic with the other in-sync replicas, without waiting for the
    /// result. Returns `false` if the broker is too old for that.
    ///
    /// # Errors
    /// Fails like [`Cluster::start_verification`].
    pub async fn start_comparison(&self, broker: i32, topic: &str) -> Result<bool> {
        match self.set_integrity(broker, topic, "compare".to_owned()).await {
            Err(error) if error.kafka().is_some_and(|it| it.is(ResponseError::InvalidConfig)) => Ok(false),
            started => started.map(|()| true),
        }
    }

    /// Gives up damaged records, without waiting for the result. The other replicas follow `replica`.
    ///
    /// # Errors
    /// Fails like [`Cluster::start_verification`], or if a good copy may exist.
    pub async fn skip_damaged(
        &self,
        topic: &str,
        replica: &ReplicaIntegrity,
        range: &DamagedRange,
    ) -> Result<()> {
        let command = format!("skip:{}:{}-{}", replica.partition, range.first, range.last);
        self.set_integrity(replica.broker, topic, command).await
    }

    /// Makes a leader that may lack committed records continue without those in the bucket. Returns `false` if it
    /// was not waiting for the bucket.
    ///
    /// # Errors
    /// Fails like [`Cluster::start_verification`].
    pub async fn skip_bucket(&self, leader: i32, topic: &str, partition: i32) -> Result<bool> {
        match self.set_integrity(leader, topic, format!("skip-bucket:{partition}")).await {
            Err(error) if error.kafka().is_some_and(|it| it.is(ResponseError::InvalidRequest)) => Ok(false),
            skipped => skipped.map(|()| true),
        }
    }

    async fn set_integrity(&self, broker: i32, topic: &str, command: String) -> Result<()> {
        let resource = ConfigResource::Topic(topic.to_owned());
        let config = AlterableConfig::default()
            .with_name(StrBytes::from_static_str(ReplicaIntegrity::CONFIG))
            .with_value(Some(StrBytes::from_string(command)));
        let change = AlterConfigsResource::default()
            .with_resource_type(resource.kind())
            .with_resource_name(resource.name())
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![change]);
        for response in self.ask(broker, &request, i16::MAX).await?.responses {
            Error::check(response.error_code, response.error_message.as_deref(), || {
                Resource::from(&resource)
            })?;
        }
        Ok(())
    }
}
