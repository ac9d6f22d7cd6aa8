//! Maps between KafkaTopic objects, topic IDs and topic names.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use kube::ResourceExt as _;
use milena_control::mirrored::{Origin, read_annotations};
use milena_crds::{KafkaTopic, accepted::TopicSettings};
use milena_reasons::Reason;
use uuid::Uuid;

/// The KafkaTopics of this cluster, as delivered by the watch.
#[derive(Debug, Default)]
pub(crate) struct Index {
    objects: HashMap<String, Entry>,
    by_id: HashMap<Uuid, String>,
    by_topic: BTreeSet<(Arc<str>, String)>,
}

/// The indexed fields of a KafkaTopic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Topic ID.
    pub id: Uuid,
    /// The KafkaTopic's UID. It is normally also the topic ID, but differs if this KafkaTopic adopted the
    /// data of a topic whose own KafkaTopic went missing.
    pub uid: String,
    /// Kafka topic name.
    pub topic: Arc<str>,
    /// `metadata.generation`, which counts changes of the spec.
    pub generation: Option<i64>,
    /// The config and replication factor. After an etcd restore, a generation can recur with a different config.
    pub settings: TopicSettings,
    /// The topic's partition count from [`expected_partitions`]. It depends on the status, so it can change
    /// without a new `metadata.generation`.
    partitions: i32,
    /// For a mirrored topic, the name of its KafkaMirror and the identity of the source topic. Both come from
    /// annotations, so they can change without a new `metadata.generation`.
    mirrored: (Option<Arc<str>>, Option<Origin>),
}

/// What changed in the index when a KafkaTopic was added or updated.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    /// Whether the topic is new, or its spec or its number of partitions has changed. Other changes of the status do not count.
    pub changed: bool,
    /// The KafkaTopic's previous topic ID, if the update changed or removed that ID.
    pub former: Option<Uuid>,
}

/// Returns how many partitions a topic has once its creation is complete. The count in the KafkaTopic's
/// status takes precedence over the count in its spec, because the operator may reject a later change of the
/// spec.
pub(crate) fn expected_partitions(object: &KafkaTopic) -> i32 {
    let id = object.topic_id().map(|id| id.to_string());
    let status = object.status.as_ref().filter(|status| status.partitions > 0 && status.topic_id == id);
    status.map_or(object.spec.partitions, |status| status.partitions)
}

impl Index {
    /// Adds or updates an object.
    pub(crate) fn apply(&mut self, object: &KafkaTopic) -> Difference {
        let name = object.name_any();
        let Some(id) = object.topic_id().filter(|id| self.may_use_id(object, &name, *id)) else {
            return Difference { changed: false, former: self.remove(&name) };
        };
        let topic = Arc::from(object.topic_name());
        let uid = object.uid().unwrap_or_default();
        let entry = Entry {
            id,
            uid,
            topic,
            generation: object.metadata.generation,
            settings: TopicSettings::new(object.spec.replicas, &object.spec.config),
            partitions: expected_partitions(object),
            mirrored: read_annotations(object),
        };
        if self.objects.get(&name) == Some(&entry) {
            return Difference { changed: false, former: None };
        }
        let former = self.remove(&name).filter(|former| *former != id);
        self.by_id.insert(id, name.clone());
        self.by_topic.insert((entry.topic.clone(), name.clone()));
        self.objects.insert(name, entry);
        Difference { changed: true, former }
    }

    /// Returns whether the KafkaTopic `object` may use the topic ID `id`. If another KafkaTopic already has
    /// that ID, `object` may be a copy of it. In that case, the ID is accepted only once the operator has
    /// written it to the status of `object`.
    fn may_use_id(&self, object: &KafkaTopic, name: &str, id: Uuid) -> bool {
        let served = object.status.as_ref().filter(|status| {
            let mut reasons = status.conditions.iter().map(|one| one.reason.as_str());
            status.partitions > 0
                && !reasons.any(|reason| {
                    matches!(Reason::parse(reason), Some(Reason::NameTaken | Reason::InvalidName))
                })
        });
        self.by_id.get(&id).is_none_or(|holder| holder == name)
            || served.is_some_and(|status| status.topic_id == Some(id.to_string()))
    }

    /// Removes a KafkaTopic by `metadata.name`. Returns its topic ID, unless that ID now belongs to another
    /// KafkaTopic.
    pub(crate) fn remove(&mut self, name: &str) -> Option<Uuid> {
        let entry = self.objects.remove(name)?;
        self.by_topic.remove(&(entry.topic, name.to_owned()));
        self.by_id.get(&entry.id).filter(|holder| *holder == name)?;
        self.by_id.remove(&entry.id);
        Some(entry.id)
    }

    /// Returns the `metadata.name` and the index entry of the KafkaTopic with this topic ID.
    pub(crate) fn by_id(&self, id: Uuid) -> Option<(String, Entry)> {
        let name = self.by_id.get(&id)?;
        Some((name.clone(), self.objects.get(name)?.clone()))
    }

    /// Returns the topic ID of each KafkaTopic according to which this partition exists.
    pub(crate) fn ids_with_partition(&self, topic: &str, index: i32) -> Vec<Uuid> {
        let entries = self.claimants(topic).into_iter().filter_map(|name| self.objects.get(&name));
        entries.filter(|entry| index < entry.partitions).map(|entry| entry.id).collect()
    }

    /// Returns the `metadata.name` of each KafkaTopic that describes the Kafka topic `topic`.
    pub(crate) fn claimants(&self, topic: &str) -> Vec<String> {
        let from = (Arc::from(topic), String::new());
        let found = self.by_topic.range(from..).take_while(|(name, _)| **name == *topic);
        found.map(|(_, object)| object.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use milena_crds::{KafkaTopicSpec, KafkaTopicStatus, names};

    use super::*;

    const ID: &str = "11111111-2222-3333-4444-555555555555";
    const OTHER: &str = "66666666-2222-3333-4444-555555555555";

    fn object(name: &str, topic: Option<&str>, uid: &str, generation: i64) -> KafkaTopic {
        let spec = KafkaTopicSpec {
            cluster: "demo".into(),
            topic_name: topic.map(str::to_owned),
            partitions: 1,
            replicas: Some(1),
            config: Default::default(),
        };
        let mut object = KafkaTopic::new(name, spec);
        object.metadata.uid = Some(uid.to_owned());
        object.metadata.generation = Some(generation);
        object
    }

    fn id(text: &str) -> Uuid {
        Uuid::parse_str(text).unwrap()
    }

    #[test]
    fn a_status_change_does_not_count_as_a_change() {
        let mut index = Index::default();
        assert!(index.apply(&object("a", None, ID, 1)).changed);
        assert!(!index.apply(&object("a", None, ID, 1)).changed);
        assert!(index.apply(&object("a", None, ID, 2)).changed);
    }

    #[test]
    fn a_recreated_object_is_a_new_topic() {
        let mut index = Index::default();
        index.apply(&object("a", None, ID, 1));
        let difference = index.apply(&object("a", None, OTHER, 1));
        assert_eq!(difference, Difference { changed: true, former: Some(id(ID)) });
        assert!(index.by_id(id(ID)).is_none());
        assert_eq!(index.by_id(id(OTHER)).unwrap().0, "a");
    }

    #[test]
    fn objects_are_found_by_the_topic_that_they_claim() {
        let mut index = Index::default();
        index.apply(&object("orders--12345678", Some("Orders"), ID, 1));
        index.apply(&object("ordersz", None, OTHER, 1));
        assert_eq!(index.claimants("Orders"), ["orders--12345678"]);
        assert!(index.claimants("Order").is_empty());
        index.apply(&object("ordersz", Some("Orders"), OTHER, 2));
        assert_eq!(index.claimants("Orders"), ["orders--12345678", "ordersz"]);
        assert_eq!(index.remove("orders--12345678"), Some(id(ID)));
        assert_eq!(index.claimants("Orders"), ["ordersz"]);
        assert_eq!(index.remove("orders--12345678"), None);
    }

    #[test]
    fn the_status_decides_between_objects_with_the_same_id() {
        let mut index = Index::default();
        index.apply(&object("first", None, ID, 1));
        let mut second = object("second", None, OTHER, 1);
        second.annotations_mut().insert(names::TOPIC_ID.to_owned(), ID.to_owned());
        assert_eq!(index.apply(&second), Difference { changed: false, former: None });
        assert_eq!(index.remove("second"), None);
        second.status =
            Some(KafkaTopicStatus { topic_id: Some(ID.into()), partitions: 1, ..Default::default() });
        assert!(index.apply(&second).changed);
        assert_eq!(index.remove("first"), None, "its deletion arrives late");
        assert_eq!(index.by_id(id(ID)).unwrap().0, "second");
    }

    #[test]
    fn an_object_that_adopts_keeps_its_own_uid() {
        let mut index = Index::default();
        index.apply(&object("b", None, ID, 1));
        index.remove("b");
        let mut adopting = object("a", None, OTHER, 1);
        adopting.annotations_mut().insert(names::TOPIC_ID.to_owned(), ID.to_owned());
        index.apply(&adopting);
        assert_eq!(index.by_id(id(ID)).unwrap().1.uid, OTHER);
        // An annotation that is not a valid ID identifies no topic.
        adopting.annotations_mut().insert(names::TOPIC_ID.to_owned(), "x".to_owned());
        assert_eq!(index.apply(&adopting), Difference { changed: false, former: Some(id(ID)) });
    }
}
