//! Partition reassignments that a topic requests, through an annotation or a change of its replication
//! factor.
//!
//! This module starts or redirects a reassignment. The partition's leader completes it, after handing over
//! leadership if it is itself being removed (see [`crate::election`]).

use std::collections::BTreeSet;

use milena_crds::KafkaTopic;
use milena_crds::moves::Moves;
use milena_crds::names;
use milena_crds::own_replicas::OwnReplicas;
use milena_crds::partition::{MoveCause, PartitionKey, PartitionState};
use milena_reasons::Reason;
use uuid::Uuid;

use crate::chunks::StoredPartition;
use crate::placement::{Mobility, Model, Partition};
use crate::placer::{TopicPlacer, Unplaced};
use crate::plan::{Event, HandledAnnotation, Plan};
use crate::reassignments::describe_missing_space;
use crate::status::TopicReadiness;
use crate::writes::Writes;

impl TopicPlacer<'_> {
    /// Starts the reassignments in the topic's annotation, and then adjusts the other partitions to the
    /// topic's replication factor. Returns the reason if that is not done.
    pub(crate) fn move_partitions(
        &self,
        name: &str,
        id: Uuid,
        object: &KafkaTopic,
        found: &[StoredPartition],
        writes: &mut Writes<'_>,
        plan: &mut Plan,
    ) -> Option<Unplaced> {
        if self.view.cluster.are_moves_paused(object) {
            return None;
        }
        let annotations = object.metadata.annotations.as_ref();
        let mut requested = BTreeSet::new();
        if let Some(text) = annotations.and_then(|all| all.get(names::REASSIGN)) {
            requested = self.start_requested_moves(name, id, object, text, found, writes, plan);
        }
        let wanted = object.spec.replicas;
        let own = wanted.map(|wanted| OwnReplicas::of(annotations, wanted).partitions).unwrap_or_default();
        if let Some(text) =
            annotations.and_then(|all| all.get(names::OWN_REPLICAS)).filter(|_| own.is_empty())
        {
            plan.handled_annotations.push(handled_annotation(name, object, names::OWN_REPLICAS, text));
        }
        requested.extend(own);
        // A topic without `spec.replicas` gets its missing replicas through the queue of `crate::reassignments`.
        let wanted = wanted?;
        self.change_replicas(id, wanted, found, &requested, writes).err()
    }

    /// Starts the reassignments that a KafkaTopic's annotation requests, and schedules the annotation's
    /// removal once all have started. Returns the partitions that the annotation lists.
    #[allow(clippy::too_many_arguments)]
    fn start_requested_moves(
        &self,
        name: &str,
        id: Uuid,
        object: &KafkaTopic,
        text: &str,
        found: &[StoredPartition],
        writes: &mut Writes<'_>,
        plan: &mut Plan,
    ) -> BTreeSet<i32> {
        let mut requested = BTreeSet::new();
        let (mut done, mut placed) = (true, BTreeSet::new());
        let mut complain = |message: String| {
            let topic = Some(name.to_owned());
            plan.events.push(Event { topic, warning: true, reason: Reason::ReassignmentRefused, message });
        };
        match text.parse::<Moves>() {
            Err(error) => complain(format!("the annotation {} is invalid: {error}", names::REASSIGN)),
            Ok(moves) => {
                let resized = resized_partitions(&moves, found);
                for (partition, target) in &moves.0 {
                    let key = PartitionKey { topic_id: id, partition: *partition };
                    match self.begin_move(id, *partition, target, found, writes) {
                        Ok(true) => {
                            done = false;
                            writes.should_pin.insert(key, !resized.contains(partition));
                        }
                        Ok(false) => {
                            // A request for a new replication factor may list partitions that already have it.
                            let should_pin = writes.should_pin.entry(key).or_insert(resized.is_empty());
                            placed.extend(should_pin.then_some(*partition));
                        }
                        Err(why) => complain(format!(
                            "cannot reassign partition {partition} to brokers {target:?}: {why}"
                        )),
                    }
                    requested.insert(*partition);
                }
            }
        }
        if done {
            plan.handled_annotations.push(HandledAnnotation {
                placed,
                ..handled_annotation(name, object, names::REASSIGN, text)
            });
        }
        requested
    }

    /// Starts one reassignment. Returns false if it has already started or completed.
    fn begin_move(
        &self,
        topic_id: Uuid,
        partition: i32,
        target: &[i32],
        found: &[StoredPartition],
        writes: &mut Writes<'_>,
    ) -> Result<bool, String> {
        let there = found.iter().find(|found| found.partition == partition);
        let there = there.ok_or_else(|| "the partition does not exist".to_owned())?;
        let state = there.state.as_ref().ok_or_else(|| "its state cannot be parsed".to_owned())?;
        if state.target() == target {
            return Ok(false);
        }
        let known = state.replicas.as_slice();
        if let Some(other) =
            target.iter().find(|id| !known.contains(id) && !self.view.brokers.contains_key(id))
        {
            return Err(format!("broker {other} does not exist"));
        }
        reassign(there.chunk, PartitionKey { topic_id, partition }, state, target, MoveCause::Request, writes)
    }

    /// Adds or removes replicas so that each partition has `wanted` replicas. Skips the partitions in
    /// `requested`, for which the user has requested specific brokers.
    fn change_replicas(
        &self,
        topic_id: Uuid,
        wanted: i32,
        found: &[StoredPartition],
        requested: &BTreeSet<i32>,
        writes: &mut Writes<'_>,
    ) -> Result<(), Unplaced> {
        let blocked = |cause: &str| {
            let message = format!("cannot apply spec.replicas: {wanted}, because {cause}");
            Unplaced::Blocked(TopicReadiness::not_ready(Reason::TooFewBrokers, message))
        };
        let wanted = usize::try_from(wanted).unwrap_or_default();
        let states = || found.iter().filter_map(|there| Some((there, there.state.as_ref()?)));
        let changing: Vec<_> = states()
            .filter(|(there, state)| !requested.contains(&there.partition) && state.target().len() != wanted)
            .collect();
        if changing.is_empty() {
            return Ok(());
        }
        if writes.batches.defers(topic_id) {
            return Err(Unplaced::Unfinished);
        }
        let Self { view, usage } = self;
        if usage.is_incomplete(view.brokers)
            && changing.iter().any(|(_, state)| state.target().len() < wanted)
        {
            return Err(blocked("the brokers have not reported their free space yet"));
        }
        let (key, mobility) = (|partition| PartitionKey { topic_id, partition }, view.mobility(topic_id));
        let mut partitions = Vec::new();
        for &(&StoredPartition { partition: index, .. }, state) in &changing {
            let mobility =
                if mobility(index) == Mobility::Free { Mobility::Followers } else { Mobility::Pinned };
            let mut partition =
                Partition::new(index, state.target(), usage.size(key(index), &state.original()), mobility);
            if partition.replicas.len() > wanted {
                // Replicas that are out of sync are removed first, and removing replicas needs no space.
                partition.stored.retain(|id| state.in_isr(*id).is_some());
                partition.size = 0;
            }
            partitions.push(partition);
        }
        let model = writes.model.get_or_insert_with(|| view.model(usage));
        model.select_topic(states().map(|(_, state)| state.target()));
        let mut partitions = writes
            .batches
            .advance(model, topic_id, partitions, wanted, Model::resize)
            .map_err(|error| blocked(&format!("{error}; use fewer replicas or add brokers")))?
            .ok_or(Unplaced::Unfinished)?;
        let missing = partitions.iter().flat_map(|partition| model.missing_space(partition)).collect();
        if let Some(message) = describe_missing_space(&missing) {
            partitions.iter_mut().for_each(|partition| model.revert(partition));
            return Err(blocked(&message));
        }
        for ((there, state), partition) in changing.into_iter().zip(partitions) {
            // Ignore a failure to start the reassignment. It is tried again when the partition's state
            // changes.
            let cause = MoveCause::ReplicationFactor;
            let _ = reassign(there.chunk, key(there.partition), state, &partition.replicas, cause, writes);
        }
        Ok(())
    }
}

/// Returns the partitions whose replication factor `moves` changes. They are not pinned, because Kafka's tools
/// cannot change it without naming brokers.
fn resized_partitions(moves: &Moves, found: &[StoredPartition]) -> BTreeSet<i32> {
    let resized = found.iter().filter_map(|stored| {
        let (wanted, state) = (moves.0.get(&stored.partition)?.len(), stored.state.as_ref()?);
        (wanted != state.original().len() || wanted != state.target().len()).then_some(stored.partition)
    });
    resized.collect()
}

/// Returns a note that tells the operator to remove `annotation` from a KafkaTopic, because the controller
/// has handled the request in it. `text` is the annotation's value.
pub(crate) fn handled_annotation(
    name: &str,
    object: &KafkaTopic,
    annotation: &'static str,
    text: &str,
) -> HandledAnnotation {
    let (topic, uid) = (name.to_owned(), object.metadata.uid.clone());
    HandledAnnotation { topic, uid, annotation, value: text.to_owned(), placed: BTreeSet::new() }
}

/// Adds to `writes` the partition state that starts a reassignment to `target`. The partition is left for a
/// later call to `Controller::plan` if `writes` already changes it, or if it is on hold after an etcd
/// restore.
pub(crate) fn reassign(
    chunk: u32,
    key: PartitionKey,
    state: &PartitionState,
    target: &[i32],
    cause: MoveCause,
    writes: &mut Writes<'_>,
) -> Result<bool, String> {
    let next = state.reassign(target).map_err(|error| error.to_string())?;
    if !writes.has_changed(chunk, key) && !writes.is_held(chunk, key) {
        writes.put(chunk, key, &next);
        let now_ms = writes.now.as_millisecond();
        writes.object(chunk).record_move(key, &next, cause, now_ms);
    }
    Ok(true)
}
