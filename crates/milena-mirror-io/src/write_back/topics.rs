//! Writes new topics, new partitions and config changes back to the source after cutover. Nothing is ever
//! deleted at the source.

use std::sync::Arc;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_admin::{Cluster, Error, Result};
use milena_config::MinInSync;
use milena_control::{Mirrored, cluster::Topic};
use milena_crds::mirror::{MirrorFindings, MirrorPlan, Phase};
use milena_mirror::topics::{
    Listing, SourceTopic, active_mirror, blocking_trouble, configs::SourceConfigs, first_few, selects_topic,
    warning_trouble,
};
use milena_peers::Peers;
use milena_reasons::Reason;

use crate::{
    Mirror,
    topics::{
        follow::{Rotation, TOPICS_PER_REQUEST, run_concurrently},
        logs::Log,
        requests,
    },
};

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// Keeps the source's topics in sync with the local ones.
pub(crate) struct TopicSync {
    mirror: Arc<Mirror>,
    peers: Arc<Peers>,
    settings: Rotation,
}

impl TopicSync {
    /// Creates the initial state.
    pub(crate) fn new(mirror: Arc<Mirror>, peers: Arc<Peers>) -> TopicSync {
        TopicSync { mirror, peers, settings: Rotation::default() }
    }

    /// Compares the local topics with the source's, and writes new topics, new partitions and config changes
    /// to the source.
    pub(crate) async fn sync(&mut self, plan: &MirrorPlan) -> Result<MirrorFindings> {
        let source = self.mirror.source().await?;
        let listing = requests::list_topics(&source).await?;
        let image = self.mirror.node.view().image.clone();
        let is_kept = |topic: &Topic| {
            selects_topic(plan, &topic.name)
                && active_mirror(&image, topic).is_none_or(|it| it.name == plan.name)
        };
        let is_in_step = |topic: &Topic| {
            let there = listing.origin_of(topic).filter(|_| topic.mirror.as_deref() == Some(&plan.name));
            there.is_some_and(|there| there.partitions() == topic.partition_count())
        };
        let differing: Vec<&Topic> =
            image.topics.values().map(|it| &**it).filter(|it| is_kept(it) && !is_in_step(it)).collect();
        let (mut report, mut jobs) = (MirrorFindings::default(), Vec::new());
        // Remove a topic from the mirror if the mirror's topic patterns no longer select it. Such a topic's
        // records are not written back to the source, so it would block a failback for as long as it belongs
        // to the mirror.
        let is_left_out =
            |topic: &Topic| topic.mirror.as_deref() == Some(&plan.name) && !selects_topic(plan, &topic.name);
        for topic in image.topics.values().filter(|it| is_left_out(it)) {
            let Some(origin) = topic.origin.clone() else { continue };
            report.waits_for.push(format!("waiting for topic {} to be removed from the mirror", topic.name));
            let none = Mirrored { mirror: String::new(), id: None, origin };
            // Ignore a failure to detach the topic from the mirror, because the next sync of topics tries
            // again.
            let _ = self.mirror.node.control.assign_to_mirror(topic.id, none).await;
        }
        for topic in &differing {
            let brought = self.sync_topic(plan, &source, &listing, topic);
            jobs.push(async move {
                let why = match brought.await {
                    Err(error) if error.is_retriable() => None,
                    brought => brought.unwrap_or_else(|error| Some(error.to_string())),
                };
                Some(blocking_trouble(
                    Reason::SourceNotInStep.as_str(),
                    format!("cannot write topic {} back to the source: {}", topic.name, why?),
                ))
            });
        }
        report.troubles.extend(run_concurrently(jobs).await.into_iter().flatten());
        if !differing.is_empty() {
            let names = first_few(differing.iter().map(|topic| &topic.name));
            report
                .waits_for
                .push(format!("waiting for these topics to be written back to the source: {names}"));
        }
        let next = self.settings.next(plan.phase, &image, &|topic| is_kept(topic) && is_in_step(topic));
        for some in next.chunks(TOPICS_PER_REQUEST) {
            match write_configs(&source, &listing, some).await {
                // Delay the failback until the topic configs are written to the source. Mirroring resumes
                // after the failback, and would otherwise overwrite the local configs with the source's
                // outdated configs.
                Err(error) if requests::is_transient(&error) && plan.phase == Phase::Returning => {
                    return Err(error);
                }
                Err(error) => report.troubles.push(warning_trouble(
                    Reason::SettingsLeftOut.as_str(),
                    format!("cannot write a topic config back to the source: {error}"),
                )),
                Ok(()) => {}
            }
        }
        Ok(report)
    }

    /// Returns a topic for the source that is as durable as the local topic, as far as `source_brokers` allow. A
    /// failback would otherwise give both topics the source's default `min.insync.replicas`. Returns `None` until
    /// the local topic has replicas.
    fn topic_to_create(&self, topic: &Topic, source_brokers: usize) -> Option<CreatableTopic> {
        let state = topic.partition(0)?;
        let replicas = state.target().len().min(source_brokers);
        let min_in_sync =
            MinInSync::resolve(&self.mirror.node.config(), &topic.config).of(state).min(replicas);
        let config = CreatableTopicConfig::default()
            .with_name(requests::text(MIN_IN_SYNC))
            .with_value(Some(requests::text(&min_in_sync.to_string())));
        let new = CreatableTopic::default()
            .with_name(requests::topic_name(&topic.name))
            .with_num_partitions(topic.partition_count())
            .with_replication_factor(i16::try_from(replicas).unwrap_or(1));
        Some(if min_in_sync > 1 { new.with_configs(vec![config]) } else { new })
    }

    /// Takes the next step to sync a topic that differs. Returns the reason if the topic cannot be synced.
    async fn sync_topic(
        &self,
        plan: &MirrorPlan,
        source: &Cluster,
        listing: &Listing,
        topic: &Topic,
    ) -> Result<Option<String>> {
        let (name, count, view) = (&*topic.name, topic.partition_count(), self.mirror.node.view());
        let Some(listed) = listing.topics.get(name) else {
            for index in 0..count {
                let own = view.hosted.partition(topic.id, index).map(|own| &**own);
                if Log::in_this_cluster(&self.peers, topic, index, own)?.start().await? > 0 {
                    let why = "the topic does not exist at the source, and cannot be written there from offset 0 \
                     because its first records are already deleted here. Exclude it from spec.topics";
                    return Ok(Some(why.to_owned()));
                }
            }
            let Some(new) = self.topic_to_create(topic, listing.brokers) else { return Ok(None) };
            return match requests::create_topic(source, new, false).await {
                Err(error) if is_already_created(&error) => Ok(None),
                made => made.map(|()| None),
            };
        };
        let Some(there) = listed else { return Ok(None) };
        if there.partitions() > count {
            return Ok(Some(format!(
                "it has {} partitions at the source and {count} here",
                there.partitions()
            )));
        }
        if topic.mirror.as_deref() == Some(&plan.name) && listing.origin_of(topic).is_some() {
            return match requests::grow_topic(source, name, count, false).await {
                Err(error) if is_already_created(&error) => Ok(None),
                grown => grown.map(|()| None),
            };
        }
        for index in 0..there.partitions() {
            let Ok(log) = Log::at_source(source, name, there, index) else { return Ok(None) };
            if log.end().await? > 0 {
                let why = "the source has a different, nonempty topic with this name. Delete that topic, or exclude it from spec.topics";
                return Ok(Some(why.to_owned()));
            }
        }
        // Write the topic's configs before any records, because the source's default configs might reject or
        // delete the records. Ignore a failure: a later sync compares the configs again and reports it.
        let _ = write_configs(source, listing, &[topic]).await;
        let given = self.mirror.node.control.assign_to_mirror(topic.id, listing.mirrored(plan, there)).await;
        Ok(given.err().map(|refusal| refusal.message))
    }
}

/// Returns whether CreateTopics or CreatePartitions failed because the topic or partitions already exist.
/// That happens if the source's topic list does not show a recent change yet.
fn is_already_created(error: &Error) -> bool {
    use kafka_protocol::ResponseError::{InvalidPartitions, TopicAlreadyExists};
    error.kafka().is_some_and(|error| error.is(TopicAlreadyExists) || error.is(InvalidPartitions))
}

/// Returns the local topic's own `min.insync.replicas`, capped at the source's replication factor, if the source's
/// value is lower. A higher value stays, because the local value may be capped too.
fn raised_min_in_sync(topic: &Topic, there: &SourceTopic, theirs: &SourceConfigs) -> Option<usize> {
    let parse = |value: &str| value.trim().parse::<usize>().ok();
    let wanted = parse(topic.config.get(MIN_IN_SYNC)?.as_str())?.min(there.replicas);
    (wanted > parse(&theirs.0.get(MIN_IN_SYNC)?.value)?).then_some(wanted)
}

/// Writes the configs of these topics to the source. Returns the first error.
async fn write_configs(source: &Cluster, listing: &Listing, topics: &[&Topic]) -> Result<()> {
    let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let (described, mut outcome) = (requests::describe_configs(source, &names, None).await?, Ok(()));
    for topic in topics {
        let Some(Ok(theirs)) = described.get(&*topic.name) else { continue };
        let mut changes = theirs.changes_there(&topic.config);
        if let Some(raised) =
            listing.topic(&topic.name).and_then(|there| raised_min_in_sync(topic, there, theirs))
        {
            changes.insert(MIN_IN_SYNC.to_owned(), Some(raised.to_string()));
        }
        if !changes.is_empty() {
            outcome =
                outcome.and(requests::alter_configs(source, &topic.name, (theirs, &changes), false).await);
        }
    }
    outcome
}
