//! What KafkaTopics and KafkaUsers say of the KafkaMirror that made them.

use std::{collections::BTreeMap, sync::Arc};

use kube::ResourceExt as _;
use milena_crds::{KafkaTopic, names};
use uuid::Uuid;

/// Annotation of a mirror's KafkaTopic: the source's cluster id, the topic's id there and the KafkaMirror's uid, with slashes between them.
pub const MIRROR_OF: &str = names::MIRROR_OF;
/// The names of a mirror's KafkaUsers begin so.
const USER_PREFIX: &str = "mirror.";

/// Which topic of which cluster a topic follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The source's cluster id; empty where it tells none.
    pub cluster: Arc<str>,
    /// The topic's id there; none where the source has no ids.
    pub id: Option<Uuid>,
    /// The uid of the KafkaMirror that made or claimed the topic.
    pub mirror_uid: Arc<str>,
}

impl Origin {
    /// As the annotation has it, and a broker's memory.
    pub fn text(&self) -> String {
        format!(
            "{}/{}/{}",
            self.cluster,
            self.id.map(|id| id.to_string()).unwrap_or_default(),
            self.mirror_uid
        )
    }

    /// The origin in such a text.
    pub fn read(text: &str) -> Option<Origin> {
        let (there, mirror_uid) = text.rsplit_once('/')?;
        let (cluster, id) = there.rsplit_once('/')?;
        Some(Origin { cluster: cluster.into(), id: Uuid::parse_str(id).ok(), mirror_uid: mirror_uid.into() })
    }
}

/// What a topic follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirrored {
    /// Name of the KafkaMirror.
    pub mirror: String,
    /// The id that a new topic gets here: the source's, where it has one and that is free.
    pub id: Option<Uuid>,
    /// The topic at the source.
    pub origin: Origin,
}

impl Mirrored {
    /// What the KafkaTopic says of it.
    pub fn annotations(&self) -> BTreeMap<String, String> {
        let all = [(names::MIRROR, self.mirror.clone()), (MIRROR_OF, self.origin.text())];
        let id = self.id.map(|id| (names::TOPIC_ID, id.to_string()));
        all.into_iter().chain(id).map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// The mirror that a KafkaTopic names, and the topic that it follows.
pub fn read_annotations(topic: &KafkaTopic) -> (Option<Arc<str>>, Option<Origin>) {
    let annotations = topic.annotations();
    let origin = annotations.get(MIRROR_OF).and_then(|text| Origin::read(text));
    (topic.mirror().map(Arc::from), origin)
}

/// The name of the KafkaUser that holds what a mirror's source says of a user.
pub fn user_object(mirror: &str, user: &str) -> String {
    names::object_name(&format!("{USER_PREFIX}{mirror}.{user}"))
}

/// Whether a KafkaUser is a mirror's. The mirror would take away what clients added there.
pub fn is_user_of_mirror(object: &str, user: &str) -> bool {
    object.starts_with(USER_PREFIX) && !user.to_ascii_lowercase().starts_with(USER_PREFIX)
}
