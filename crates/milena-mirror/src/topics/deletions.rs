//! When a topic that the source no longer lists is deleted here.

use std::{collections::HashMap, time::Duration};

use kafka_protocol::{ResponseError, messages::MetadataResponse};
use milena_control::cluster::Topic;
use uuid::Uuid;

use super::Listing;

/// The source has to say twice that a topic is gone, so long apart.
const SECOND_LOOK: Duration = Duration::from_secs(1);
/// A broker with ZooKeeper that has just started knows brokers before it knows any topic.
const SECOND_LOOK_AT_NOTHING: Duration = Duration::from_secs(30);

/// What the source's brokers say of a topic when each is asked for it by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// All say that it is unknown.
    Deleted,
    /// All say that it is unknown or another topic, and some the latter.
    MadeAnew,
    /// The login may not see it.
    Hidden,
    /// One still has it, does not answer, or is another cluster's.
    Unclear,
}

/// Judges by the answer of every broker of the source; none stands for one that gave none.
#[must_use]
pub fn fate_of(topic: &Topic, answers: &[Option<MetadataResponse>]) -> Fate {
    let fates: Vec<Fate> =
        answers.iter().map(|answer| answer.as_ref().map_or(Fate::Unclear, |it| word_of(topic, it))).collect();
    // A broker that is named and was not asked may be the only one that is up to date.
    let are_all_asked = answers.iter().flatten().all(|answer| answer.brokers.len() == answers.len());
    match () {
        () if fates.contains(&Fate::Hidden) => Fate::Hidden,
        () if fates.is_empty() || fates.contains(&Fate::Unclear) || !are_all_asked => Fate::Unclear,
        () if fates.contains(&Fate::MadeAnew) => Fate::MadeAnew,
        () => Fate::Deleted,
    }
}

fn word_of(topic: &Topic, answer: &MetadataResponse) -> Fate {
    let Some(origin) = &topic.origin else { return Fate::Unclear };
    let is_same_cluster =
        !origin.cluster.is_empty() && answer.cluster_id.as_deref() == Some(&*origin.cluster);
    let named = answer.topics.iter().find(|it| it.name.as_ref().is_some_and(|name| *name.0 == *topic.name));
    let Some(named) = named.filter(|_| is_same_cluster && answer.controller_id.0 >= 0) else {
        return Fate::Unclear;
    };
    match ResponseError::try_from_code(named.error_code) {
        Some(ResponseError::UnknownTopicOrPartition) => Fate::Deleted,
        Some(ResponseError::TopicAuthorizationFailed) => Fate::Hidden,
        None if !named.topic_id.is_nil() && origin.id.is_some_and(|id| id != named.topic_id) => {
            Fate::MadeAnew
        }
        _ => Fate::Unclear,
    }
}

/// Since when the source has said of topics, each time it was asked, that they are gone.
#[derive(Debug, Default)]
pub struct Deletions(HashMap<Uuid, Duration>);

impl Deletions {
    /// Takes in the fates of all unlisted topics, and answers which are to be deleted. `now`: since any fixed moment.
    pub fn decide(&mut self, fates: &[(Uuid, Fate)], listing: &Listing, now: Duration) -> Vec<Uuid> {
        let gone = fates.iter().filter(|(_, fate)| matches!(fate, Fate::Deleted | Fate::MadeAnew));
        self.0 = gone.map(|(id, _)| (*id, self.0.get(id).copied().unwrap_or(now))).collect();
        let has_lost_all = listing.topics.is_empty() && self.0.len() > 1;
        let wait = if has_lost_all { SECOND_LOOK_AT_NOTHING } else { SECOND_LOOK };
        self.0.iter().filter(|(_, since)| now.saturating_sub(**since) >= wait).map(|(id, _)| *id).collect()
    }
}
