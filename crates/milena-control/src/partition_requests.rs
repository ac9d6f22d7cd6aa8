//! Translates clients' requests to change a topic's partitions, such as adding or reassigning them, into the
//! KafkaTopic annotations that the operator acts on.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kube::ResourceExt as _;
use milena_crds::{KafkaTopic, moves::Moves, names, own_replicas::OwnReplicas};

use crate::Refusal;

/// Annotations to set or, if the value is `None`, to remove.
pub type Annotations = BTreeMap<&'static str, Option<String>>;

/// Returns the annotations for growing a topic to `count` partitions, or `None` if that has already been
/// done.
pub fn growth(topic: &KafkaTopic, count: i32, assignment: &Moves) -> Result<Option<Annotations>, Refusal> {
    // Also check the status, because lowering `spec.partitions` does not remove existing partitions.
    let now = topic.spec.partitions.max(topic.status.as_ref().map_or(0, |status| status.partitions));
    let refuse = |message| Err(Refusal::new(ResponseError::InvalidPartitions, message));
    if now > count {
        return refuse(format!(
            "Topic '{}' now has {now} partition(s), and the count cannot be reduced.",
            topic.topic_name()
        ));
    }
    let mut all = requested_assignments(topic, names::ASSIGN);
    if now == count && assignment.0.iter().all(|(partition, ids)| all.0.get(partition) == Some(ids)) {
        return Ok(None);
    }
    if assignment.0.is_empty() {
        return Ok(Some(Annotations::new()));
    }
    if assignment.0.first_key_value().is_none_or(|(first, _)| *first != now) {
        return refuse(format!(
            "Topic '{}' now has {now} partition(s), which does not match the assignment.",
            topic.topic_name()
        ));
    }
    all.0.extend(assignment.0.clone());
    let own = own_replicas(topic, assignment, topic.spec.replicas);
    Ok(Some([(names::ASSIGN, Some(all.to_string())), (names::OWN_REPLICAS, own)].into()))
}

/// Returns the annotations for a reassignment, where `replicas` is the topic's new replication factor.
/// Earlier requests that have not started are kept.
pub fn reassignment(topic: &KafkaTopic, moves: &Moves, replicas: Option<i32>) -> Annotations {
    let mut all = requested_assignments(topic, names::REASSIGN);
    all.0.extend(moves.0.clone());
    let own = own_replicas(topic, moves, replicas);
    let mut annotations: Annotations =
        [(names::REASSIGN, Some(all.to_string())), (names::OWN_REPLICAS, own)].into();
    // The user has not chosen the new factor either, so it must not undo a later reassignment.
    let assigned = topic.annotations().get(names::ASSIGNED_REPLICAS).and_then(|text| text.parse().ok());
    if assigned.is_some() && assigned == topic.spec.replicas {
        annotations.insert(names::ASSIGNED_REPLICAS, replicas.map(|replicas| replicas.to_string()));
    }
    annotations
}

/// Returns the value of the `OWN_REPLICAS` annotation after the assignments in `placed`. The annotation lists
/// the partitions whose replica count differs from the topic's replication factor `replicas`. Returns `None`
/// if `replicas` is unset.
fn own_replicas(topic: &KafkaTopic, placed: &Moves, replicas: Option<i32>) -> Option<String> {
    OwnReplicas::of(topic.metadata.annotations.as_ref(), replicas?).with(placed).text()
}

/// Applies annotations to a local copy of a KafkaTopic.
pub fn annotate(topic: &mut KafkaTopic, annotations: Annotations) {
    for (name, value) in annotations {
        match value {
            Some(value) => drop(topic.annotations_mut().insert(name.to_owned(), value)),
            None => drop(topic.annotations_mut().remove(name)),
        }
    }
}

/// Parses the replica assignments that an annotation of the KafkaTopic already requests.
fn requested_assignments(topic: &KafkaTopic, annotation: &str) -> Moves {
    topic.annotations().get(annotation).and_then(|text| text.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use milena_crds::{KafkaTopicSpec, KafkaTopicStatus};

    use super::*;

    fn topic(partitions: i32) -> KafkaTopic {
        let spec = KafkaTopicSpec {
            cluster: "demo".to_owned(),
            topic_name: None,
            partitions,
            replicas: Some(2),
            config: BTreeMap::new(),
        };
        KafkaTopic::new("a", spec)
    }

    #[test]
    fn partitions_grow_to_the_brokers_that_are_named() {
        let mut topic = topic(1);
        assert_eq!(growth(&topic, 1, &Moves::default()).unwrap(), None);
        assert_eq!(growth(&topic, 2, &Moves::default()).unwrap(), Some(Annotations::new()));
        let assignment = Moves([(1, vec![0, 1]), (2, vec![2])].into());
        let wanted = growth(&topic, 3, &assignment).unwrap().unwrap();
        annotate(&mut topic, wanted);
        topic.spec.partitions = 3;
        assert_eq!(topic.annotations()[names::ASSIGN], "1=0,1;2=2");
        assert_eq!(topic.annotations()[names::OWN_REPLICAS], "2=2");
        // Repeating the request, as a client does after a lost response, succeeds and changes nothing.
        assert_eq!(growth(&topic, 3, &assignment).unwrap(), None);
        // Another client grew the topic first, so this assignment no longer matches.
        let others = Moves([(1, vec![1]), (2, vec![1]), (3, vec![1])].into());
        assert_eq!(growth(&topic, 4, &others).unwrap_err().code, ResponseError::InvalidPartitions);
        assert_eq!(growth(&topic, 2, &Moves::default()).unwrap_err().code, ResponseError::InvalidPartitions);
        // Lowering `spec.partitions` does not shrink the topic, so growth still starts from 3 partitions.
        topic.spec.partitions = 1;
        topic.status = Some(KafkaTopicStatus { partitions: 3, ..KafkaTopicStatus::default() });
        assert_eq!(growth(&topic, 2, &Moves::default()).unwrap_err().code, ResponseError::InvalidPartitions);
        assert_eq!(growth(&topic, 4, &Moves::default()).unwrap(), Some(Annotations::new()));
    }

    #[test]
    fn reassignment_keeps_track_of_who_chose_the_factor() {
        for (before, after) in [(None, None), (Some("2"), Some("3")), (Some("1"), Some("1"))] {
            let mut topic = topic(1);
            annotate(&mut topic, [(names::ASSIGNED_REPLICAS, before.map(str::to_owned))].into());
            let wanted = reassignment(&topic, &Moves([(0, vec![0, 1, 2])].into()), Some(3));
            annotate(&mut topic, wanted);
            assert_eq!(topic.annotations().get(names::ASSIGNED_REPLICAS).map(String::as_str), after);
        }
    }

    #[test]
    fn a_partition_that_moves_may_have_its_own_number_of_replicas() {
        let mut topic = topic(3);
        let move_to = |partition, ids: &[i32]| Moves([(partition, ids.to_vec())].into());
        let wanted = reassignment(&topic, &move_to(0, &[1]), Some(2));
        annotate(&mut topic, wanted);
        let wanted = reassignment(&topic, &move_to(1, &[1, 2]), Some(2));
        annotate(&mut topic, wanted);
        assert_eq!(topic.annotations()[names::REASSIGN], "0=1;1=1,2");
        assert_eq!(topic.annotations()[names::OWN_REPLICAS], "2=0");
        // Both partitions now have 1 replica, which becomes the topic's replication factor. No partition
        // differs from that factor, so the annotation is removed.
        let wanted = reassignment(&topic, &move_to(1, &[1]), Some(1));
        annotate(&mut topic, wanted);
        assert!(!topic.annotations().contains_key(names::OWN_REPLICAS));
    }
}
