//! Whether a group stands still, and why: the judgement alone, from facts that [`super::GroupWatch`] gathers.

use bytes::Bytes;
use serde::Serialize;

use super::{Begun, Progress};
use crate::{Record, Transaction, units};

/// So many characters of a key or value are in a preview.
const PREVIEW_CHARS: usize = 200;

/// The beginning of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecordPreview {
    /// Its offset: behind the committed one where markers of transactions or compaction leave a gap.
    pub offset: i64,
    /// Its time, in milliseconds since 1970.
    pub timestamp: Option<i64>,
    /// Its key, decoded where it names a schema, and with `\xff` for bytes that are no text.
    pub key: Option<String>,
    /// Its value, likewise.
    pub value: Option<String>,
}

impl RecordPreview {
    pub(super) fn of(record: &Record) -> RecordPreview {
        let beginning = |bytes: &Bytes| {
            let chunks = bytes.utf8_chunks();
            let mut letters =
                chunks.flat_map(|it| it.valid().chars().chain(it.invalid().escape_ascii().map(char::from)));
            let mut text: String = letters.by_ref().take(PREVIEW_CHARS).collect();
            text.extend(letters.next().map(|_| '…'));
            text
        };
        let (key, value) = (record.key.as_ref().map(beginning), record.value.as_ref().map(beginning));
        RecordPreview { offset: record.offset, timestamp: record.timestamp, key, value }
    }
}

/// What waits for a group in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    /// The next record; none where it cannot be read, as without the right to.
    pub record: Option<RecordPreview>,
    /// The lag in time: the age of that record, in milliseconds.
    pub behind_ms: Option<i64>,
    /// Since when the group is known to stand at it, in milliseconds since 1970.
    pub since: Option<i64>,
    /// Whether that is for too long.
    pub stands_still: bool,
    /// Whether an open transaction holds the record back: to skip it would not help.
    pub in_transaction: bool,
    /// Why the group does not go on, as far as that can be known.
    pub reason: Option<String>,
}

/// What is known of a partition in which a group lags.
#[derive(Clone, Default)]
pub(super) struct LagFacts<'a> {
    pub record: Option<RecordPreview>,
    /// When the group first committed its offset, where the coordinator tells.
    pub reached: Option<i64>,
    /// When an earlier look first found it lagging at this offset.
    pub first_seen: Option<i64>,
    /// Whether an earlier look found it at another offset.
    pub has_moved: bool,
    pub has_reader: bool,
    pub is_rebalancing: bool,
    pub in_transaction: bool,
    /// The oldest open transaction in the partition, where the user may see it.
    pub transaction: Option<&'a Transaction>,
}

impl LagFacts<'_> {
    pub fn judge(self, now: i64, still_after_ms: i64) -> Waiting {
        let age = |time: i64| now.saturating_sub(time).max(0);
        let written = self.record.as_ref().and_then(|record| record.timestamp);
        // A group that had read all waits only since the record came. A time in the future says nothing of when that was.
        let came = self.transaction.and_then(|open| open.start).or(written).filter(|time| *time <= now);
        let since = self.reached.zip(came).map(|(reached, came)| reached.max(came)).or(self.first_seen);
        let is_unread = !self.has_reader && !self.is_rebalancing;
        // Consumers that pick their own partitions are no members, and yet their offsets move.
        let waits_since = if is_unread && !self.has_moved { came.or(since) } else { since };
        let stands_still = waits_since.is_some_and(|time| age(time) >= still_after_ms);
        let mut reasons = Vec::new();
        reasons.extend(self.in_transaction.then(|| match self.transaction {
            Some(open) => format!("an open transaction of {}", open.transactional_id),
            None => "an open transaction".to_owned(),
        }));
        if !self.has_reader {
            reasons.push(
                if is_unread { "nobody reads this partition" } else { "the group is rebalancing" }.to_owned(),
            );
        }
        if reasons.is_empty() && stands_still {
            reasons.extend(since.map(|since| format!("the same record for {}", units::duration(age(since)))));
        }
        Waiting {
            behind_ms: written.map(age),
            record: self.record,
            since,
            stands_still,
            in_transaction: self.in_transaction,
            reason: (!reasons.is_empty()).then(|| reasons.join("; ")),
        }
    }
}

/// How a group stands in several partitions together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Standing {
    /// Its lag in records, where it has begun.
    pub lag: Option<i64>,
    /// In how many partitions it has.
    #[serde(flatten)]
    pub begun: Begun,
    /// Its largest lag in time, in milliseconds.
    pub behind_ms: Option<i64>,
    /// Whether it stands still in any partition.
    pub stands_still: bool,
    /// The partition that is worst off, and why: `partition 3 of orders: nobody reads this partition`.
    pub reason: Option<String>,
}

impl Standing {
    /// Of these partitions.
    #[must_use]
    pub fn of(all: &[Progress]) -> Standing {
        let waiting = || all.iter().filter_map(|progress| progress.waiting.as_ref());
        let worst = Progress::worst_first(all).into_iter().next();
        Standing {
            lag: Progress::sum(all),
            begun: Begun::of(all),
            behind_ms: waiting().filter_map(|waiting| waiting.behind_ms).max(),
            stands_still: waiting().any(|waiting| waiting.stands_still),
            reason: worst.and_then(|(at, waiting)| {
                Some(format!("partition {} of {}: {}", at.partition, at.topic, waiting.reason.as_ref()?))
            }),
        }
    }
}

impl Progress {
    /// The partitions in which a record waits: first those that stand still, then by their lag in time.
    #[must_use]
    pub fn worst_first(all: &[Progress]) -> Vec<(&Progress, &Waiting)> {
        let mut waiting: Vec<_> = all.iter().filter_map(|at| Some((at, at.waiting.as_ref()?))).collect();
        waiting
            .sort_by_key(|(_, it)| std::cmp::Reverse((it.stands_still, it.reason.is_some(), it.behind_ms)));
        waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_stands_still_when_one_record_waits_for_long() {
        let minute = |number: i64| Some(number * 60_000);
        let facts = |written, reached| LagFacts {
            record: Some(RecordPreview { offset: 7, timestamp: minute(written), key: None, value: None }),
            reached: minute(reached),
            has_reader: true,
            ..LagFacts::default()
        };
        let (stuck, nobody) = (Some("the same record for 10m"), Some("nobody reads this partition"));
        let unread = LagFacts { has_reader: false, ..facts(0, 60) };
        for (case, facts, still, reason) in [
            ("stuck", facts(0, 50), true, stuck),
            ("works through old records", facts(0, 60), false, None),
            ("was idle until now", facts(60, 0), false, None),
            ("first look at Kafka", LagFacts { reached: None, ..facts(0, 0) }, false, None),
            (
                "later look at Kafka",
                LagFacts { reached: None, first_seen: minute(50), ..facts(0, 0) },
                true,
                stuck,
            ),
            ("record from the future", LagFacts { first_seen: minute(50), ..facts(99, 0) }, true, stuck),
            ("no members", unread.clone(), true, nobody),
            ("moves without members", LagFacts { has_moved: true, ..unread.clone() }, false, nobody),
            (
                "rebalances",
                LagFacts { is_rebalancing: true, ..unread },
                false,
                Some("the group is rebalancing"),
            ),
            (
                "held back",
                LagFacts { in_transaction: true, ..facts(0, 0) },
                true,
                Some("an open transaction"),
            ),
        ] {
            let waiting = facts.judge(3_600_000, 60_000);
            assert_eq!((waiting.stands_still, waiting.reason.as_deref()), (still, reason), "{case}");
        }
    }
}
