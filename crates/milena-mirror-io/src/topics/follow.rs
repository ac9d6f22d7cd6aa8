//! Compares topics with the source before cutover, and acts on each difference.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::{Bound, ControlFlow},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use kafka_protocol::ResponseError;
use milena_admin::{Cluster, Error, Result};
use milena_config::MinInSync;
use milena_control::{
    Mirrored, NewTopic, Refusal,
    cluster::{ClusterImage, Topic},
};
use milena_crds::{
    configs::Config,
    deleted::kept_for,
    mirror::{MirrorFindings, MirrorIssue, MirrorPlan, Phase},
    moves::Moves,
};
use milena_mirror::topics::{
    Difference, Listing, SourceTopic, belongs_to, blocking_trouble,
    claims::check_topic,
    compare,
    configs::{ConfigDifference, Defaults, SourceConfigs, fallback_config},
    deletions::{DeletionGuard, Deletions, Review, SourceTopicState, source_topic_state},
    first_few, free_id, outdated_plan, selects_topic, skipped_after_cutover, warning_trouble,
};
use milena_node::{node::Node, topics};
use milena_peers::Peers;
use milena_reasons::Reason;
use tokio::time::Instant;
use tracing::{debug, info, warn};
use uuid::Uuid;

use super::{acls::AclSync, logs::Log, requests};
use crate::Mirror;

/// Maximum number of topics per DescribeConfigs request. The response has a few kilobytes per topic.
pub(crate) const TOPICS_PER_REQUEST: usize = 500;
/// Maximum number of concurrent jobs, such as writes to the control plane.
const MAX_CONCURRENT_JOBS: usize = 32;
/// Delay before the mirror tries again to claim an existing local topic after a rejection.
const CLAIM_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long a local topic may differ from the source's topic before the mirror's status reports the
/// difference.
const OVERDUE: Duration = Duration::from_secs(60);
/// How long the mirror's status keeps reporting that a topic was deleted and re-created at the source.
const RECREATED_REPORT_TIME: Duration = Duration::from_secs(600);

/// The state that a broker keeps between comparisons of topics with the source. It is safe to lose.
pub(crate) struct Follower {
    mirror: Arc<Mirror>,
    peers: Arc<Peers>,
    begun: Instant,
    /// For each topic that differs from the source's topic, when the difference was first seen.
    differing: BTreeMap<String, Instant>,
    deletions: Deletions,
    guard: DeletionGuard,
    recreated: BTreeMap<Arc<str>, Instant>,
    /// The existing local topics that the mirror could not start mirroring into, by topic id. Each has the
    /// time and the reason of the last rejection.
    refused: HashMap<Uuid, (Instant, MirrorIssue)>,
    /// The errors from the latest attempt to compare existing local topics' logs with the source's, by name.
    comparison_errors: BTreeMap<Arc<str>, Error>,
    settings: Rotation,
    /// For each topic, the configs that cannot be mirrored, or the error from reading its configs.
    unmirrored_configs: BTreeMap<Arc<str>, std::result::Result<Vec<String>, Error>>,
    /// For each topic, the source's defaults that are left out because this cluster's are more durable.
    weaker_defaults: BTreeMap<Arc<str>, Vec<String>>,
    acls: AclSync,
}

/// A position in the list of local topics. It lets each periodic sync of topic configs handle the next batch
/// of topics instead of all of them.
#[derive(Default)]
pub(crate) struct Rotation(Option<Arc<str>>);

impl Rotation {
    /// Returns the next [`TOPICS_PER_REQUEST`] local topics that match `is_wanted`, continuing where the last
    /// call stopped. During the final sync of a cutover or a failback, returns all matching topics at once.
    pub(crate) fn next<'a>(
        &mut self,
        phase: Phase,
        image: &'a ClusterImage,
        is_wanted: &dyn Fn(&Topic) -> bool,
    ) -> Vec<&'a Topic> {
        if matches!(phase, Phase::Holding | Phase::Returning) {
            return image.topics.values().map(|topic| &**topic).filter(|topic| is_wanted(topic)).collect();
        }
        let from = self.0.take().map_or(Bound::Unbounded, Bound::Excluded);
        let rest = image.topics.range::<_, Arc<str>>((from, Bound::Unbounded)).map(|(_, topic)| &**topic);
        let next: Vec<&Topic> = rest.filter(|topic| is_wanted(topic)).take(TOPICS_PER_REQUEST).collect();
        self.0 = next.last().filter(|_| next.len() == TOPICS_PER_REQUEST).map(|last| last.name.clone());
        next
    }
}

/// Runs jobs with limited concurrency. The results are in completion order.
pub(crate) async fn run_concurrently<F: Future>(jobs: Vec<F>) -> Vec<F::Output> {
    stream::iter(jobs).buffer_unordered(MAX_CONCURRENT_JOBS).collect().await
}

/// Returns the names of the topics that a cutover has to wait for.
fn unresolved<'a>(differences: &'a [Difference<'_>]) -> impl Iterator<Item = &'a str> {
    differences.iter().filter(|one| !matches!(one, Difference::CutOver(_))).map(Difference::name)
}

fn report(differences: &[Difference<'_>], troubles: Vec<MirrorIssue>) -> MirrorFindings {
    let names = first_few(unresolved(differences));
    let waits_for =
        (!names.is_empty()).then(|| format!("waiting for topics that differ from the source's: {names}"));
    MirrorFindings { waits_for: waits_for.into_iter().collect(), troubles, ..MirrorFindings::default() }
}

fn stopped_by(trouble: MirrorIssue) -> MirrorFindings {
    MirrorFindings {
        waits_for: vec!["waiting for spec.source to point at the correct cluster".to_owned()],
        troubles: vec![trouble],
        ..MirrorFindings::default()
    }
}

impl Follower {
    /// Creates the state for comparing the local topics with those of the mirror's source cluster.
    pub(crate) fn new(mirror: Arc<Mirror>, peers: Arc<Peers>) -> Follower {
        Follower {
            mirror,
            peers,
            begun: Instant::now(),
            differing: BTreeMap::new(),
            deletions: Deletions::default(),
            guard: DeletionGuard::default(),
            recreated: BTreeMap::new(),
            refused: HashMap::new(),
            comparison_errors: BTreeMap::new(),
            settings: Rotation::default(),
            unmirrored_configs: BTreeMap::new(),
            weaker_defaults: BTreeMap::new(),
            acls: AclSync::default(),
        }
    }

    /// Compares the local topics with the source's and reports the differences, without changing anything.
    /// Another broker is responsible for applying the changes.
    pub(crate) async fn check(&self, plan: &MirrorPlan) -> Result<MirrorFindings> {
        let listing = requests::list_topics(&self.mirror.source().await?).await?;
        let view = self.mirror.node.view();
        Ok(compare(plan, &view.image, &listing).map_or_else(stopped_by, |found| report(&found, Vec::new())))
    }

    /// Compares the topics and applies the changes.
    pub(crate) async fn follow(&mut self, plan: &MirrorPlan) -> Result<MirrorFindings> {
        if let Some(report) = outdated_plan(plan, &self.mirror.node.view().image) {
            return Ok(report);
        }
        let (node, source) = (self.mirror.node.clone(), self.mirror.source().await?);
        let listing = requests::list_topics(&source).await?;
        let image = node.view().image.clone();
        let differences = match compare(plan, &image, &listing) {
            Ok(differences) => differences,
            Err(trouble) => return Ok(stopped_by(trouble)),
        };
        let pass = ComparisonContext { node: &node, plan, source: &source, listing: &listing };
        let mut troubles = Vec::from_iter(skipped_after_cutover(&differences));
        let (mut unlisted, mut unclaimed) = (Vec::new(), Vec::new());
        for difference in &differences {
            match difference {
                Difference::Unlisted(here) => unlisted.push(*here),
                Difference::Unclaimed(here, there) => unclaimed.push((*here, *there)),
                Difference::Shrunk(here, there) => troubles.push(shrunk(here, there)),
                Difference::Taken(here) => troubles.push(taken(here)),
                Difference::Missing(..)
                | Difference::Grown(..)
                | Difference::Unsettled(_)
                | Difference::CutOver(_) => {}
            }
        }
        // Handle topics that were deleted at the source first. If the source seems to have lost all its data,
        // the mirror must stop before it changes any local topics, configs or ACLs.
        if self.delete(&pass, &unlisted, &mut troubles).await?.is_break() {
            return Ok(report(&differences, troubles));
        }
        for some in differences.chunks(TOPICS_PER_REQUEST) {
            troubles.extend(pass.add_missing(some).await?);
        }
        let candidates = self.claim(&pass, &unclaimed).await;
        troubles.extend(self.refused.values().map(|(_, trouble)| trouble.clone()));
        troubles.extend(self.follow_configs(&pass, &image).await?);
        troubles.extend(self.acls.follow(&node, plan, &source).await);
        let overdue = self.note_differences(&differences);
        if troubles.iter().all(|trouble| !trouble.stops_cut) {
            troubles.extend(overdue);
        }
        let mut report = report(&differences, troubles);
        report.topics.candidates = candidates;
        Ok(report)
    }

    /// Tracks how long each topic has differed from the source's. Returns an issue for the mirror's status if
    /// topics have differed for [`OVERDUE`], which can happen even if no request failed.
    fn note_differences(&mut self, differences: &[Difference<'_>]) -> Option<MirrorIssue> {
        let since = |name: &str| self.differing.get(name).copied().unwrap_or_else(Instant::now);
        self.differing = unresolved(differences).map(|name| (name.to_owned(), since(name))).collect();
        let overdue = self.differing.iter().filter(|(_, since)| since.elapsed() >= OVERDUE);
        let names = Some(first_few(overdue.map(|(name, _)| name))).filter(|names| !names.is_empty())?;
        let cause = self.comparison_errors.first_key_value().map_or_else(String::new, |(name, error)| {
            format!(" Cannot compare the logs of topic {name}: {error}.")
        });
        let message = format!(
            "these topics have differed from the source's for a minute: {names}.{cause} Check the conditions of \
             their KafkaTopics, and that every source broker is reachable"
        );
        Some(blocking_trouble(Reason::TopicNotFollowed.as_str(), message))
    }

    /// Checks whether the mirror can claim topics that already exist in this cluster, by
    /// comparing their logs with the source's. Returns the ids of the topics whose partitions the controller
    /// should now assign to the mirror.
    async fn claim(
        &mut self,
        pass: &ComparisonContext<'_>,
        unclaimed: &[(&Topic, &SourceTopic)],
    ) -> BTreeSet<Uuid> {
        let (mut refused, mut jobs) = (HashMap::new(), Vec::new());
        // Skip the topics that the controller has already started to hand over to the mirror. For those
        // topics, each partition's leader compares its own log with the source's.
        for (here, there) in unclaimed.iter().filter(|(here, _)| !pass.plan.claims.topics.contains(&here.id))
        {
            let known = self.refused.get(&here.id);
            refused.extend(known.map(|known| (here.id, known.clone())));
            if known.is_none_or(|(since, _)| since.elapsed() >= CLAIM_RETRY_DELAY) {
                let peers = &*self.peers;
                jobs.push(async move { (*here, pass.claim(peers, here, there).await) });
            }
        }
        let mut candidates = BTreeSet::new();
        self.comparison_errors.clear();
        for (here, outcome) in run_concurrently(jobs).await {
            match outcome {
                Ok(Ok(())) => {
                    refused.remove(&here.id);
                    candidates.extend((!here.follows(&pass.plan.name)).then_some(here.id));
                }
                Ok(Err(trouble)) => drop(refused.insert(here.id, (Instant::now(), trouble))),
                Err(error) => {
                    debug!(topic = &*here.name, %error, "cannot compare logs with the source; retrying");
                    self.comparison_errors.insert(here.name.clone(), error);
                }
            }
        }
        self.refused = refused;
        candidates
    }

    /// Soft-deletes the local topics that were deleted at the source. Returns `ControlFlow::Break` without
    /// deleting anything if the mirror has to stop instead.
    async fn delete(
        &mut self,
        pass: &ComparisonContext<'_>,
        unlisted: &[&Topic],
        troubles: &mut Vec<MirrorIssue>,
    ) -> Result<ControlFlow<()>> {
        let mut fates = Vec::new();
        for some in unlisted.chunks(TOPICS_PER_REQUEST) {
            let request = requests::metadata_of(some.iter().map(|topic| &*topic.name), false);
            let responses = pass.source.ask_all(&request, i16::MAX).await?;
            let responses: Vec<_> = responses.into_iter().map(|(_, response)| response.ok()).collect();
            fates.extend(some.iter().map(|topic| (*topic, source_topic_state(topic, &responses))));
        }
        let by_id: Vec<_> = fates.iter().map(|(topic, fate)| (topic.id, *fate)).collect();
        let due = self.deletions.decide(&by_id, pass.listing, self.begun.elapsed());
        let is_restorable = kept_for(pass.node.config().values.all()).is_positive();
        let due = match self.guard.review(pass.plan, &fates, due, is_restorable) {
            Review::Proceed(due) => due,
            Review::Stop(trouble) => {
                troubles.extend(trouble);
                return Ok(ControlFlow::Break(()));
            }
        };
        for (topic, fate) in fates {
            let name = &*topic.name;
            if fate == SourceTopicState::Hidden {
                let message = format!(
                    "the mirror's principal is no longer authorized to describe topic {name} at the source: grant it Describe, or \
                     add \"!{name}\" to spec.topics and delete the KafkaTopic. Until then, the topic is kept and cutover is blocked"
                );
                troubles.push(blocking_trouble(Reason::TopicHidden.as_str(), message));
            }
            if !due.contains(&topic.id) {
                continue;
            }
            warn!(
                mirror = pass.plan.name,
                topic = name,
                recreated = fate == SourceTopicState::MadeAnew,
                "soft-deleting a topic that was deleted at the source; `milena topics restore` undoes this"
            );
            if let Err(refusal) = pass.node.control.soft_delete_topic(topic.id).await {
                troubles.push(cannot_mirror_issue(name, &refusal));
            } else if fate == SourceTopicState::MadeAnew {
                self.recreated.insert(topic.name.clone(), Instant::now());
            }
        }
        self.recreated.retain(|_, since| since.elapsed() < RECREATED_REPORT_TIME);
        if !self.recreated.is_empty() {
            let names = first_few(self.recreated.keys());
            troubles.push(warning_trouble(
                Reason::TopicMadeAnew.as_str(),
                format!(
                    "these topics were re-created at the source: {names}. `milena topics deleted` lists the earlier copies"
                ),
            ));
        }
        Ok(ControlFlow::Continue(()))
    }

    async fn follow_configs(
        &mut self,
        pass: &ComparisonContext<'_>,
        image: &ClusterImage,
    ) -> Result<Vec<MirrorIssue>> {
        let is_followed = |topic: &Topic| {
            belongs_to(pass.plan, topic)
                && topic.follows(&pass.plan.name)
                && !pass.plan.diverged.0.contains_key(&topic.id)
                && selects_topic(pass.plan, &topic.name)
                && pass.listing.origin_of(topic).is_some()
        };
        let was_logged = !self.weaker_defaults.is_empty();
        let next = self.settings.next(pass.plan.phase, image, &is_followed);
        let mut jobs = Vec::new();
        for some in next.chunks(TOPICS_PER_REQUEST) {
            let names: Vec<&str> = some.iter().map(|topic| &*topic.name).collect();
            let mut described = requests::describe_configs(pass.source, &names, None).await?;
            for &topic in some {
                let theirs = match described.remove(&*topic.name) {
                    // A topic whose configs cannot be read is normally skipped until the next sync. This is
                    // the final sync before the cutover, so fail instead. Otherwise a changed config would
                    // never be copied.
                    Some(Err(error)) if error.is_retriable() && pass.plan.phase == Phase::Holding => {
                        return Err(error);
                    }
                    Some(theirs) => theirs,
                    None => continue,
                };
                let found = theirs.map(|theirs| config_changes(pass.node, topic, &theirs));
                if let Ok(found) = &found {
                    self.weaker_defaults.insert(topic.name.clone(), found.weaker_defaults.clone());
                    if !found.changes.is_empty() {
                        let altered = pass.node.control.alter_topic(&topic.name, found.changes.clone());
                        jobs.push(async move {
                            altered.await.err().map(|refusal| cannot_mirror_issue(&topic.name, &refusal))
                        });
                    }
                }
                self.unmirrored_configs.insert(topic.name.clone(), found.map(|found| found.unsupported));
            }
        }
        let mut troubles: Vec<MirrorIssue> = run_concurrently(jobs).await.into_iter().flatten().collect();
        self.unmirrored_configs.retain(|name, found| {
            let should_report =
                found.as_ref().map_or_else(|error| !error.is_retriable(), |lacking| !lacking.is_empty());
            should_report && image.topic(name).is_some_and(|topic| is_followed(topic))
        });
        troubles.extend(self.unmirrored_configs.iter().map(|(name, found)| match found {
            Ok(lacking) => {
                let message = format!(
                    "these source configs of topic {name} are not mirrored: {}. Set \
                     equivalents in its KafkaTopic if you need them",
                    first_few(lacking)
                );
                warning_trouble(Reason::SettingsLeftOut.as_str(), message)
            }
            Err(error) => {
                let message = format!(
                    "cannot read the configs of topic {name} at the source, so a newly mirrored topic has \
                     unlimited retention: {error}. Grant the mirror's principal DescribeConfigs on the \
                     topic"
                );
                warning_trouble(Reason::SettingsHidden.as_str(), message)
            }
        }));
        self.weaker_defaults.retain(|name, left_out| {
            !left_out.is_empty() && image.topic(name).is_some_and(|topic| is_followed(topic))
        });
        if let Some(issue) = weaker_defaults_issue(&self.weaker_defaults) {
            // The condition ends at the cutover, so leave a lasting record too.
            if !was_logged {
                info!(mirror = pass.plan.name, "{}", issue.message);
            }
            troubles.push(issue);
        }
        Ok(troubles)
    }
}

/// The inputs of one comparison of the local topics with the source's.
pub(crate) struct ComparisonContext<'a> {
    /// This broker.
    pub node: &'a Node,
    /// The mirror's configuration and phase, as published by the controller.
    pub plan: &'a MirrorPlan,
    /// The source client.
    pub source: &'a Cluster,
    /// The source's topics.
    pub listing: &'a Listing,
}

impl ComparisonContext<'_> {
    /// Creates the topics and partitions that exist only at the source.
    pub(crate) async fn add_missing(&self, differences: &[Difference<'_>]) -> Result<Vec<MirrorIssue>> {
        let missing = differences.iter().filter(|difference| matches!(difference, Difference::Missing(..)));
        let names: Vec<&str> = missing.map(Difference::name).collect();
        let described = requests::describe_configs(self.source, &names, None).await?;
        let (mut new, mut grown, mut outcomes) = (Vec::new(), Vec::new(), Vec::new());
        for difference in differences {
            let name = difference.name();
            match (difference, described.get(name)) {
                (Difference::Grown(_, there), _) => {
                    let done = self.node.control.grow_topic(name, there.partitions(), Moves::default());
                    grown.push(async move { (name, done.await.err()) });
                }
                // The topic may have been deleted since it was listed.
                (_, Some(Err(error))) if error.is_retriable() => {}
                (Difference::Missing(_, there), Some(theirs)) => {
                    match self.new_topic(name, there, theirs.as_ref().ok()) {
                        Ok(topic) => new.push((name, topic)),
                        Err(refusal) => outcomes.push((name, Some(refusal))),
                    }
                }
                _ => {}
            }
        }
        if !new.is_empty() {
            let (names, new): (Vec<&str>, Vec<NewTopic>) = new.into_iter().unzip();
            let made = self.node.control.create_topics(new).await;
            outcomes.extend(names.into_iter().zip(made).map(|(name, made)| (name, made.err())));
        }
        let grown = run_concurrently(grown).await;
        let troubles = outcomes.into_iter().chain(grown).filter_map(|(name, refusal)| {
            // This broker or another one has just created the topic.
            let refusal = refusal.filter(|refusal| refusal.code != ResponseError::TopicAlreadyExists)?;
            Some(cannot_mirror_issue(name, &refusal))
        });
        Ok(troubles.collect())
    }

    fn new_topic(
        &self,
        name: &str,
        there: &SourceTopic,
        theirs: Option<&SourceConfigs>,
    ) -> std::result::Result<NewTopic, Refusal> {
        let view = self.node.view();
        topics::check_copy(self.node, name, there.partitions())?;
        let replicas = topics::replicas_of_copy(self.node, there.replicas);
        let config = theirs.map_or_else(fallback_config, |theirs| {
            let usual = topics::default_replicas(&self.node.config(), &view, name);
            let changes = changes_for(self.node, &Config::new(), replicas.unwrap_or(usual), theirs).changes;
            changes.into_iter().filter_map(|(name, value)| Some((name, value?.into()))).collect()
        });
        Ok(NewTopic {
            name: name.to_owned(),
            partitions: there.partitions(),
            replicas: replicas.and_then(|replicas| i32::try_from(replicas).ok()),
            assignment: Moves::default(),
            config,
            earlier: None,
            mirrored: Some(Mirrored {
                id: free_id(&view.image, there),
                ..self.listing.mirrored(self.plan, there)
            }),
            restored_from: None,
        })
    }

    /// Checks that the mirror can claim an existing local topic: each local log must be a prefix of the
    /// source's log.
    ///
    /// This check runs again after the controller has assigned the topic's partitions to the mirror, when
    /// clients can no longer write to the local logs. If it passes then, this function completes the claim
    /// by recording which source topic the local topic mirrors.
    async fn claim(
        &self,
        peers: &Peers,
        here: &Topic,
        there: &SourceTopic,
    ) -> Result<std::result::Result<(), MirrorIssue>> {
        let (view, name) = (self.node.view(), &*here.name);
        if requests::mirrors_this_cluster(self.source, name, &view.image.cluster_id).await? {
            let message = format!(
                "the source syncs topic {name} with this cluster, so mirroring it would create a loop: set serving: Here and \
                 keepSourceInStep: false on the source's KafkaMirror, or delete that KafkaMirror after its cutover"
            );
            return Ok(Err(blocking_trouble(Reason::MirrorsInCircle.as_str(), message)));
        }
        let mut logs = Vec::new();
        for index in 0..here.partition_count().min(there.partitions()) {
            let own = view.hosted.partition(here.id, index).map(|own| &**own);
            let (ours, theirs) = (
                Log::in_this_cluster(peers, here, index, own)?,
                Log::at_source(self.source, name, there, index)?,
            );
            logs.push(ours.compare_with(theirs).await?);
        }
        let checked = check_topic(here, there, &logs);
        if checked.is_err() || !here.follows(&self.plan.name) {
            return Ok(checked);
        }
        info!(mirror = self.plan.name, topic = name, "claimed an existing topic; it now follows the source");
        let given =
            self.node.control.assign_to_mirror(here.id, self.listing.mirrored(self.plan, there)).await;
        Ok(given.map_err(|refusal| cannot_mirror_issue(name, &refusal)))
    }
}

/// Compares a local topic's configs with the source's.
pub(crate) fn config_changes(node: &Node, topic: &Topic, theirs: &SourceConfigs) -> ConfigDifference {
    let replicas = topic.partitions.iter().flatten().map(|state| state.target().len()).min();
    changes_for(node, &topic.config, replicas.unwrap_or(1), theirs)
}

fn changes_for(node: &Node, ours: &Config, replicas: usize, theirs: &SourceConfigs) -> ConfigDifference {
    let config = node.config();
    let min_in_sync = match MinInSync::resolve(&config, &Config::new()) {
        MinInSync::Set(count) => count,
        MinInSync::Default(count) => count.min(replicas.saturating_sub(1)).max(1),
    };
    theirs.changes_here(ours, Defaults { brokers: config.values.all(), min_in_sync, replicas })
}

fn weaker_defaults_issue(by_topic: &BTreeMap<Arc<str>, Vec<String>>) -> Option<MirrorIssue> {
    if by_topic.is_empty() {
        return None;
    }
    let configs: BTreeSet<&String> = by_topic.values().flatten().collect();
    let message = format!(
        "these broker defaults of the source are weaker than this cluster's, and are left out: {}. This affects \
         the topics {}. If a topic needs such a value, set it on the topic at the source",
        first_few(configs),
        first_few(by_topic.keys())
    );
    Some(warning_trouble(Reason::WeakerDefaultsLeftOut.as_str(), message))
}

fn cannot_mirror_issue(name: &str, refusal: &Refusal) -> MirrorIssue {
    blocking_trouble(Reason::TopicNotFollowed.as_str(), format!("cannot mirror topic {name}: {refusal}"))
}

fn shrunk(here: &Topic, there: &SourceTopic) -> MirrorIssue {
    let (name, ours, theirs) = (&here.name, here.partition_count(), there.partitions());
    let message = format!(
        "topic {name} has {ours} partitions here and {theirs} at the source: it was re-created at the source, or its \
         KafkaTopic was changed. Add partitions at the source, or delete the KafkaTopic to mirror the topic again"
    );
    blocking_trouble(Reason::PartitionsDiffer.as_str(), message)
}

fn taken(here: &Topic) -> MirrorIssue {
    let (name, other) = (&here.name, here.mirror.as_deref().unwrap_or_default());
    blocking_trouble(
        Reason::TopicExists.as_str(),
        format!("topic {name} belongs to KafkaMirror {other}: add \"!{name}\" to spec.topics"),
    )
}
