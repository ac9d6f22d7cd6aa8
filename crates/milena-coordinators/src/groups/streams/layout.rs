//! Resolves a topology against the existing topics: partition counts of internal topics, and task counts.
//!
//! Kafka Streams shows the messages to users, so they match Kafka's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::requests::{MAX_TASKS, Status, StatusCode};
use crate::groups::Error;
use crate::groups::consumer::{KnownTopics, Refusal, Topics};
use crate::groups::log::streams::{CopartitionGroup, InternalTopic, Subtopology, Task, Topology};

/// Maximum number of topics listed by name in a message.
const NAMED_TOPICS: usize = 3;

/// A topology resolved against a topic snapshot.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) topology: Arc<Topology>,
    /// The version of the snapshot of the cluster's topics from which this layout was computed.
    pub(super) topics_version: u64,
    /// A hash that changes when a topic of the topology is created, deleted or expanded.
    pub(super) hash: i64,
    /// The partition count of each existing topic of the topology.
    pub(super) partitions: BTreeMap<String, i32>,
    /// The task count of each subtopology, which is valid once all topics exist.
    task_counts: BTreeMap<Arc<str>, i32>,
    /// The reason why tasks cannot be assigned, if any.
    pub(super) problem: Option<Status>,
    /// Internal topics to create, with their partition counts.
    pub(super) missing: Vec<InternalTopic>,
}

enum LayoutError {
    /// Topics are missing or have the wrong partition count. The topology becomes usable once they are fixed.
    Topics(StatusCode, String),
    /// The topology itself is invalid.
    Topology(String),
}

/// Partition counts by topic.
type Counts = BTreeMap<String, i32>;

impl Layout {
    /// Resolves `topology` against the known topics.
    ///
    /// # Errors
    /// The topology is invalid, regardless of which topics exist.
    pub(super) fn new(topology: Arc<Topology>, known: &KnownTopics) -> Result<Self, Refusal> {
        let (partitions, hash) = look_up(&topology, &*known.topics);
        let status = |code, detail| Some(Status { code, detail });
        let (problem, missing) = match missing_internal_topics(&topology, &partitions) {
            Ok(missing) if missing.is_empty() => (None, missing),
            Ok(missing) => {
                let names = summarize(missing.iter().map(|topic| topic.name.as_str()).collect());
                (
                    status(
                        StatusCode::MissingInternalTopics,
                        format!("Internal topics are missing: {names}"),
                    ),
                    missing,
                )
            }
            Err(LayoutError::Topics(code, detail)) => (status(code, detail), Vec::new()),
            Err(LayoutError::Topology(message)) => {
                return Err(Refusal::new(Error::StreamsInvalidTopology, message));
            }
        };
        let mut task_counts = BTreeMap::new();
        for part in &topology.subtopologies {
            let count = part.inputs().filter_map(|topic| partitions.get(topic).copied()).max();
            task_counts.insert(part.id.clone(), count.unwrap_or(0));
        }
        Ok(Self { topology, topics_version: known.version, hash, partitions, task_counts, problem, missing })
    }

    pub(super) fn is_ready(&self) -> bool {
        self.problem.is_none()
    }

    /// Returns whether an internal topic in `missing` has been created since, but does not have all of its
    /// partitions yet.
    pub(super) fn is_partly_created(&self, topics: &dyn Topics) -> bool {
        let is_short = |wanted: &InternalTopic| {
            topics.topic(&wanted.name).is_some_and(|found| found.partitions < wanted.partitions)
        };
        self.missing.iter().any(is_short)
    }

    /// Returns all tasks in sorted order, each with a flag that marks it as stateful.
    pub(super) fn tasks(&self) -> Vec<(Task, bool)> {
        let mut tasks = Vec::new();
        for part in &self.topology.subtopologies {
            for partition in 0..self.task_counts.get(&part.id).copied().unwrap_or(0) {
                tasks.push((Task { subtopology: part.id.clone(), partition }, !part.changelogs.is_empty()));
            }
        }
        tasks
    }

    /// Checks that the task exists in the topology.
    pub(super) fn check_task(&self, task: &Task) -> Result<(), Refusal> {
        let Task { subtopology: id, partition } = task;
        let message = match self.task_counts.get(id).copied() {
            Some(count) if (0..count).contains(partition) => return Ok(()),
            Some(count) => format!(
                "Task {partition} for subtopology {id} is invalid. Number of tasks for this subtopology: {count}"
            ),
            None => format!("Subtopology {id} does not exist in the topology."),
        };
        Err(Refusal::new(Error::InvalidRequest, message))
    }
}

/// Returns the partition counts of the existing topics, and their hash.
fn look_up(topology: &Topology, topics: &dyn Topics) -> (Counts, i64) {
    let mut partitions = Counts::new();
    // FNV-1a. The hash is persisted, so it must be the same in every release.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for name in topology.topics() {
        let Some(topic) = topics.topic(name) else { continue };
        partitions.insert(name.to_owned(), topic.partitions);
        for byte in topic.id.into_bytes().into_iter().chain(topic.partitions.to_be_bytes()) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    (partitions, hash.cast_signed())
}

fn missing_internal_topics(
    topology: &Topology,
    existing: &Counts,
) -> Result<Vec<InternalTopic>, LayoutError> {
    let parts = &topology.subtopologies;
    let sources = parts.iter().flat_map(|part| &part.source_topics);
    let absent: Vec<&str> =
        sources.filter(|name| !existing.contains_key(*name)).map(String::as_str).collect();
    if !absent.is_empty() {
        let detail = format!("Source topics {} are missing.", summarize(absent));
        return Err(LayoutError::Topics(StatusCode::MissingSourceTopics, detail));
    }
    let mut decided = repartition_counts(parts, existing)?;
    for part in parts {
        for group in &part.copartition_groups {
            copartition(part, group, existing, &mut decided)?;
        }
    }
    let (mut missing, mut all_tasks) = (Vec::<InternalTopic>::new(), 0_usize);
    for part in parts {
        let counts = part.inputs().filter_map(|name| existing.get(name).or(decided.get(name)).copied());
        let Some(tasks) = counts.max() else {
            return Err(LayoutError::Topology(format!("No source topics found for subtopology {}", part.id)));
        };
        all_tasks = all_tasks.saturating_add(usize::try_from(tasks).unwrap_or(0));
        let repartitioned = part.repartition_sources.iter().map(|topic| (topic, decided.get(&topic.name)));
        for (topic, count) in repartitioned.chain(part.changelogs.iter().map(|topic| (topic, None))) {
            let partitions = count.copied().unwrap_or(tasks);
            match existing.get(&topic.name) {
                None => missing.push(InternalTopic { partitions, ..topic.clone() }),
                Some(found) if *found == partitions => {}
                Some(found) => {
                    return Err(badly_partitioned(format!(
                        "Existing topic {} has different number of partitions: expected {partitions}, found {found}",
                        topic.name
                    )));
                }
            }
        }
    }
    if all_tasks > MAX_TASKS {
        let message = format!("The topology has {all_tasks} tasks, but the limit is {MAX_TASKS}.");
        return Err(LayoutError::Topology(message));
    }
    Ok(missing)
}

/// Returns the partition count of each repartition topic: the configured count, or else the maximum of its
/// upstream topics.
fn repartition_counts(parts: &[Subtopology], existing: &Counts) -> Result<Counts, LayoutError> {
    let failed = |why: &str| {
        Err(LayoutError::Topology(format!(
            "Failed to compute number of partitions for all repartition topics{why}"
        )))
    };
    let read = || parts.iter().flat_map(|part| &part.repartition_sources);
    let mut counts = Counts::new();
    for topic in read().filter(|topic| topic.partitions != 0) {
        if topic.partitions < 0 {
            let message = format!("Repartition topic {} must have at least 1 partition.", topic.name);
            return Err(LayoutError::Topology(message));
        }
        counts.insert(topic.name.clone(), topic.partitions);
    }
    propagate_counts(parts, existing, &mut counts);
    if parts.iter().flat_map(|part| &part.repartition_sinks).any(|name| !counts.contains_key(name)) {
        return failed(". There may be loops in the topology that cannot be resolved.");
    }
    if read().any(|topic| !counts.contains_key(&topic.name)) {
        return failed(", because a repartition source topic is never used as a sink topic.");
    }
    Ok(counts)
}

/// Gives each repartition topic without a partition count the largest known count among its writer's inputs.
///
/// The result can depend on the order of the subtopologies. Kafka Streams passes over them repeatedly in the
/// order of their numeric ids. This function keeps that order, but returns to a subtopology only when one of
/// its inputs has received a count, so it visits each subtopology at most twice.
fn propagate_counts(parts: &[Subtopology], existing: &Counts, counts: &mut Counts) {
    let mut parts: Vec<&Subtopology> = parts.iter().collect();
    parts.sort_unstable_by(|one, other| (one.id.len(), &one.id).cmp(&(other.id.len(), &other.id)));
    // The remaining visits, as pairs of a pass number and an index into `parts`.
    let mut visits: BTreeSet<(usize, usize)> = (0..parts.len()).map(|index| (0, index)).collect();
    let mut waiting_readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    let mut rescheduled = BTreeSet::new();
    while let Some((pass, index)) = visits.pop_first() {
        #[cfg(test)]
        tests::VISITS.set(tests::VISITS.get() + 1);
        let Some(part) = parts.get(index) else { continue };
        let fed = part.repartition_sources.iter().filter_map(|topic| counts.get(&topic.name));
        let sources = part.source_topics.iter().filter_map(|name| existing.get(name));
        let Some(widest) = fed.chain(sources).max().copied() else {
            for topic in &part.repartition_sources {
                waiting_readers.entry(topic.name.as_str()).or_default().push(index);
            }
            continue;
        };
        for name in &part.repartition_sinks {
            counts.entry(name.clone()).or_insert(widest);
            for reader in waiting_readers.remove(name.as_str()).unwrap_or_default() {
                if rescheduled.insert(reader) {
                    visits.insert((pass + usize::from(reader < index), reader));
                }
            }
        }
    }
}

/// Gives the repartition topics of a join the same partition count as its other topics.
fn copartition(
    part: &Subtopology,
    group: &CopartitionGroup,
    existing: &Counts,
    decided: &mut Counts,
) -> Result<(), LayoutError> {
    let unknown = || {
        LayoutError::Topology(format!(
            "A copartition group of subtopology {} has an invalid topic index.",
            part.id
        ))
    };
    let place = |place: &i16| usize::try_from(*place).unwrap_or(usize::MAX);
    let count = |name: &str| existing.get(name).or(decided.get(name)).copied().unwrap_or(0);
    let (mut sources, mut repartitioned, mut fixed) = (Counts::new(), Counts::new(), Counts::new());
    for name in group.source_topics.iter().map(|at| part.source_topics.get(place(at))) {
        let name = name.ok_or_else(unknown)?;
        sources.insert(name.clone(), count(name));
    }
    for topic in group.repartition_sources.iter().map(|at| part.repartition_sources.get(place(at))) {
        let topic = topic.ok_or_else(unknown)?;
        repartitioned.insert(topic.name.clone(), count(&topic.name));
        fixed.extend((topic.partitions != 0).then(|| (topic.name.clone(), count(&topic.name))));
    }
    // All joined topics need the same partition count. Take it from the source topics. If there are none,
    // take it from a repartition topic with a configured count. Failing that, use the largest count among the
    // repartition topics.
    let (binding, label) = if sources.is_empty() { (&fixed, &repartitioned) } else { (&sources, &sources) };
    let Some(wanted) = binding.values().next().or(repartitioned.values().max()).copied() else {
        return Ok(());
    };
    if binding.values().any(|count| *count != wanted) {
        let label: Vec<String> = label.iter().map(|(name, count)| format!("{name}={count}")).collect();
        return Err(badly_partitioned(format!(
            "Following topics do not have the same number of partitions: [{{{}}}]",
            label.join(", ")
        )));
    }
    if let Some((name, count)) = fixed.iter().find(|(_, count)| **count != wanted) {
        return Err(badly_partitioned(format!(
            "Number of partitions [{count}] of repartition topic [{name}] doesn't match number of partitions \
             [{wanted}] of the source topic."
        )));
    }
    decided.extend(
        repartitioned.into_keys().filter(|name| !fixed.contains_key(name)).map(|name| (name, wanted)),
    );
    Ok(())
}

fn badly_partitioned(detail: String) -> LayoutError {
    LayoutError::Topics(StatusCode::IncorrectlyPartitionedTopics, detail)
}

fn summarize(mut names: Vec<&str>) -> String {
    names.sort_unstable();
    names.dedup();
    let more = names.len().saturating_sub(NAMED_TOPICS);
    names.truncate(NAMED_TOPICS);
    let named = names.join(", ");
    if more == 0 { named } else { format!("{named} and {more} additional topics") }
}

#[cfg(test)]
mod tests;
