//! All state that placement keeps between plans. None of it is persisted, except the settled and the
//! returning brokers.

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use milena_cluster_protocol::usage::Response;
use milena_crds::names;
use milena_crds::partition::PartitionKey;

use crate::chunks::Chunks;
use crate::cluster_view::ClusterView;
use crate::disk_usage::DiskUsage;
use crate::load_balancing::LoadBalancer;
use crate::placement::Batches;
use crate::reassignments::Reassignments;
use crate::startup::StartupWait;
use crate::status::TopicReadiness;
use crate::writes::Writes;

/// Decides when replicas are placed and moved. [`crate::placement`] decides where.
#[derive(Debug, Default)]
pub(crate) struct Placer {
    /// Delays the first topics of a new cluster while brokers are still starting.
    pub(crate) startup_wait: StartupWait,
    pub(crate) reassignments: Reassignments,
    pub(crate) load_balancer: LoadBalancer,
    batches: Batches,
    /// See [`Writes::should_pin`].
    should_pin: BTreeMap<PartitionKey, bool>,
}

/// Places and moves the partitions that a KafkaTopic asks for.
pub(crate) struct TopicPlacer<'a> {
    pub(crate) view: ClusterView<'a>,
    pub(crate) usage: &'a DiskUsage,
}

/// The reason why a topic has not got the replicas that it asks for.
pub(crate) enum Unplaced {
    /// The next plan continues to choose them.
    Unfinished,
    Blocked(TopicReadiness),
}

impl Placer {
    /// Drops all measurements and plans. `moved` is the number of reassignments completed so far.
    pub(crate) fn reset(&mut self, moved: usize) {
        self.reassignments.reset(moved);
        (self.load_balancer, self.batches, self.should_pin) = Default::default();
    }

    pub(crate) fn for_topics<'a>(&'a self, view: ClusterView<'a>) -> TopicPlacer<'a> {
        TopicPlacer { view, usage: &self.reassignments.usage }
    }

    /// Returns the brokers whose disk usage and traffic are needed.
    pub(crate) fn wanted_usage(&self) -> Vec<i32> {
        let mut brokers = self.reassignments.usage.pending().clone();
        brokers.extend(self.load_balancer.pending_brokers());
        brokers.into_iter().collect()
    }

    pub(crate) fn apply_usage(&mut self, response: Response, chunks: &Chunks) {
        self.reassignments.usage.apply(&response, chunks.in_use(response.broker));
        self.load_balancer.apply_usage(response);
    }

    /// Prepares for reconciling topics. Returns whether a wait for brokers has ended.
    pub(crate) fn begin_plan(&mut self, view: &ClusterView<'_>, writes: &mut Writes<'_>) -> bool {
        writes.batches = std::mem::take(&mut self.batches).renew();
        writes.should_pin = std::mem::take(&mut self.should_pin);
        writes.should_pin.retain(|key, _| view.annotation(key.topic_id, names::REASSIGN).is_some());
        let (was_waiting, is_empty) =
            (self.startup_wait.deadline().is_some(), view.chunks.totals().partitions == 0);
        self.startup_wait = self.startup_wait.update(view.brokers, view.cluster.ids(), is_empty, writes.now);
        self.reassignments.usage.reserve_running(view.chunks);
        self.reassignments.usage.expire_poll(writes.now)
            || was_waiting && self.startup_wait.deadline().is_none()
    }

    /// Advances drains, joins, rebalances and load balancing, unless the plan has elections to write first.
    /// `completed` is the number of reassignments that have finished since the last plan.
    pub(crate) fn finish_plan(
        &mut self,
        view: &ClusterView<'_>,
        writes: &mut Writes<'_>,
        has_elections: bool,
        completed: usize,
    ) {
        let Self { reassignments, load_balancer, batches, should_pin, .. } = self;
        *batches = std::mem::take(&mut writes.batches);
        *should_pin = std::mem::take(&mut writes.should_pin);
        reassignments.record_new_partitions(view, &writes.placed);
        if has_elections {
            reassignments.update_settled(view);
        } else {
            reassignments.advance(view, load_balancer.deadline().is_some(), writes);
            reassignments.update_settled(view);
            reassignments.pin_advice.update(view, &reassignments.settled, writes.now);
            load_balancer.balance(view, reassignments, writes);
        }
        let is_over = view.chunks.totals().moving == 0 && reassignments.replicas_to_move(view) == 0;
        reassignments.moved = if is_over { 0 } else { reassignments.moved.saturating_add(completed) };
    }

    /// Returns when the planning of topics or reassignments continues even if nothing changes.
    pub(crate) fn planning_deadline(&self) -> Option<Timestamp> {
        self.batches.is_exhausted().then_some(Timestamp::UNIX_EPOCH).or(self.reassignments.deadline())
    }
}
