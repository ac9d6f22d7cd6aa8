//! Requested leader elections. They come from a KafkaTopic annotation or, in standalone mode, directly from a
//! broker. Each request is attempted once. An unclean election stays pending until the logs have been compared.

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap, HashSet};

use milena_crds::elections::{ElectionRequest, ElectionType, parse};
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_crds::{KafkaTopic, names};
use milena_reasons::Reason;
use uuid::Uuid;

use crate::chunks::Chunks;
use crate::controller::{Controller, Inputs, Planner};
use crate::election::{Election, ElectionReason};
use crate::election_report::ElectionTally;
use crate::plan::{Event, Plan};
use crate::preferred_leaders::MAX_ELECTIONS;

/// A KafkaTopic's election annotation that was handled and must be removed. Call
/// [`Controller::election_request_done`] after trying to remove it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandledElectionRequest {
    /// Name of the KafkaTopic.
    pub name: String,
    /// The KafkaTopic's uid.
    pub uid: Option<String>,
    /// The annotation value that was handled. Do not remove the annotation if it has changed.
    pub text: String,
    /// Partitions whose elections failed. They may be requested again.
    pub refused: Vec<i32>,
}

/// The leader elections to attempt in one call to [`Controller::plan`].
#[derive(Debug, Default)]
pub(crate) struct ElectionRequests {
    by_partition: HashMap<PartitionKey, ElectionRequest>,
    /// Name and topic id of each KafkaTopic with an election annotation, and the parse error if it is
    /// invalid.
    topics: Vec<(String, Uuid, Option<String>)>,
    /// Number of periodic preferred leader elections that this call to [`Controller::plan`] may still run.
    preferred_elections_left: Cell<usize>,
    /// The brokers that automatic preferred leader elections skip.
    pub(crate) skipped_brokers: BTreeSet<i32>,
    /// Whether a partition's preferred leader is elected when its move has ended.
    pub(crate) elects_after_moves: bool,
}

impl ElectionRequests {
    /// Returns the type of election that was requested for a partition in its current leader epoch.
    fn current_kind(&self, ballot: &Election<'_>) -> Option<ElectionType> {
        let request = self.by_partition.get(&ballot.key)?;
        request.leader_epoch.is_none_or(|epoch| epoch == ballot.state.leader_epoch).then_some(request.kind)
    }

    /// Returns whether a partition has no leader, and an unclean election was requested for it.
    pub(crate) fn is_unclean(&self, ballot: &Election<'_>) -> bool {
        ballot.state.leader.is_none() && self.current_kind(ballot) == Some(ElectionType::Unclean)
    }

    /// Runs a requested or automatic preferred leader election. Returns the new partition state and the reason,
    /// or `None` if no election is possible. `has_begun` is whether an earlier plan has begun its handover, and
    /// `has_moved` whether the partition's preferred leader has yet to lead after a move.
    pub(crate) fn elect_preferred(
        &self,
        ballot: &Election<'_>,
        has_begun: bool,
        has_moved: bool,
    ) -> Option<(PartitionState, ElectionReason)> {
        if has_begun || self.current_kind(ballot) == Some(ElectionType::Preferred) {
            return ballot.hold(ElectionType::Preferred);
        }
        if self.skipped_brokers.contains(ballot.state.replicas.first()?) {
            return None;
        }
        if has_moved && self.elects_after_moves {
            return ballot.hold(ElectionType::Preferred);
        }
        let left = self.preferred_elections_left.get().checked_sub(1)?;
        let held = ballot.hold(ElectionType::Preferred)?;
        self.preferred_elections_left.set(left);
        Some(held)
    }

    /// Returns the type of election that was explicitly requested for a partition, if any.
    pub(crate) fn kind(&self, key: PartitionKey) -> Option<ElectionType> {
        self.by_partition.get(&key).map(|request| request.kind)
    }

    /// Returns whether the limit of automatic preferred leader elections was reached, so that more may be
    /// needed.
    pub(crate) fn reached_preferred_limit(&self) -> bool {
        self.preferred_elections_left.get() == 0
    }

    /// Enables a periodic round of preferred leader elections for this call to [`Controller::plan`].
    pub(crate) fn enable_preferred_elections(&mut self) {
        self.preferred_elections_left.set(MAX_ELECTIONS);
    }
}

impl Controller {
    /// Requests leader elections in one topic. The next call to [`Controller::plan`] runs the elections that
    /// are possible.
    pub fn ask_elections(&mut self, topic: Uuid, requests: impl IntoIterator<Item = ElectionRequest>) {
        self.planner.request_elections(&self.inputs, topic, requests);
    }

    /// Reports that the removal of an election annotation has finished, successfully or not. After a success,
    /// first pass the response to [`Controller::apply_topic`].
    pub fn election_request_done(&mut self, name: &str) {
        if self.inputs.topics.contains_key(name) {
            self.planner.sent_election_requests.remove(name);
            self.planner.dirty.insert(name.to_owned());
        }
    }
}

impl Planner {
    /// Implements [`Controller::ask_elections`].
    pub(crate) fn request_elections(
        &mut self,
        inputs: &Inputs,
        topic: Uuid,
        requests: impl IntoIterator<Item = ElectionRequest>,
    ) {
        self.requested_elections.extend(
            requests
                .into_iter()
                .map(|request| (PartitionKey { topic_id: topic, partition: request.partition }, request)),
        );
        self.dirty_chunks.extend(inputs.chunks.chunks_of(topic));
    }

    /// Collects all pending election requests.
    pub(crate) fn collect_election_requests(&mut self, inputs: &Inputs) -> ElectionRequests {
        let requests = self.requested_elections.iter().map(|(key, request)| (*key, *request)).collect();
        for key in self.requested_elections.keys() {
            self.dirty_chunks.extend(inputs.chunks.chunks_of(key.topic_id));
        }
        let mut pending = ElectionRequests { by_partition: requests, ..ElectionRequests::default() };
        if inputs.cluster.is_none() {
            self.requested_elections.clear();
            return pending;
        }
        for name in &inputs.election_topics {
            let Some(object) = inputs.topics.get(name) else { continue };
            let (Some(text), Some(id)) = (election_annotation(object), object.topic_id()) else {
                continue;
            };
            if self.sent_election_requests.get(name).is_some_and(|sent| sent == text) {
                continue;
            }
            match parse(text) {
                Ok(requests) => {
                    let key = |request: &ElectionRequest| PartitionKey {
                        topic_id: id,
                        partition: request.partition,
                    };
                    pending.by_partition.extend(requests.into_iter().map(|request| (key(&request), request)));
                    pending.topics.push((name.clone(), id, None));
                    self.dirty_chunks.extend(inputs.chunks.chunks_of(id));
                }
                Err(error) => pending.topics.push((name.clone(), id, Some(error.to_string()))),
            }
        }
        pending
    }

    /// Schedules the removal of the KafkaTopic annotations whose requested elections are finished. They are
    /// finished if this call to [`Controller::plan`] changed none of the partitions that the annotation
    /// names, and none is waiting for a broker. Each election is then either complete or impossible.
    pub(crate) fn finish_election_requests(
        &mut self,
        inputs: &Inputs,
        requests: &ElectionRequests,
        tally: &ElectionTally,
        plan: &mut Plan,
    ) {
        let mut unfinished: HashSet<&PartitionKey> = tally.pending.iter().collect();
        self.requested_elections.retain(|key, _| unfinished.contains(key));
        if requests.topics.is_empty() {
            return;
        }
        unfinished.extend(tally.changed.keys());
        for (name, id, unread) in &requests.topics {
            let election_requests = || requests.by_partition.iter().filter(|(key, _)| key.topic_id == *id);
            if election_requests().any(|(key, _)| unfinished.contains(key)) {
                continue;
            }
            // An unclean election may need the replica that a pending reassignment is about to add.
            let is_unclean = election_requests().any(|(_, request)| request.kind == ElectionType::Unclean);
            if is_unclean && inputs.has_pending_reassignment(name) {
                continue;
            }
            let (refused, failed) = match unread {
                Some(error) => (Vec::new(), Some(format!("annotation {}: {error}", names::ELECT_LEADERS))),
                None => refused(election_requests(), &inputs.chunks, *id),
            };
            if let Some(message) = failed {
                plan.events.push(Event {
                    topic: Some(name.clone()),
                    warning: true,
                    reason: Reason::ElectionNotHeld,
                    message,
                });
            }
            let Some(object) = inputs.topics.get(name) else { continue };
            let Some(text) = election_annotation(object).map(str::to_owned) else { continue };
            self.sent_election_requests.insert(name.clone(), text.clone());
            let uid = object.metadata.uid.clone();
            plan.handled_election_requests.push(HandledElectionRequest {
                name: name.clone(),
                uid,
                text,
                refused,
            });
        }
    }
}

impl Inputs {
    /// Returns whether a KafkaTopic requests reassignments that are about to start.
    fn has_pending_reassignment(&self, name: &str) -> bool {
        self.topics.get(name).zip(self.cluster.as_ref()).is_some_and(|(object, cluster)| {
            // A topic that is unready for another reason, such as an invalid spec, may not move.
            let is_offline = object.status.as_ref().is_some_and(|status| {
                status.conditions.iter().any(|it| it.reason == Reason::PartitionsOffline.as_str())
            });
            let is_requested =
                object.metadata.annotations.iter().any(|all| all.contains_key(names::REASSIGN));
            is_requested && is_offline && !cluster.are_moves_paused(object)
        })
    }
}

/// Returns the value of a KafkaTopic's election annotation.
pub(crate) fn election_annotation(object: &KafkaTopic) -> Option<&str> {
    let annotations = object.metadata.annotations.as_ref()?;
    annotations.get(names::ELECT_LEADERS).map(String::as_str)
}

/// Returns the partitions whose elections failed, and a message that explains the first failure.
fn refused<'a>(
    requests: impl Iterator<Item = (&'a PartitionKey, &'a ElectionRequest)>,
    chunks: &Chunks,
    id: Uuid,
) -> (Vec<i32>, Option<String>) {
    let states: HashMap<i32, PartitionState> =
        chunks.partitions(id).into_iter().filter_map(|found| Some((found.partition, found.state?))).collect();
    let mut partitions: Vec<i32> = requests
        .filter(|(key, request)| match (states.get(&key.partition), request.kind) {
            (None, _) => true,
            // The request is obsolete because the leader epoch has changed.
            (Some(state), _) if request.leader_epoch.is_some_and(|epoch| epoch != state.leader_epoch) => {
                false
            }
            (Some(state), ElectionType::Preferred) => state.leader != state.replicas.first().copied(),
            (Some(state), ElectionType::Unclean) => state.leader.is_none(),
        })
        .map(|(key, _)| key.partition)
        .collect();
    partitions.sort_unstable();
    let Some(first) = partitions.first() else { return (partitions, None) };
    let (count, one) = (partitions.len(), states.get(first));
    let message = format!(
        "{count} of the requested leader elections failed; partition {first}: {}",
        match one {
            None => "the partition does not exist".to_owned(),
            Some(state) if state.leader.is_some() =>
                format!("the preferred leader is out of sync or down ({state})"),
            Some(state) => format!(
                "all replicas are down ({state}); start one, or first reassign the partition to a live broker"
            ),
        }
    );
    (partitions, Some(message))
}
