//! The simulated broker. It leads all partitions, and calls the same decision functions as a real broker's
//! mirror tasks.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId, MetadataResponse,
        metadata_response::{MetadataResponsePartition, MetadataResponseTopic},
    },
    protocol::StrBytes,
};
use milena_control::{
    Mirrored,
    cluster::{ClusterImage, Topic},
};
use milena_crds::mirror::{
    ClaimOutcome, ComparedPartition, MirrorFindings, MirrorPlan, MirrorReport, Phase, ReadyPartition,
};
use uuid::Uuid;

use super::{Ledger, Log, PARTITIONS, Source, store::Store};
use crate::{
    topics::{
        Difference, Listing,
        claims::{Comparison, LogEnds, check_topic, may_claim, may_fetch, partition_matches},
        compare,
        deletions::{DeletionGuard, Deletions, Review, source_topic_state},
        free_id, outdated_plan, skipped_after_cutover,
    },
    write_back::LogMatch,
};

type Key = (Uuid, i32);

/// The in-memory state of one mirror's tasks.
#[derive(Default)]
struct Tasks {
    deletions: Deletions,
    guard: DeletionGuard,
    /// The result of the last comparison between the local topics and the source's topics, with the mirror's
    /// phase and cutover attempt number at that time.
    compared: Option<((Phase, i64), MirrorFindings)>,
    blocked: BTreeSet<Key>,
    claim_round: i64,
    outcomes: BTreeMap<ComparedPartition, ClaimOutcome>,
}

#[derive(Default)]
pub(crate) struct Broker {
    image: ClusterImage,
    logs: HashMap<Key, Log>,
    tasks: BTreeMap<String, Tasks>,
    /// Names of the topics that a mirror has started to work on. Either this broker has fetched the topic
    /// from the source, or it has reported it as an existing local topic that the mirror could claim.
    seen: BTreeSet<String>,
}

/// Returns the source's Metadata response for all topics, or for one.
fn metadata(source: &Source, name: Option<&str>) -> MetadataResponse {
    let describe = |name: &str| {
        let topic = MetadataResponseTopic::default().with_name(Some(StrBytes::from(name.to_owned()).into()));
        let partition = |index| MetadataResponsePartition::default().with_partition_index(index);
        match source.get(name) {
            Some((id, _)) => {
                topic.with_topic_id(*id).with_partitions((0..PARTITIONS).map(partition).collect())
            }
            None => topic.with_error_code(ResponseError::UnknownTopicOrPartition.code()),
        }
    };
    let names = name.map_or_else(|| source.keys().copied().collect(), |name| vec![name]);
    MetadataResponse::default()
        .with_cluster_id(Some("source".into()))
        .with_controller_id(BrokerId(0))
        .with_brokers(vec![Default::default()])
        .with_topics(names.into_iter().map(describe).collect())
}

fn source_log(source: &Source, topic: &Topic, index: i32) -> Log {
    source.get(&*topic.name).and_then(|(_, logs)| logs.get(&index)).cloned().unwrap_or_default()
}

fn compare_logs(ours: &Log, theirs: &Log) -> Comparison {
    let mut common = ours.start.max(theirs.start)..ours.records.len().min(theirs.records.len());
    let likeness = match common.next_back() {
        Some(last) if ours.records[last] == theirs.records[last] => LogMatch::Same,
        Some(_) => LogMatch::Different,
        None => LogMatch::Unknown,
    };
    let [our_start, our_end, their_start, their_end] =
        [ours.start, ours.records.len(), theirs.start, theirs.records.len()]
            .map(|it| i64::try_from(it).unwrap());
    Comparison { logs: LogEnds { our_end, their_end, likeness }, our_start, their_start }
}

impl Broker {
    pub(crate) fn restart(&mut self, store: &Store) {
        self.tasks.clear();
        self.see_topics(store);
        self.see_plans(store);
    }

    pub(crate) fn see_plans(&mut self, store: &Store) {
        self.image.mirrors = store.image().mirrors.clone();
        self.tasks.retain(|name, _| self.image.mirrors.contains_key(name));
        for (name, plan) in self.image.mirrors.iter() {
            let tasks = self.tasks.entry(name.clone()).or_default();
            tasks.blocked.retain(|(id, _)| plan.claims.topics.contains(id));
            let is_same_round =
                std::mem::replace(&mut tasks.claim_round, plan.claims.round) == plan.claims.round;
            tasks.outcomes.retain(|partition, _| is_same_round && plan.claims.topics.contains(&partition.0));
        }
    }

    /// Loads the latest topic metadata. If a topic was cut over to this cluster and the new metadata no
    /// longer names its source, the previously known source is kept, as in a real broker.
    pub(crate) fn see_topics(&mut self, store: &Store) {
        let mut image =
            ClusterImage { mirrors: self.image.mirrors.clone(), ..store.image().as_ref().clone() };
        for old in self.image.topics.values().filter(|old| old.is_cut_over()) {
            let is_local = |new: &Topic| new.partitions.iter().flatten().all(|state| state.mirror.is_none());
            if let Some(new) = image.topic_by_id(old.id).filter(|new| new.origin.is_none() && is_local(new)) {
                let topic = Topic { origin: old.origin.clone(), ..new.as_ref().clone() };
                image.put_topic(Arc::new(topic));
            }
        }
        self.image = image;
    }

    pub(crate) fn has_seen_mirror(&self, topic: &str) -> bool {
        self.seen.contains(topic)
    }

    pub(crate) fn cut_over_topics(&self) -> impl Iterator<Item = Uuid> {
        let is_local = |topic: &Topic| topic.partitions.iter().flatten().all(|state| state.mirror.is_none());
        self.image.topics.values().filter(move |it| it.is_cut_over() && is_local(it)).map(|topic| topic.id)
    }

    pub(crate) fn records_of(&self, is_wanted: impl Fn(Uuid) -> bool) -> BTreeSet<u64> {
        let logs = self.logs.iter().filter(|((id, _), _)| is_wanted(*id));
        logs.flat_map(|(_, log)| &log.records[log.start..]).copied().collect()
    }

    /// Returns the token with which a user confirms that topics missing at the source may be deleted here.
    /// Like a user, this copies the token from the message of the mirror's `SourceLostTopics` problem.
    pub(crate) fn deletion_token(&self, mirror: &str) -> Option<String> {
        let (_, report) = self.tasks.get(mirror)?.compared.as_ref()?;
        let trouble = report.troubles.iter().find(|trouble| trouble.reason == "SourceLostTopics")?;
        trouble.message.rsplit('"').nth(1).map(str::to_owned)
    }

    fn compare_partition(&self, source: &Source, topic: &Topic, index: i32) -> Comparison {
        let ours = self.logs.get(&(topic.id, index)).cloned().unwrap_or_default();
        compare_logs(&ours, &source_log(source, topic, index))
    }

    /// Returns whether this broker mirrors the partition from the source. It stops only if the local log is
    /// proven to differ from the source's log, not if the comparison is inconclusive. A real broker does the
    /// same (see `Cursor`).
    fn is_fetching(&self, source: &Source, topic: &Topic, index: i32) -> bool {
        let mirror = topic.partition(index).and_then(|state| state.mirror.as_deref());
        let origin_id = topic.origin.as_ref().and_then(|origin| origin.id);
        mirror.is_some_and(|name| self.tasks.contains_key(name) && may_fetch(name, topic))
            && source.get(&*topic.name).is_some_and(|(id, _)| origin_id.is_none_or(|origin| origin == *id))
            && self.compare_partition(source, topic, index).logs.may_be_prefix()
    }

    fn partitions(&self) -> Vec<(Arc<Topic>, i32)> {
        self.image.topics.values().flat_map(|it| (0..PARTITIONS).map(|index| (it.clone(), index))).collect()
    }

    pub(crate) fn fetch(&mut self, source: &Source, ledger: &mut Ledger) {
        for (topic, index) in self.partitions() {
            if self.is_fetching(source, &topic, index) {
                let log = source_log(source, &topic, index);
                ledger.mirrored.extend(&log.records[log.start..]);
                self.logs.insert((topic.id, index), log);
                self.seen.insert(topic.name.to_string());
            }
        }
    }

    pub(crate) fn produce(&mut self, name: &str, index: i32, source: &mut Source, ledger: &mut Ledger) {
        let Some(topic) = self.image.topic(name).cloned() else { return };
        let (key, record) = ((topic.id, index), ledger.new_record());
        if self.is_fetching(source, &topic, index) {
            source.get_mut(name).unwrap().1.entry(index).or_default().records.push(record);
            self.fetch(source, ledger);
        } else if topic.partition(index).is_some_and(|state| state.mirror.is_none())
            && !self.tasks.values().any(|tasks| tasks.blocked.contains(&key))
        {
            self.logs.entry(key).or_default().records.push(record);
            ledger.local.insert(record);
        }
    }

    pub(crate) fn compare_claims(&mut self, source: &Source) {
        let (image, listing) = (self.image.clone(), Listing::of(&metadata(source, None)));
        for (topic, index) in self.partitions() {
            let state = topic.partition(index).unwrap();
            for plan in image.mirrors.values().filter(|plan| plan.claims.topics.contains(&topic.id)) {
                let found = self.compare_partition(source, &topic, index);
                let matches =
                    listing.topic(&topic.name).is_some_and(|it| partition_matches(&topic, it, index, &found));
                let partition = ComparedPartition(topic.id, index, state.partition_epoch);
                let tasks = self.tasks.get_mut(&plan.name).unwrap();
                if state.mirror.as_deref() == Some(&plan.name) {
                    tasks.outcomes.insert(partition, ClaimOutcome::Follows);
                } else if may_claim(plan, &image, &topic) {
                    tasks.blocked.insert((topic.id, index));
                    let outcome = if matches { ClaimOutcome::Matches } else { ClaimOutcome::Differs };
                    tasks.outcomes.entry(partition).or_insert(outcome);
                } else {
                    tasks.outcomes.insert(partition, ClaimOutcome::Differs);
                }
            }
        }
    }

    pub(crate) fn compare_topics(&mut self, source: &Source, store: &mut Store, ledger: &mut Ledger) {
        for plan in self.image.mirrors.clone().values() {
            let report = match plan.phase {
                Phase::Here | Phase::Returning => MirrorFindings::default(),
                _ => outdated_plan(plan, &self.image)
                    .unwrap_or_else(|| self.follow(plan, source, store, ledger)),
            };
            ledger.events.extend(report.troubles.iter().map(|trouble| trouble.reason.clone()));
            self.tasks.get_mut(&plan.name).unwrap().compared = Some(((plan.phase, plan.round), report));
        }
    }

    fn follow(
        &mut self,
        plan: &MirrorPlan,
        source: &Source,
        store: &mut Store,
        ledger: &mut Ledger,
    ) -> MirrorFindings {
        let (image, listing) = (self.image.clone(), Listing::of(&metadata(source, None)));
        let differences = compare(plan, &image, &listing).unwrap();
        let unresolved = differences.iter().filter(|one| !matches!(one, Difference::CutOver(_)));
        let mut report = MirrorFindings {
            waits_for: unresolved.map(|one| one.name().to_owned()).collect(),
            troubles: Vec::from_iter(skipped_after_cutover(&differences)),
            ..MirrorFindings::default()
        };
        let mut fates = Vec::new();
        for difference in &differences {
            if let Difference::Unlisted(here) = difference {
                fates.push((*here, source_topic_state(here, &[Some(metadata(source, Some(&here.name)))])));
            }
        }
        let by_id: Vec<_> = fates.iter().map(|(topic, fate)| (topic.id, *fate)).collect();
        let tasks = self.tasks.get_mut(&plan.name).unwrap();
        let due = tasks.deletions.decide(&by_id, &listing, store.clock);
        match tasks.guard.review(plan, &fates, due, true) {
            Review::Proceed(due) => {
                assert!(due.len() < 2 || ledger.events.contains("Confirmed"));
                ledger.events.extend((!due.is_empty()).then(|| "SoftDeleted".to_owned()));
                ledger.events.extend((due.len() > 1).then(|| "DeletionsConfirmed".to_owned()));
                due.into_iter().for_each(|id| store.soft_delete(id));
            }
            Review::Stop(trouble) => {
                report.troubles.extend(trouble);
                return report;
            }
        }
        for difference in differences {
            match difference {
                Difference::Missing(name, there) => {
                    let mirrored =
                        Mirrored { id: free_id(&store.image(), there), ..listing.mirrored(plan, there) };
                    store.create_topic(name, Some(&mirrored));
                }
                Difference::Unclaimed(here, there) if !plan.claims.topics.contains(&here.id) => {
                    let found: Vec<_> =
                        (0..PARTITIONS).map(|index| self.compare_partition(source, here, index)).collect();
                    match check_topic(here, there, &found) {
                        Err(trouble) => report.troubles.push(trouble),
                        Ok(()) if here.follows(&plan.name) => {
                            store.assign_to_mirror(here.id, &listing.mirrored(plan, there));
                            ledger.events.insert("Claimed".to_owned());
                        }
                        Ok(()) => {
                            report.topics.candidates.insert(here.id);
                            self.seen.insert(here.name.to_string());
                        }
                    }
                }
                _ => {}
            }
        }
        report
    }

    pub(crate) fn reports(&self, source: &Source) -> Vec<MirrorReport> {
        let report = |(name, tasks): (&String, &Tasks)| {
            let plan = &self.image.mirrors[name];
            let is_current =
                tasks.compared.as_ref().is_some_and(|(step, _)| *step == (plan.phase, plan.round));
            let mut found = tasks.compared.clone().unwrap_or_default().1;
            found.topics.claim_round = tasks.claim_round;
            found.topics.outcomes = tasks.outcomes.clone().into_iter().collect();
            for (topic, index) in self.partitions() {
                let logs = self.compare_partition(source, &topic, index).logs;
                if is_current && self.is_fetching(source, &topic, index) && logs.our_end == logs.their_end {
                    found.ready.push(ReadyPartition(
                        topic.id,
                        index,
                        topic.partition(index).unwrap().leader_epoch,
                    ));
                }
            }
            let phase = is_current.then_some(plan.phase);
            MirrorReport { name: name.clone(), phase, round: plan.round, found, ..MirrorReport::default() }
        };
        self.tasks.iter().map(report).collect()
    }
}
