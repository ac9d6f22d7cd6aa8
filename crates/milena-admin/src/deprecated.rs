//! Deprecated aliases for public items that were renamed.

use crate::{
    Acl, AclFilter, AssignedPartitions, Broker, Cluster, CommitCoverage, Connection, KafkaError, LagSummary,
    MirrorSwitch, PendingRecord, PossiblyMissingRecords, QuotaEntity, Reassignment, Result, Topic,
    UnhealthyPartition,
};

/// The former name of [`UnhealthyPartition`].
#[deprecated(note = "renamed to `UnhealthyPartition`")]
pub type Ailing = UnhealthyPartition;

/// The former name of [`CommitCoverage`].
#[deprecated(note = "renamed to `CommitCoverage`")]
pub type Begun = CommitCoverage;

/// The former name of [`KafkaError`].
#[deprecated(note = "renamed to `KafkaError`")]
pub type Kafka = KafkaError;

/// The former name of [`PossiblyMissingRecords`].
#[deprecated(note = "renamed to `PossiblyMissingRecords`")]
pub type MayBeMissing = PossiblyMissingRecords;

#[doc(hidden)]
pub use crate::MirrorSwitch as MirrorOrder;

/// The former name of [`Reassignment`].
#[deprecated(note = "renamed to `Reassignment`")]
pub type Move = Reassignment;

/// The former name of [`AssignedPartitions`].
#[deprecated(note = "renamed to `AssignedPartitions`")]
pub type Owned = AssignedPartitions;

#[doc(hidden)]
pub use crate::OffsetSpec as Place;

/// The former name of [`QuotaEntity`].
#[deprecated(note = "renamed to `QuotaEntity`")]
pub type QuotaOwner = QuotaEntity;

/// The former name of [`Acl`].
#[deprecated(note = "renamed to `Acl`")]
pub type Right = Acl;

/// The former name of [`AclFilter`].
#[deprecated(note = "renamed to `AclFilter`")]
pub type RightFilter = AclFilter;

/// The former name of [`LagSummary`].
#[deprecated(note = "renamed to `LagSummary`")]
pub type Standing = LagSummary;

/// The former name of [`PendingRecord`].
#[deprecated(note = "renamed to `PendingRecord`")]
pub type Waiting = PendingRecord;

impl Cluster {
    /// The former name of [`Cluster::acls`].
    ///
    /// # Errors
    /// See [`Cluster::acls`].
    #[deprecated(note = "renamed to `acls`")]
    pub async fn rights(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        self.acls(filter).await
    }

    /// The former name of [`Cluster::create_acls`].
    ///
    /// # Errors
    /// See [`Cluster::create_acls`].
    #[deprecated(note = "renamed to `create_acls`")]
    pub async fn add_rights(&self, acls: &[Acl]) -> Result<()> {
        self.create_acls(acls).await
    }

    /// The former name of [`Cluster::delete_acls`].
    ///
    /// # Errors
    /// See [`Cluster::delete_acls`].
    #[deprecated(note = "renamed to `delete_acls`")]
    pub async fn remove_rights(&self, acls: &[Acl]) -> Result<()> {
        self.delete_acls(acls).await
    }

    /// The former name of [`Cluster::reassignments`].
    ///
    /// # Errors
    /// See [`Cluster::reassignments`].
    #[deprecated(note = "renamed to `reassignments`")]
    pub async fn moves(&self) -> Result<Vec<Reassignment>> {
        self.reassignments().await
    }

    /// The former name of [`Cluster::switch_mirror`].
    ///
    /// # Errors
    /// See [`Cluster::switch_mirror`].
    #[deprecated(note = "renamed to `switch_mirror`")]
    pub async fn order_mirror(&self, name: &str, switch: MirrorSwitch) -> Result<()> {
        self.switch_mirror(name, switch).await
    }

    /// The former name of [`Cluster::down_brokers`].
    #[deprecated(note = "renamed to `down_brokers`")]
    pub async fn brokers_away(&self, topics: &[Topic], running: &[Broker]) -> Vec<i32> {
        self.down_brokers(topics, running).await
    }

    /// The former name of [`Cluster::dedicated_connection`].
    ///
    /// # Errors
    /// See [`Cluster::dedicated_connection`].
    #[deprecated(note = "renamed to `dedicated_connection`")]
    pub async fn apart(&self, broker: i32) -> Result<Connection> {
        self.dedicated_connection(broker).await
    }

    /// The former name of [`Cluster::any_broker`].
    ///
    /// # Errors
    /// See [`Cluster::any_broker`].
    #[deprecated(note = "renamed to `any_broker`")]
    pub async fn entrance(&self) -> Result<Connection> {
        self.any_broker().await
    }

    /// The former name of [`Cluster::disconnect_any_broker`].
    #[deprecated(note = "renamed to `disconnect_any_broker`")]
    pub fn leave_entrance(&self) {
        self.disconnect_any_broker();
    }
}
