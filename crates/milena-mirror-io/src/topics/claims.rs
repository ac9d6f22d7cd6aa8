//! A mirror *claims* an existing local topic by making it follow the source's topic of the same name (safety
//! rule 15). This module is the broker's part of that. It blocks writes to the topics being claimed, and
//! compares the logs that this broker leads with the source's logs.

use std::{collections::HashMap, sync::Arc, time::Duration};

use milena_admin::{Cluster, Result, Topics};
use milena_control::cluster::Topic;
use milena_crds::{
    mirror::{ClaimOutcome, ComparedPartition, MirrorFindings, MirrorPlan, TopicsReport},
    partition::PartitionKey,
};
use milena_mirror::topics::{
    Listing,
    claims::{may_claim, partition_matches},
};
use milena_replicas::{Hold, Partition, View};
use tokio::time::sleep;
use tracing::debug;

use super::{follow::run_concurrently, logs::Log};
use crate::Mirror;

/// Name under which this task contributes its findings to the mirror's status report.
const PART: &str = "claims";
/// Interval between checks while a mirror is claiming an existing local topic.
const INTERVAL: Duration = Duration::from_millis(20);
/// Delay after a failed request to the source.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A replica whose writes are blocked until this value is dropped.
struct BlockedReplica {
    replica: Arc<Partition>,
    /// The result of the last comparison with the source's log, and the partition epoch in which it was made.
    compared: Option<(i32, ClaimOutcome)>,
}

impl Drop for BlockedReplica {
    fn drop(&mut self) {
        self.replica.hold_writes(Hold::Nothing);
    }
}

struct Claimer {
    mirror: Arc<Mirror>,
    round: i64,
    blocked: HashMap<PartitionKey, BlockedReplica>,
}

/// Runs until the task is dropped. Whenever the mirror claims existing local topics, blocks
/// writes to this broker's replicas of them, and compares the logs that this broker leads with the source's.
pub(crate) async fn run(mirror: Arc<Mirror>) {
    let mut plans = mirror.plan_changes();
    let mut claimer = Claimer { mirror, round: 0, blocked: HashMap::new() };
    loop {
        let plan = plans.borrow_and_update().clone();
        tokio::select! {
            () = claimer.act_on(&plan) => {}
            Ok(()) = plans.changed() => {}
        }
    }
}

impl Claimer {
    /// Blocks writes to the existing local topics that the mirror is claiming, and compares their logs
    /// with the source's. Never returns; the caller cancels it when the mirror's plan changes.
    async fn act_on(&mut self, plan: &MirrorPlan) {
        if std::mem::replace(&mut self.round, plan.claims.round) != plan.claims.round {
            self.blocked.values_mut().for_each(|blocked| blocked.compared = None);
        }
        loop {
            let view = self.mirror.node.view();
            let (outcomes, pending) = self.block_writes(plan, &view);
            let topics = TopicsReport { claim_round: self.round, outcomes, ..TopicsReport::default() };
            self.mirror.note(PART, plan, MirrorFindings { topics, ..MirrorFindings::default() });
            drop(view);
            if plan.claims.topics.is_empty() {
                return std::future::pending().await;
            }
            let compared = if pending.is_empty() { Ok(()) } else { self.compare(&pending).await };
            if let Err(error) = &compared {
                debug!(mirror = plan.name, %error, "cannot compare an existing local topic with the source's in order to mirror it; retrying");
            }
            sleep(if compared.is_ok() { INTERVAL } else { RETRY_DELAY }).await;
        }
    }

    /// Blocks writes to the replicas of the existing local topics that the mirror is claiming, and
    /// unblocks the replicas that it no longer claims.
    ///
    /// Returns two lists: the results for the logs that have been compared with the source's, and the logs
    /// that are still to be compared.
    fn block_writes(
        &mut self,
        plan: &MirrorPlan,
        view: &View,
    ) -> (Vec<(ComparedPartition, ClaimOutcome)>, Vec<Pending>) {
        let mut released = std::mem::take(&mut self.blocked);
        let (mut outcomes, mut pending) = (Vec::new(), Vec::new());
        for topic in plan.claims.topics.iter().filter_map(|id| view.image.topic_by_id(*id)) {
            let is_allowed = may_claim(plan, &view.image, topic);
            for replica in view.hosted.topic(topic.id).into_iter().flat_map(|hosted| hosted.open.values()) {
                let (key, state) = (replica.key(), replica.state());
                let outcome = if replica.is_mirrored() && state.mirror.as_deref() == Some(&plan.name) {
                    Some(ClaimOutcome::Follows)
                } else if is_allowed {
                    // Block writes even if this replica is a follower, because it may become the leader.
                    let known = released.remove(&key).filter(|known| Arc::ptr_eq(&known.replica, replica));
                    let blocked =
                        known.unwrap_or_else(|| BlockedReplica { replica: replica.clone(), compared: None });
                    replica.hold_writes(Hold::All);
                    let compared = blocked.compared.filter(|(epoch, _)| *epoch == state.partition_epoch);
                    self.blocked.insert(key, blocked);
                    compared.map(|(_, outcome)| outcome)
                } else {
                    Some(ClaimOutcome::Differs)
                };
                let published_epoch =
                    topic.partition(key.partition).map(|published| published.partition_epoch);
                match outcome {
                    // Only the leader reports a result. It also waits until its replica and the metadata
                    // image have the same partition epoch, because the decision to claim the topic
                    // (`is_allowed`) was based on that image.
                    _ if !replica.is_leader() || published_epoch != Some(state.partition_epoch) => {}
                    Some(outcome) => {
                        outcomes.push((
                            ComparedPartition(key.topic_id, key.partition, state.partition_epoch),
                            outcome,
                        ));
                    }
                    // Do not compare the log with the source's yet. Writes are blocked, but a transaction
                    // that is already open may still append to it.
                    None if !replica.is_mirrored() && replica.held_end().is_none() => {}
                    None => pending.push(Pending {
                        topic: topic.clone(),
                        replica: replica.clone(),
                        partition_epoch: state.partition_epoch,
                    }),
                }
            }
        }
        (outcomes, pending)
    }

    async fn compare(&mut self, pending: &[Pending]) -> Result<()> {
        let source = self.mirror.source().await?;
        let mut names: Vec<&str> = pending.iter().map(|one| &*one.topic.name).collect();
        names.dedup();
        let listing = Listing::of(&source.metadata(&Topics::Named(&names)).await?);
        let jobs: Vec<_> = pending.iter().map(|one| one.compare(&source, &listing)).collect();
        let mut result = Ok(());
        for compared in run_concurrently(jobs).await {
            match compared {
                Ok((key, compared)) => {
                    if let Some(blocked) = self.blocked.get_mut(&key) {
                        blocked.compared = Some(compared);
                    }
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

/// A log that is ready to be compared with the source's: this broker leads it, and no client can append to
/// it.
struct Pending {
    topic: Arc<Topic>,
    replica: Arc<Partition>,
    partition_epoch: i32,
}

impl Pending {
    async fn compare(
        &self,
        source: &Cluster,
        listing: &Listing,
    ) -> Result<(PartitionKey, (i32, ClaimOutcome))> {
        let (topic, index) = (&*self.topic, self.replica.index);
        let matches = match listing.topic(&topic.name).filter(|there| index < there.partitions()) {
            Some(there) => {
                let theirs = Log::at_source(source, &topic.name, there, index)?;
                partition_matches(topic, there, index, &Log::Local(&self.replica).compare_with(theirs).await?)
            }
            None => false,
        };
        let outcome = if matches { ClaimOutcome::Matches } else { ClaimOutcome::Differs };
        Ok((self.replica.key(), (self.partition_epoch, outcome)))
    }
}
