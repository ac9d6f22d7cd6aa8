//! How the source's topics differ from those here.

pub mod claims;
pub mod deletions;
pub mod first_acls;
pub mod rights;
pub mod settings;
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
    mirror::{MirrorPlan, PartReport, Phase, TopicsReport, Trouble},
    names,
};
use uuid::Uuid;

/// A message names so many of a kind.
const MAX_NAMED: usize = 5;

/// The topics that one broker of the source shows to the mirror's login.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The source's cluster id.
    pub cluster: Arc<str>,
    /// How many brokers it has.
    pub brokers: usize,
    /// By name; none for a topic that is named with an error, as while it is being made.
    pub topics: BTreeMap<String, Option<SourceTopic>>,
}

/// A topic of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    /// None where the source has no ids.
    pub id: Option<Uuid>,
    /// The leader of each partition, -1 for none.
    pub leaders: Vec<i32>,
    /// Replicas of each partition; 0 where the source does not tell.
    pub replicas: usize,
    /// Whether it belongs to the source's brokers.
    pub is_internal: bool,
}

impl SourceTopic {
    /// Number of partitions.
    #[must_use]
    pub fn partitions(&self) -> i32 {
        i32::try_from(self.leaders.len()).unwrap_or(i32::MAX)
    }

    fn of(name: &str, topic: &MetadataResponseTopic) -> Option<SourceTopic> {
        let mut partitions: Vec<_> = topic.partitions.iter().collect();
        partitions.sort_by_key(|partition| partition.partition_index);
        let is_whole = (0..).zip(&partitions).all(|(index, partition)| partition.partition_index == index);
        // A partition that moves has more replicas for a while.
        let replicas = partitions.iter().map(|partition| partition.replica_nodes.len()).min()?;
        (topic.error_code == 0 && is_whole).then(|| SourceTopic {
            id: Some(topic.topic_id).filter(|id| !id.is_nil()),
            leaders: partitions.iter().map(|partition| partition.leader_id.0).collect(),
            replicas,
            // Some sources say so of `_schemas`, which applications need.
            is_internal: topic.is_internal && name.starts_with("__"),
        })
    }
}

impl Listing {
    /// Reads an answer to Metadata.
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

    /// The topic of that name, if it is listed without an error.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&SourceTopic> {
        self.topics.get(name)?.as_ref()
    }

    /// The listed topic that a topic here was mirrored from, and no later one of its name.
    #[must_use]
    pub fn origin_of(&self, topic: &Topic) -> Option<&SourceTopic> {
        let (origin, there) = (topic.origin.as_ref()?, self.topic(&topic.name)?);
        // A source gets ids by an upgrade, and brokers of both releases answer during it.
        let is_same = origin.id.zip(there.id).is_none_or(|(known, listed)| known == listed);
        (origin.cluster == self.cluster && is_same).then_some(there)
    }

    /// What the KafkaTopic of a topic that exists here says once it follows a listed topic.
    #[must_use]
    pub fn mirrored(&self, plan: &MirrorPlan, there: &SourceTopic) -> Mirrored {
        let origin =
            Origin { cluster: self.cluster.clone(), id: there.id, mirror_uid: plan.uid.as_str().into() };
        Mirrored { mirror: plan.name.clone(), id: None, origin }
    }
}

/// How one topic differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference<'a> {
    /// Only the source has it.
    Missing(&'a str, &'a SourceTopic),
    /// The source has more partitions of it.
    Grown(&'a Topic, &'a SourceTopic),
    /// The source has fewer partitions of it.
    Shrunk(&'a Topic, &'a SourceTopic),
    /// It is here and is not known to be the source's topic; its logs may show that it can follow.
    Unclaimed(&'a Topic, &'a SourceTopic),
    /// Another mirror follows a topic of that name.
    Taken(&'a Topic),
    /// It was cut over, and stays local.
    CutOver(&'a Topic),
    /// The source does not list it, or lists another topic of its name. That alone deletes nothing.
    Unlisted(&'a Topic),
    /// It is on its way, there or here.
    Unsettled(&'a str),
}

/// Whether a mirror takes the topic of that name. A wildcard does not match a vendor's internal topic.
#[must_use]
pub fn is_taken_by(plan: &MirrorPlan, name: &str) -> bool {
    let is_kafkas =
        names::is_internal(name) || matches!(name, "__cluster_metadata" | "__remote_log_metadata");
    let is_wanted = !vendors::is_vendor_topic(name) || plan.topics.literals().any(|literal| literal == name);
    !is_kafkas && is_wanted && plan.topics.matches(name)
}

/// Whether this very KafkaMirror has made or claimed a topic. What an earlier one of its name mirrored may have been served
/// here since.
#[must_use]
pub fn belongs_to(plan: &MirrorPlan, topic: &Topic) -> bool {
    topic.mirror.as_deref() == Some(&plan.name)
        && topic.origin.as_ref().is_some_and(|origin| *origin.mirror_uid == *plan.uid)
}

/// Returns whether a topic was cut over and nobody asked this mirror to claim it. A mirror gets its own topics back only by
/// failback, so a forgotten annotation has no effect after the next cutover.
#[must_use]
pub fn stays_local(plan: &MirrorPlan, topic: &Topic) -> bool {
    topic.is_cut_over() && (topic.mirror.as_deref() == Some(&plan.name) || !plan.reclaim.matches(&topic.name))
}

/// Returns the condition for topics that a mirror skips because they were cut over.
#[must_use]
pub fn skipped_after_cutover(differences: &[Difference<'_>]) -> Option<Trouble> {
    let skipped = differences.iter().filter(|one| matches!(one, Difference::CutOver(_)));
    let names = Some(first_few(skipped.map(Difference::name))).filter(|names| !names.is_empty())?;
    let message = format!(
        "these topics were already cut over and stay local: {names}. Exclude them from spec.topics. To mirror a topic of \
         another mirror again, list it in the annotation {}",
        names::RECLAIM_TOPICS
    );
    Some(told("TopicsCutOver", message))
}

/// Returns the report for a mirror that has topics, none of which is known to follow it. Its plan may come from a backup
/// that predates the cutover, so the mirror must not create or change anything.
#[must_use]
pub fn outdated_plan(plan: &MirrorPlan, image: &ClusterImage) -> Option<PartReport> {
    let own = || image.topics.values().filter(|topic| topic.mirror.as_deref() == Some(&plan.name));
    let is_following =
        own().flat_map(|topic| topic.partitions.iter().flatten()).any(|it| it.mirror.is_some());
    (!is_following && own().any(|topic| topic.origin.is_some())).then(|| PartReport {
        waits_for: vec!["a partition that follows the source".to_owned()],
        topics: TopicsReport { all_cut_over: own().any(|topic| topic.is_cut_over()), ..Default::default() },
        ..PartReport::default()
    })
}

/// The mirror that reads a topic from its source or writes it there.
#[must_use]
pub fn active_mirror<'a>(image: &'a ClusterImage, topic: &Topic) -> Option<&'a MirrorPlan> {
    let plan = image.mirrors.get(topic.mirror.as_deref()?)?;
    (plan.phase != Phase::Here || plan.keep_source_in_step).then_some(plan)
}

/// Whether a listing is that of the cluster which the mirror has followed so far.
///
/// # Errors
/// It is another cluster's, or this cluster's own.
pub fn check_source(plan: &MirrorPlan, image: &ClusterImage, listing: &Listing) -> Result<(), Trouble> {
    if listing.cluster == image.cluster_id {
        let message = format!(
            "the source has this cluster's own id, {}: name another cluster in spec.source.bootstrapServers",
            listing.cluster
        );
        return Err(stopping("SourceIsThisCluster", message));
    }
    let ours =
        image.topics.values().filter(|topic| belongs_to(plan, topic) && is_taken_by(plan, &topic.name));
    match ours.filter_map(|topic| topic.origin.as_ref()).find(|origin| origin.cluster != listing.cluster) {
        None => Ok(()),
        Some(origin) => {
            let message = format!(
                "the source is cluster {} now, and the topics here came from cluster {}: nothing follows, and nothing is \
                 deleted. Correct spec.source, or cut without the source to keep them, or delete their KafkaTopics to \
                 follow the new cluster",
                listing.cluster, origin.cluster
            );
            Err(stopping("SourceMadeAnew", message))
        }
    }
}

/// All differences, while the source serves.
///
/// # Errors
/// As [`check_source`].
pub fn compare<'a>(
    plan: &MirrorPlan,
    image: &'a ClusterImage,
    listing: &'a Listing,
) -> Result<Vec<Difference<'a>>, Trouble> {
    check_source(plan, image, listing)?;
    let listed = listing.topics.keys().filter_map(|name| compare_listed(plan, image, listing, name));
    let unlisted = image.topics.values().filter_map(|topic| {
        let is_taken = is_taken_by(plan, &topic.name);
        if !topic.follows(&plan.name) || is_taken && listing.topics.contains_key(&*topic.name) {
            return None;
        }
        match topic.origin {
            // Its claim cannot be completed, so it fetches nothing.
            None => topic.mirror.is_some().then_some(Difference::Unsettled(&topic.name)),
            Some(_) => (is_taken && belongs_to(plan, topic)).then_some(Difference::Unlisted(topic)),
        }
    });
    Ok(listed.chain(unlisted).collect())
}

/// How a topic that the source lists differs from ours.
#[must_use]
pub fn compare_listed<'a>(
    plan: &MirrorPlan,
    image: &'a ClusterImage,
    listing: &'a Listing,
    name: &'a str,
) -> Option<Difference<'a>> {
    if !is_taken_by(plan, name) {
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
    /// The topic's name.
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

/// The id that a new topic gets: the source's, unless logs of that id lie here or are on their way out.
#[must_use]
pub fn free_id(image: &ClusterImage, there: &SourceTopic) -> Option<Uuid> {
    there.id.filter(|id| !image.known.contains(id) && !image.deleted.contains(id))
}

/// Replicas as at the source, and at most as many as this cluster is to have brokers; none for the default.
#[must_use]
pub fn replicas_here(image: &ClusterImage, there: &SourceTopic) -> Option<usize> {
    let wanted = usize::try_from(image.settings.brokers).ok().filter(|brokers| *brokers > 0);
    Some(there.replicas.min(wanted.unwrap_or(image.brokers.len()))).filter(|replicas| *replicas > 0)
}

/// A trouble with which a cut would lose or falsify something.
#[must_use]
pub fn stopping(reason: &str, message: String) -> Trouble {
    Trouble { reason: reason.to_owned(), message, stops_cut: true }
}

/// A trouble that people are only told.
#[must_use]
pub fn told(reason: &str, message: String) -> Trouble {
    Trouble { reason: reason.to_owned(), message, stops_cut: false }
}

/// The first few, and how many more there are.
pub fn first_few(all: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut all = all.into_iter();
    let named: Vec<String> = all.by_ref().take(MAX_NAMED).map(|one| one.as_ref().to_owned()).collect();
    match all.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// The first few troubles of each reason: thousands of topics may have the same.
#[must_use]
pub fn shorten(mut troubles: Vec<Trouble>) -> Vec<Trouble> {
    troubles.sort();
    troubles.dedup();
    let shortened = troubles.chunk_by(|one, other| one.reason == other.reason).flat_map(|same| {
        let mut kept: Vec<Trouble> = same.iter().take(MAX_NAMED).cloned().collect();
        if let Some(last) = kept.last_mut().filter(|_| same.len() > MAX_NAMED) {
            last.message = format!("{} (and {} more like this)", last.message, same.len() - MAX_NAMED);
        }
        kept
    });
    shortened.collect()
}
