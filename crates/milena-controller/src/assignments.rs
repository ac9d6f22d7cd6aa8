//! Assigns replicas to a topic's new partitions: manually through an annotation, or otherwise by the
//! placement goals.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_crds::KafkaTopic;
use milena_crds::moves::Moves;
use milena_crds::names;
use milena_crds::own_replicas::OwnReplicas;
use milena_crds::partition::PartitionKey;
use milena_reasons::Reason;
use uuid::Uuid;

use crate::broker::Liveness;
use crate::chunks::StoredPartition;
use crate::moves::handled_annotation;
use crate::placement::{Mobility, Model, Partition};
use crate::placer::{TopicPlacer, Unplaced};
use crate::plan::{Event, HandledAnnotation, Plan};
use crate::status::TopicReadiness;
use crate::writes::Writes;

impl TopicPlacer<'_> {
    /// Returns the replicas of each new partition, or the reason why they cannot be placed.
    pub(crate) fn place_new(
        &self,
        topic_id: Uuid,
        object: &KafkaTopic,
        found: &[StoredPartition],
        new: Range<i32>,
        writes: &mut Writes<'_>,
    ) -> Result<Vec<Vec<i32>>, Unplaced> {
        if writes.batches.defers(topic_id) {
            return Err(Unplaced::Unfinished);
        }
        let mut assigned = self.assigned(object, &new).map_err(Unplaced::Blocked)?;
        let count = new.len().saturating_sub(assigned.len());
        let replicas = usize::try_from(self.view.cluster.replicas_for(object, found)).unwrap_or_default();
        let model = writes.model.get_or_insert_with(|| self.view.model(self.usage));
        model.select_topic(found.iter().filter_map(|found| Some(found.state.as_ref()?.target())));
        for (index, replicas) in &assigned {
            model.add(&Partition::new(*index, replicas.clone(), 0, Mobility::Pinned));
        }
        if count == 0 {
            return Ok(assigned.into_values().collect());
        }
        let partitions = vec![Partition::default(); count];
        let placed = writes.batches.advance(model, topic_id, partitions, replicas, Model::create).map_err(
            |error| {
                let message = format!("partitions {} and above are waiting for brokers: {error}", new.start);
                Unplaced::Blocked(TopicReadiness::not_ready(Reason::WaitingForBrokers, message))
            },
        )?;
        let mut placed = placed.ok_or(Unplaced::Unfinished)?.into_iter().map(|partition| partition.replicas);
        writes.placed.push(PartitionKey { topic_id, partition: new.start });
        Ok(new.map_while(|partition| assigned.remove(&partition).or_else(|| placed.next())).collect())
    }

    /// Parses and validates the manual assignments for the new partitions from the topic's annotation.
    fn assigned(
        &self,
        object: &KafkaTopic,
        new: &Range<i32>,
    ) -> Result<BTreeMap<i32, Vec<i32>>, TopicReadiness> {
        let annotations = object.metadata.annotations.as_ref();
        let Some(text) = annotations.and_then(|all| all.get(names::ASSIGN)) else {
            return Ok(BTreeMap::new());
        };
        let wrong = |why: String| {
            let message = format!("the annotation {} {why}; correct or remove it", names::ASSIGN);
            TopicReadiness::not_ready(Reason::InvalidAssignment, message)
        };
        let moves: Moves = text.parse().map_err(|error| wrong(format!("is invalid: {error}")))?;
        if let Some(other) = moves.0.keys().find(|partition| **partition >= new.end) {
            return Err(wrong(format!(
                "lists partition {other}, but the topic's partition count is {}",
                new.end
            )));
        }
        let requested = object.spec.replicas;
        let own =
            requested.map(|requested| OwnReplicas::of(annotations, requested).partitions).unwrap_or_default();
        let mut assigned = moves.0;
        assigned.retain(|partition, _| new.contains(partition));
        for (partition, replicas) in &assigned {
            let named = replicas.len();
            let other = requested.filter(|requested| i32::try_from(named) != Ok(*requested));
            if let Some(requested) = other.filter(|_| !own.contains(partition)) {
                let why = format!(
                    "lists {named} broker(s) for partition {partition}, but spec.replicas is {requested}"
                );
                return Err(wrong(why));
            }
            if let Some(other) = replicas.iter().find(|id| !self.view.brokers.contains_key(id)) {
                return Err(wrong(format!(
                    "assigns partition {partition} to broker {other}, which does not exist"
                )));
            }
            let alive =
                |id: &i32| self.view.brokers.get(id).is_some_and(|one| one.liveness == Liveness::Alive);
            if !replicas.iter().any(alive) {
                let message = format!(
                    "partition {partition} is waiting for one of its assigned brokers {replicas:?} to start"
                );
                return Err(TopicReadiness::not_ready(Reason::WaitingForBrokers, message));
            }
        }
        Ok(assigned)
    }
}

/// Once all of a topic's partitions exist, schedules the removal of the KafkaTopic annotation that
/// assigned their replicas manually.
pub(crate) fn finish_assignment(name: &str, object: &KafkaTopic, found: &[StoredPartition], plan: &mut Plan) {
    let annotations = object.metadata.annotations.as_ref();
    let Some(text) = annotations.and_then(|all| all.get(names::ASSIGN)) else { return };
    let is_there = |partition: &i32| found.iter().any(|found| found.partition == *partition);
    let moves = text.parse::<Moves>();
    let wrong = match &moves {
            Ok(moves) => moves.0.keys().find(|partition| !is_there(partition)).map(|partition| {
                format!("lists partition {partition}, which does not exist; set the annotation together with spec.partitions")
            }),
            Err(error) => Some(format!("is invalid: {error}")),
        };
    if let Some(why) = wrong {
        plan.events.push(Event {
            topic: Some(name.to_owned()),
            warning: true,
            reason: Reason::InvalidAssignment,
            message: format!("the annotation {} {why}", names::ASSIGN),
        });
    }
    let named = moves.unwrap_or_default().0;
    let is_placed = |found: &&StoredPartition| {
        named
            .get(&found.partition)
            .zip(found.state.as_ref())
            .is_some_and(|(named, state)| state.target() == *named)
    };
    let placed = found.iter().filter(is_placed).map(|found| found.partition).collect();
    plan.handled_annotations
        .push(HandledAnnotation { placed, ..handled_annotation(name, object, names::ASSIGN, text) });
}
