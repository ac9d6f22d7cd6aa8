//! Compares the source's topics with the local ones.

pub mod acls;
pub mod claims;
pub mod configs;
pub mod deletions;
pub mod describe_acls_v0;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod vendors;

use std::{collections::BTreeMap, sync::Arc};

use kafka_protocol::messages::{MetadataResponse, metadata_response::MetadataResponseTopic};
use milena_control::{
    Mirrored, Origin,
    cluster::{ClusterImage, Topic},
};
use milena_crds::{
    mirror::{MirrorFindings, MirrorIssue, MirrorPlan, Phase, TopicsReport},
    names,
};
use milena_reasons::Reason;
use uuid::Uuid;

/// Maximum number of items that a message lists.
const MAX_NAMED: usize = 5;

/// The topics that one source broker lists for the mirror's principal.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The source's cluster id.
    pub cluster: Arc<str>,
    /// The number of source brokers.
    pub brokers: usize,
    /// Topics by name. The value is `None` if the topic is listed with an error, for example while it is
    /// being created.
    pub topics: BTreeMap<String, Option<SourceTopic>>,
}

/// A topic at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    /// The topic id, or `None` if the source has no topic ids.
    pub id: Option<Uuid>,
    /// The leader of each partition, or -1 if it has none.
    pub leaders: Vec<i32>,
    /// The replication factor, or 0 if the source does not report it.
    pub replicas: usize,
    /// Whether it is an internal topic of the source's brokers.
    pub is_internal: bool,
}

impl SourceTopic {
    /// Returns the number of partitions.
    #[must_use]
    pub fn partitions(&self) -> i32 {
        i32::try_from(self.leaders.len()).unwrap_or(i32::MAX)
    }

    fn of(name: &str, topic: &MetadataResponseTopic) -> Option<SourceTopic> {
        let mut partitions: Vec<_> = topic.partitions.iter().collect();
        partitions.sort_by_key(|partition| partition.partition_index);
        let is_whole = (0..).zip(&partitions).all(|(index, partition)| partition.partition_index == index);
        // Use the smallest replica count as the replication factor, because a partition has extra replicas
        // during a reassignment.
        let replicas = partitions.iter().map(|partition| partition.replica_nodes.len()).min()?;
        (topic.error_code == 0 && is_whole).then(|| SourceTopic {
            id: Some(topic.topic_id).filter(|id| !id.is_nil()),
            leaders: partitions.iter().map(|partition| partition.leader_id.0).collect(),
            replicas,
            // Treat a topic as internal only if its name starts with two underscores. Some sources also mark
            // `_schemas` as internal, but it must be mirrored because applications need it.
            is_internal: topic.is_internal && name.starts_with("__"),
        })
    }
}

impl Listing {
    /// Builds a listing from a Metadata response.
    #[must_use]
    pub fn of(response: &MetadataResponse) -> Listing {
        let topics = response.topics.iter().filter_map(|topic| {
            let name = topic.name.as_ref()?.to_string();
            let found = SourceTopic::of(&name, topic);
            Some((name, found))
        });
        let cluster = response.cluster_id.as_deref().unwrap_or_default().into();
        Listing { cluster, brokers: response.brokers.len(), topics: topics.collect() }
    }

    /// Returns the topic with this name, if it is listed without an error.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&SourceTopic> {
        self.topics.get(name)?.as_ref()
    }

    /// Returns the listed topic that a local topic was mirrored from. A re-created topic of the same name
    /// does not match.
    #[must_use]
    pub fn origin_of(&self, topic: &Topic) -> Option<&SourceTopic> {
        let (origin, there) = (topic.origin.as_ref()?, self.topic(&topic.name)?);
        // Compare topic ids only if both are known. During a rolling upgrade that adds topic ids to the
        // source, some of its brokers report an id and others do not.
        let is_same = origin.id.zip(there.id).is_none_or(|(known, listed)| known == listed);
        (origin.cluster == self.cluster && is_same).then_some(there)
    }

    /// Returns the values that mark an existing local topic as this mirror's copy of the source topic
    /// `there`.
    #[must_use]
    pub fn mirrored(&self, plan: &MirrorPlan, there: &SourceTopic) -> Mirrored {
        let origin =
            Origin { cluster: self.cluster.clone(), id: there.id, mirror_uid: plan.uid.as_str().into() };
        Mirrored { mirror: plan.name.clone(), id: None, origin }
    }
}

/// How a topic differs between the two clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference<'a> {
    /// The topic exists only at the source.
    Missing(&'a str, &'a SourceTopic),
    /// The source has more partitions.
    Grown(&'a Topic, &'a SourceTopic),
    /// The source has fewer partitions.
    Shrunk(&'a Topic, &'a SourceTopic),
    /// A local topic has the same name as the source topic, but was not created by this mirror. If their logs
    /// match, the mirror can claim the local topic and continue mirroring into it.
    Unclaimed(&'a Topic, &'a SourceTopic),
    /// The local topic belongs to another mirror.
    Taken(&'a Topic),
    /// The topic was mirrored until a cutover. This cluster now serves it, so it is not mirrored again.
    CutOver(&'a Topic),
    /// The source does not list the topic, or lists a different topic with the same name. That alone is no
    /// reason to delete the local topic.
    Unlisted(&'a Topic),
    /// The topics cannot be compared yet. The topic is still being created in one of the clusters, or the
    /// mirror has not finished claiming an existing local topic.
    Unsettled(&'a str),
}

/// Returns whether a mirror's patterns select a topic. A wildcard does not match a vendor's internal topic.
#[must_use]
pub fn selects_topic(plan: &MirrorPlan, name: &str) -> bool {
    let is_kafkas =
        names::is_internal(name) || matches!(name, "__cluster_metadata" | "__remote_log_metadata");
    let is_wanted = !vendors::is_vendor_topic(name) || plan.topics.literals().any(|literal| literal == name);
    !is_kafkas && is_wanted && plan.topics.matches(name)
}

/// Returns whether this KafkaMirror created a topic or took it over. The mirror's uid must match too, because
/// a topic of an earlier KafkaMirror with the same name may have accepted local writes in the meantime.
#[must_use]
pub fn belongs_to(plan: &MirrorPlan, topic: &Topic) -> bool {
    topic.mirror.as_deref() == Some(&plan.name)
        && topic.origin.as_ref().is_some_and(|origin| *origin.mirror_uid == *plan.uid)
}

/// Returns whether a topic must not be mirrored because this cluster serves it after a cutover.
///
/// If another mirror cut the topic over, a user can list it in the annotation [`names::RECLAIM_TOPICS`] to
/// have this mirror copy it again. The annotation is ignored for topics that this mirror cut over itself,
/// because a leftover annotation would otherwise undo the next cutover. Only a failback returns those
/// topics to the source.
#[must_use]
pub(crate) fn stays_local(plan: &MirrorPlan, topic: &Topic) -> bool {
    topic.is_cut_over() && (topic.mirror.as_deref() == Some(&plan.name) || !plan.reclaim.matches(&topic.name))
}

/// Returns the condition for topics that a mirror skips because they were cut over.
#[must_use]
pub fn skipped_after_cutover(differences: &[Difference<'_>]) -> Option<MirrorIssue> {
    let skipped = differences.iter().filter(|one| matches!(one, Difference::CutOver(_)));
    let names = Some(first_few(skipped.map(Difference::name))).filter(|names| !names.is_empty())?;
    let message = format!(
        "these topics were already cut over and stay local: {names}. Exclude them from spec.topics. To mirror a topic of \
         another mirror again, list it in the annotation {}",
        names::RECLAIM_TOPICS
    );
    Some(warning_trouble(Reason::TopicsCutOver.as_str(), message))
}

/// Detects that the operator's instructions for a mirror (`plan`) may be outdated, as when they were restored
/// from a backup taken before the cutover. The sign is that the mirror has topics, but none of their
/// partitions is marked as mirrored from the source.
///
/// In that case, returns a status report that says that the mirror is waiting. The caller must then not
/// create or change anything.
#[must_use]
pub fn outdated_plan(plan: &MirrorPlan, image: &ClusterImage) -> Option<MirrorFindings> {
    let own = || image.topics.values().filter(|topic| topic.mirror.as_deref() == Some(&plan.name));
    let is_following =
        own().flat_map(|topic| topic.partitions.iter().flatten()).any(|it| it.mirror.is_some());
    (!is_following && own().any(|topic| topic.origin.is_some())).then(|| MirrorFindings {
        waits_for: vec!["waiting for at least one partition to be mirrored from the source".to_owned()],
        topics: TopicsReport { all_cut_over: own().any(|topic| topic.is_cut_over()), ..Default::default() },
        ..MirrorFindings::default()
    })
}

/// Returns the mirror that currently reads a topic from its source or writes it back.
#[must_use]
pub fn active_mirror<'a>(image: &'a ClusterImage, topic: &Topic) -> Option<&'a MirrorPlan> {
    let plan = image.mirrors.get(topic.mirror.as_deref()?)?;
    (plan.phase != Phase::Here || plan.keep_source_in_step).then_some(plan)
}

/// Checks that a topic list comes from the source cluster that the mirror has followed so far.
///
/// # Errors
/// Fails if the listing comes from a different cluster, or from this cluster itself.
pub fn check_source(plan: &MirrorPlan, image: &ClusterImage, listing: &Listing) -> Result<(), MirrorIssue> {
    if listing.cluster == image.cluster_id {
        let message = format!(
            "the source has this cluster's own id, {}: point spec.source.bootstrapServers at a different cluster",
            listing.cluster
        );
        return Err(blocking_trouble(Reason::SourceIsThisCluster.as_str(), message));
    }
    let ours =
        image.topics.values().filter(|topic| belongs_to(plan, topic) && selects_topic(plan, &topic.name));
    match ours.filter_map(|topic| topic.origin.as_ref()).find(|origin| origin.cluster != listing.cluster) {
        None => Ok(()),
        Some(origin) => {
            let message = format!(
                "the source is now cluster {}, but the mirrored topics came from cluster {}. Mirroring has stopped, and \
                 nothing is deleted. Correct spec.source, run `milena mirror cutover {} --without-source` to keep the topics, or \
                 delete their KafkaTopics to mirror the new cluster",
                listing.cluster, origin.cluster, plan.name
            );
            Err(blocking_trouble(Reason::SourceMadeAnew.as_str(), message))
        }
    }
}

/// Returns all differences between the local topics and the source's. This applies before cutover.
///
/// # Errors
/// See [`check_source`].
pub fn compare<'a>(
    plan: &MirrorPlan,
    image: &'a ClusterImage,
    listing: &'a Listing,
) -> Result<Vec<Difference<'a>>, MirrorIssue> {
    check_source(plan, image, listing)?;
    let listed = listing.topics.keys().filter_map(|name| compare_listed(plan, image, listing, name));
    let unlisted = image.topics.values().filter_map(|topic| {
        let is_taken = selects_topic(plan, &topic.name);
        if !topic.follows(&plan.name) || is_taken && listing.topics.contains_key(&*topic.name) {
            return None;
        }
        match topic.origin {
            // The mirror started to claim a local topic that existed before. It cannot finish, because
            // the source does not list a topic of that name. Until then, no records are fetched for the
            // topic.
            None => topic.mirror.is_some().then_some(Difference::Unsettled(&topic.name)),
            Some(_) => (is_taken && belongs_to(plan, topic)).then_some(Difference::Unlisted(topic)),
        }
    });
    Ok(listed.chain(unlisted).collect())
}

/// Compares the source topic `name` with the local topic of the same name, and returns how they differ.
#[must_use]
pub fn compare_listed<'a>(
    plan: &MirrorPlan,
    image: &'a ClusterImage,
    listing: &'a Listing,
    name: &'a str,
) -> Option<Difference<'a>> {
    if !selects_topic(plan, name) {
        return None;
    }
    let Some(there) = listing.topic(name) else { return Some(Difference::Unsettled(name)) };
    Some(match image.topic(name) {
        _ if there.is_internal => return None,
        None => Difference::Missing(name, there),
        Some(here) if active_mirror(image, here).is_some_and(|other| other.name != plan.name) => {
            Difference::Taken(here)
        }
        Some(here) if stays_local(plan, here) => Difference::CutOver(here),
        Some(here) if here.partitions.contains(&None) => Difference::Unsettled(name),
        Some(here) if !belongs_to(plan, here) || !here.follows(&plan.name) => {
            Difference::Unclaimed(here, there)
        }
        Some(here) if listing.origin_of(here).is_none() => Difference::Unlisted(here),
        Some(here) if here.partition_count() < there.partitions() => Difference::Grown(here, there),
        Some(here) if here.partition_count() > there.partitions() => Difference::Shrunk(here, there),
        Some(_) => return None,
    })
}

impl Difference<'_> {
    /// Returns the topic's name.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Difference::Missing(name, _) | Difference::Unsettled(name) => name,
            Difference::Grown(topic, _)
            | Difference::Shrunk(topic, _)
            | Difference::Unclaimed(topic, _)
            | Difference::Taken(topic)
            | Difference::CutOver(topic)
            | Difference::Unlisted(topic) => &topic.name,
        }
    }
}

/// Returns the source's topic id, for reuse as the id of the new local topic. Returns `None` if the source
/// has no topic id, or if local logs with that id exist or are being deleted.
#[must_use]
pub fn free_id(image: &ClusterImage, there: &SourceTopic) -> Option<Uuid> {
    there.id.filter(|id| !image.known.contains(id) && !image.deleted.contains(id))
}

/// Returns an issue for the mirror's status that blocks a cutover. Use it for problems that would make a
/// cutover lose or corrupt data.
#[must_use]
pub fn blocking_trouble(reason: &str, message: String) -> MirrorIssue {
    MirrorIssue { reason: reason.to_owned(), message, stops_cut: true }
}

/// Returns an issue for the mirror's status that does not prevent a cutover.
#[must_use]
pub fn warning_trouble(reason: &str, message: String) -> MirrorIssue {
    MirrorIssue { reason: reason.to_owned(), message, stops_cut: false }
}

/// Joins the first few items for a message, and appends the number of remaining ones.
pub fn first_few(all: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut all = all.into_iter();
    let named: Vec<String> = all.by_ref().take(MAX_NAMED).map(|one| one.as_ref().to_owned()).collect();
    match all.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Keeps the first few issues of each reason, because thousands of topics may have the same problem.
#[must_use]
pub fn limit_per_reason(mut troubles: Vec<MirrorIssue>) -> Vec<MirrorIssue> {
    troubles.sort();
    troubles.dedup();
    let shortened = troubles.chunk_by(|one, other| one.reason == other.reason).flat_map(|same| {
        let mut kept: Vec<MirrorIssue> = same.iter().take(MAX_NAMED).cloned().collect();
        if let Some(last) = kept.last_mut().filter(|_| same.len() > MAX_NAMED) {
            last.message = format!("{} (and {} more like this)", last.message, same.len() - MAX_NAMED);
        }
        kept
    });
    shortened.collect()
}
