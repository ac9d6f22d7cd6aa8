//! Lists the records that a forced cutover may leave behind on the source.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use milena_crds::mirror::MissingRecords;

use super::snapshot::MirrorSnapshot;
use super::status::furthest_behind;

/// Maximum total size of the `partition:offset` lists that say where each topic's missing records start, in
/// bytes. The lists are stored in a Secret and in the KafkaMirror's status.
const MAX_OFFSETS_TEXT: usize = 64 * 1024;

/// Lists the records that a forced cutover may leave behind, for the topics with the highest lag. They start
/// at the local log end offsets that the partition leaders reported in cutover attempt number `round`.
pub(super) fn list(snapshot: &MirrorSnapshot<'_>, round: i64, now: Timestamp) -> Vec<MissingRecords> {
    let reported = snapshot.reports().filter(|report| report.round == round).flat_map(|report| &report.ends);
    let ends: HashMap<_, _> = reported.map(|(id, partition, end)| ((*id, *partition), *end)).collect();
    let mut by_topic: BTreeMap<&str, BTreeMap<i32, Option<&i64>>> = BTreeMap::new();
    for one in &snapshot.partitions {
        let end = ends.get(&(one.key.topic_id, one.key.partition));
        by_topic.entry(one.topic).or_default().insert(one.key.partition, end);
    }
    let mut room = MAX_OFFSETS_TEXT;
    let mut all = Vec::new();
    for (topic, lag) in furthest_behind(snapshot) {
        let offset = |(partition, end): (&i32, &Option<&i64>)| match end {
            Some(end) => format!("{partition}:{end}"),
            None => format!("{partition}:unknown"),
        };
        let offsets = by_topic.get(topic).into_iter().flatten().map(offset).collect::<Vec<_>>().join(",");
        let from_offsets = if offsets.len() <= room { offsets } else { String::new() };
        room = room.saturating_sub(from_offsets.len());
        // Estimate the time from which on records may not have been mirrored: now minus the lag. Subtract
        // another 2 s, because the lag is rounded down and the broker's report is slightly out of date.
        let since = lag.and_then(|lag| {
            Timestamp::from_second(now.as_second().saturating_sub(lag.seconds).saturating_sub(2))
                .ok()
                .map(Time)
        });
        let records = lag.map_or(0, |lag| lag.records);
        all.push(MissingRecords { topic: topic.to_owned(), records, since, from_offsets });
    }
    all
}

/// Summarizes in one message the records that a forced cutover may leave behind.
pub(super) fn summary(all: &[MissingRecords]) -> String {
    let known = all.iter().fold(0_i64, |sum, topic| sum.saturating_add(topic.records));
    let since = all.iter().map(|topic| topic.since.as_ref().map(|time| time.0)).min().flatten();
    let later = since
        .map_or_else(|| "more".to_owned(), |since| format!("records that the source accepted after {since}"));
    format!(
        "cut over without the source cluster: {known} records are known to be missing, and {later} may be missing. See \
         status.mayBeMissing for the offsets"
    )
}
