//! Decides when a topic that the source no longer lists is soft-deleted locally, and when the mirror stops
//! instead.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use kafka_protocol::{ResponseError, messages::MetadataResponse};
use milena_control::cluster::Topic;
use milena_crds::{
    mirror::{MirrorIssue, MirrorPlan},
    names,
};
use milena_reasons::Reason;
use uuid::Uuid;

use super::{Listing, blocking_trouble, first_few};

/// Minimum time between two checks that must both find a topic gone from the source before it is deleted
/// locally.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);
/// Replaces [`CONFIRMATION_DELAY`] if the source lists no topics at all. It is longer because a
/// ZooKeeper-mode broker that has just started responds with an empty topic list until it has learned about
/// topics.
const EMPTY_LIST_CONFIRMATION_DELAY: Duration = Duration::from_secs(5);

/// The state of a topic at the source, according to a Metadata request for it to every source broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceTopicState {
    /// All brokers report the topic as unknown.
    Deleted,
    /// The topic was deleted and re-created: at least one broker reports it with a different topic id, and
    /// the others report it as unknown.
    MadeAnew,
    /// The mirror's principal is not authorized to describe the topic.
    Hidden,
    /// The topic cannot be assumed to be deleted: a source broker still has it, does not respond, or belongs
    /// to a different cluster.
    Unclear,
}

impl SourceTopicState {
    fn is_gone(self) -> bool {
        matches!(self, SourceTopicState::Deleted | SourceTopicState::MadeAnew)
    }
}

/// Returns a topic's state, given one response per source broker. `None` stands for a broker that did not
/// respond.
#[must_use]
pub fn source_topic_state(topic: &Topic, responses: &[Option<MetadataResponse>]) -> SourceTopicState {
    let fates: Vec<SourceTopicState> = responses
        .iter()
        .map(|response| {
            response.as_ref().map_or(SourceTopicState::Unclear, |it| state_in_response(topic, it))
        })
        .collect();
    // Conclude that a topic was deleted only if all source brokers were queried, judging by the broker list
    // in each response. A broker that was left out may be the only one with current metadata.
    let were_all_queried =
        responses.iter().flatten().all(|response| response.brokers.len() == responses.len());
    match () {
        () if fates.contains(&SourceTopicState::Hidden) => SourceTopicState::Hidden,
        () if fates.is_empty() || fates.contains(&SourceTopicState::Unclear) || !were_all_queried => {
            SourceTopicState::Unclear
        }
        () if fates.contains(&SourceTopicState::MadeAnew) => SourceTopicState::MadeAnew,
        () => SourceTopicState::Deleted,
    }
}

fn state_in_response(topic: &Topic, response: &MetadataResponse) -> SourceTopicState {
    let Some(origin) = &topic.origin else { return SourceTopicState::Unclear };
    let is_same_cluster =
        !origin.cluster.is_empty() && response.cluster_id.as_deref() == Some(&*origin.cluster);
    let named = response.topics.iter().find(|it| it.name.as_ref().is_some_and(|name| *name.0 == *topic.name));
    let Some(named) = named.filter(|_| is_same_cluster && response.controller_id.0 >= 0) else {
        return SourceTopicState::Unclear;
    };
    match ResponseError::try_from_code(named.error_code) {
        Some(ResponseError::UnknownTopicOrPartition) => SourceTopicState::Deleted,
        Some(ResponseError::TopicAuthorizationFailed) => SourceTopicState::Hidden,
        None if !named.topic_id.is_nil() && origin.id.is_some_and(|id| id != named.topic_id) => {
            SourceTopicState::MadeAnew
        }
        _ => SourceTopicState::Unclear,
    }
}

/// The time since which the source has consistently reported each topic as gone.
#[derive(Debug, Default)]
pub struct Deletions(HashMap<Uuid, Duration>);

impl Deletions {
    /// Returns the local topics to delete, because the source has reported them as gone for long enough.
    /// `fates` has the current state at the source of every mirrored topic that is missing from `listing`.
    /// `now` is a monotonic time.
    pub fn decide(
        &mut self,
        fates: &[(Uuid, SourceTopicState)],
        listing: &Listing,
        now: Duration,
    ) -> Vec<Uuid> {
        let gone = fates.iter().filter(|(_, fate)| fate.is_gone());
        self.0 = gone.map(|(id, _)| (*id, self.0.get(id).copied().unwrap_or(now))).collect();
        let wait = if listing.topics.is_empty() { EMPTY_LIST_CONFIRMATION_DELAY } else { CONFIRMATION_DELAY };
        self.0.iter().filter(|(_, since)| now.saturating_sub(**since) >= wait).map(|(id, _)| *id).collect()
    }
}

/// What a mirror does about the topics that its source no longer lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Review {
    /// Soft-delete the topics with these ids, if any, and continue.
    Proceed(Vec<Uuid>),
    /// Stop the mirror and delete nothing. The value is the issue to show in the mirror's status. It is
    /// `None` until a repeated check has confirmed that the topics are gone from the source.
    Stop(Option<MirrorIssue>),
}

/// Keeps a mirror from deleting what may be the only copy of topics that its source has lost. The mirror
/// stops instead, until the user confirms that the local topics should be deleted too.
///
/// The guard needs no durable state. The local topics are kept, so after a restart the broker again finds
/// that the source lacks them.
#[derive(Debug, Default)]
pub struct DeletionGuard {
    unconfirmed: BTreeSet<Uuid>,
    confirmed: BTreeSet<Uuid>,
}

impl DeletionGuard {
    /// Decides whether to delete the local topics that the source no longer lists, or to stop the mirror
    /// until the user confirms. Confirmation is needed if several topics are gone at once.
    ///
    /// `due` holds the topics that [`Deletions::decide`] found ready for deletion. `is_restorable` is whether
    /// this cluster soft-deletes topics. If it does not, even a single deletion needs confirmation.
    pub fn review(
        &mut self,
        plan: &MirrorPlan,
        unlisted: &[(&Topic, SourceTopicState)],
        due: Vec<Uuid>,
        is_restorable: bool,
    ) -> Review {
        let ids: BTreeSet<Uuid> = unlisted.iter().map(|(topic, _)| topic.id).collect();
        self.unconfirmed.retain(|id| ids.contains(id));
        self.confirmed.retain(|id| ids.contains(id));
        let gone =
            unlisted.iter().filter(|(topic, fate)| fate.is_gone() && !self.confirmed.contains(&topic.id));
        let gone: Vec<Uuid> = gone.map(|(topic, _)| topic.id).collect();
        if gone.len() > 1 || !is_restorable || !self.unconfirmed.is_empty() {
            self.unconfirmed.extend(gone);
        }
        let token = self.token();
        if plan.confirmed_deletions == token {
            self.confirmed.append(&mut self.unconfirmed);
        }
        if self.unconfirmed.is_empty() {
            return Review::Proceed(due);
        }
        let vanished = unlisted.iter().filter(|(topic, _)| self.unconfirmed.contains(&topic.id));
        let message = format!(
            "these topics were deleted or re-created at the source, and this cluster may have the only copy: {}. The mirror \
             has stopped and keeps them. To serve them here, run `milena mirror cutover {} --without-source`. To {} them and \
             continue, annotate the KafkaMirror with {}: \"{token}\"",
            first_few(vanished.map(|(topic, _)| &topic.name)),
            plan.name,
            if is_restorable { "soft-delete" } else { "permanently delete" },
            names::CONFIRM_DELETIONS,
        );
        let is_certain = due.iter().any(|id| self.unconfirmed.contains(id));
        Review::Stop(is_certain.then(|| blocking_trouble(Reason::SourceLostTopics.as_str(), message)))
    }

    /// Returns the value that a user must put in the `confirm-deletions` annotation to confirm the pending
    /// topic deletions. The value depends on the ids of the topics, so a leftover annotation does not confirm
    /// the deletion of other topics later.
    fn token(&self) -> String {
        let sum =
            self.unconfirmed.iter().fold(0_u128, |sum, id| sum.rotate_left(7).wrapping_add(id.as_u128()));
        format!("{}-topics-{:08x}", self.unconfirmed.len(), sum % u128::from(u32::MAX))
    }
}
