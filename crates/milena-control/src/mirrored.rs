//! The annotations and names that tie KafkaTopics and KafkaUsers to the KafkaMirror that created them.

use std::{collections::BTreeMap, sync::Arc};

use kube::ResourceExt as _;
use milena_crds::{KafkaTopic, names};
use uuid::Uuid;

/// Annotation of a mirrored topic's KafkaTopic that names its source: `<source cluster id>/<source topic
/// id>/<KafkaMirror uid>`.
pub const MIRROR_OF: &str = names::MIRROR_OF;
/// Name prefix of a mirror's KafkaUsers.
const USER_PREFIX: &str = "mirror.";

/// The source of a mirrored topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The source's cluster id, or empty if it reports none.
    pub cluster: Arc<str>,
    /// The topic id at the source, or `None` if the source has no topic ids.
    pub id: Option<Uuid>,
    /// The uid of the KafkaMirror that created the topic, or claimed an existing topic.
    pub mirror_uid: Arc<str>,
}

impl Origin {
    /// Formats the origin for the annotation and for the broker's saved metadata.
    pub fn text(&self) -> String {
        format!(
            "{}/{}/{}",
            self.cluster,
            self.id.map(|id| id.to_string()).unwrap_or_default(),
            self.mirror_uid
        )
    }

    /// Parses the output of [`Origin::text`].
    pub fn read(text: &str) -> Option<Origin> {
        let (there, mirror_uid) = text.rsplit_once('/')?;
        let (cluster, id) = there.rsplit_once('/')?;
        Some(Origin { cluster: cluster.into(), id: Uuid::parse_str(id).ok(), mirror_uid: mirror_uid.into() })
    }
}

/// The mirror and source topic of a mirrored topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirrored {
    /// Name of the KafkaMirror.
    pub mirror: String,
    /// Local id for a new topic: the source's id, if it has one and that id is unused here.
    pub id: Option<Uuid>,
    /// Identifies the original topic in the source cluster.
    pub origin: Origin,
}

impl Mirrored {
    /// Returns the annotations for the KafkaTopic.
    pub fn annotations(&self) -> BTreeMap<String, String> {
        let all = [(names::MIRROR, self.mirror.clone()), (MIRROR_OF, self.origin.text())];
        let id = self.id.map(|id| (names::TOPIC_ID, id.to_string()));
        all.into_iter().chain(id).map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// Returns the mirror name and origin from a KafkaTopic's annotations.
pub fn read_annotations(topic: &KafkaTopic) -> (Option<Arc<str>>, Option<Origin>) {
    let annotations = topic.annotations();
    let origin = annotations.get(MIRROR_OF).and_then(|text| Origin::read(text));
    (topic.mirror().map(Arc::from), origin)
}

/// Returns the name of the KafkaUser that holds a user's mirrored ACLs and quotas.
pub fn user_object(mirror: &str, user: &str) -> String {
    names::object_name(&format!("{USER_PREFIX}{mirror}.{user}"))
}

/// Returns whether a mirror maintains the KafkaUser named `object` for the Kafka user `user`. Changes from
/// Kafka clients must not be stored in such a KafkaUser, because the mirror would revert them.
pub fn is_user_of_mirror(object: &str, user: &str) -> bool {
    object.starts_with(USER_PREFIX) && !user.to_ascii_lowercase().starts_with(USER_PREFIX)
}
