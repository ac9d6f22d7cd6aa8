use std::fmt::Debug;
use std::sync::Arc;

use uuid::Uuid;

/// The topics of the cluster at one moment.
pub trait Topics: Debug + Send + Sync {
    /// The topic of that name.
    fn topic(&self, name: &str) -> Option<Topic>;

    /// The name of the topic with that id.
    fn name(&self, id: Uuid) -> Option<Arc<str>>;

    /// Calls `each` with the name of every topic.
    fn for_each_name(&self, each: &mut dyn FnMut(&str));
}

/// A topic and its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// The topic's id.
    pub id: Uuid,
    /// How many partitions it has.
    pub partitions: i32,
}

/// The topics as a coordinator knows them.
#[derive(Debug, Clone)]
pub(crate) struct KnownTopics {
    pub(crate) topics: Arc<dyn Topics>,
    /// Which picture of the cluster they are from.
    pub(crate) picture: usize,
    /// Rises with each picture.
    pub(crate) version: u64,
}

/// Changes when a topic comes, goes, or gets more partitions. 0 for no topics.
pub(crate) fn hash_topics(mut found: Vec<Topic>) -> i64 {
    found.sort_unstable();
    found.dedup();
    // FNV-1a: the same in every release, for the log keeps it.
    let bytes = found
        .iter()
        .flat_map(|topic| topic.id.into_bytes().into_iter().chain(topic.partitions.to_be_bytes()));
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    if found.is_empty() { 0 } else { i64::from_be_bytes(hash.to_be_bytes()) }
}
