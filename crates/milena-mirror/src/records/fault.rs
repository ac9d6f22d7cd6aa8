//! Reasons why a partition cannot follow the source, and the condition messages for them.

use std::collections::BTreeMap;

use milena_crds::mirror::MirrorIssue;
use milena_reasons::Reason;

/// Maximum number of additional partitions that a message names.
const MAX_NAMED: usize = 5;
/// The remedy for logs that have diverged permanently.
const DIVERGED_ADVICE: &str = "Mirroring and proxied writes have stopped, and the local records are kept. To mirror the topic \
    again, delete its KafkaTopic (not through a Kafka client). To continue with the local records, run `milena mirror cutover \
    --without-source`";

/// A problem with a mirrored partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The source, or the partition's leader at the source, does not respond.
    Unreachable(String),
    /// The source rejects the mirror's requests.
    Refused(String),
    /// The partition does not exist at the source.
    Missing,
    /// The source's log has records that are not mirrored yet, but its fetch responses stay empty.
    Withheld {
        /// The local log end offset.
        offset: i64,
    },
    /// The source's cluster id has changed.
    OtherCluster {
        /// The source's previous cluster id.
        before: String,
        /// The source's current cluster id.
        now: String,
    },
    /// The topic's id at the source has changed.
    OtherTopic,
    /// The source has a different record than the local log.
    Differs {
        /// The offset at which the two logs differ. They may differ at earlier offsets too.
        offset: i64,
    },
    /// The source's log ends before the local log does.
    Shorter {
        /// The source's log end offset.
        there: i64,
        /// The local log end offset.
        here: i64,
    },
    /// The source's log starts after the local log ends, so the two have no records in common. Without a
    /// topic id, the mirror cannot rule out that the source topic was re-created.
    Disjoint {
        /// The source's log start offset.
        there: i64,
        /// The local log end offset.
        here: i64,
    },
    /// The source deleted records before they were fetched. Mirroring continues.
    Missed {
        /// The first offset that the source deleted before it was fetched.
        from: i64,
        /// The source's log start offset.
        to: i64,
    },
    /// Compaction at the source removed a transaction's commit or abort marker before the mirror fetched it,
    /// so the transaction's outcome is unknown.
    Undecided {
        /// The first offset of the transaction whose marker is missing.
        offset: i64,
    },
    /// The source returns corrupt batches.
    Unreadable {
        /// The first offset that cannot be read.
        offset: i64,
        /// The decoding error.
        reason: String,
    },
    /// The local log cannot be read or written.
    Storage(String),
    /// A client is still writing directly to the source, so a cutover would lose its records.
    WrittenBeforeCut,
    /// The source ended a transaction during the cutover, without a request from this cluster.
    EndedDuringCutover,
    /// A client wrote to the source after the cutover.
    WrittenAfterCut {
        /// Offset of the first record that a client wrote to the source cluster after the cutover.
        offset: i64,
    },
}

impl Fault {
    /// Returns whether this fault means that the local log has records that the source cluster has lost.
    pub fn is_loss(&self) -> bool {
        matches!(self, Fault::Differs { .. } | Fault::Shorter { .. } | Fault::Disjoint { .. })
    }

    /// Returns whether the fault is normal while a source broker restarts, and so is reported only if it
    /// persists.
    pub fn is_transient(&self) -> bool {
        matches!(self, Fault::Unreachable(_) | Fault::Missing)
    }

    /// Returns the reason and message with which the KafkaMirror's status reports this fault.
    pub fn reason_and_message(&self) -> (&'static str, String) {
        let (reason, message) = self.describe();
        (reason.as_str(), message)
    }

    fn describe(&self) -> (Reason, String) {
        match self {
            Fault::Unreachable(reason) => {
                (Reason::SourceUnreachable, format!("{reason}. Check the source cluster and spec.source"))
            }
            Fault::Refused(reason) => (
                Reason::SourceRefuses,
                format!("{reason}. Check the mirror's credentials. Its principal needs Read and Describe on the topic at the source"),
            ),
            Fault::Missing => (
                Reason::TopicMissing,
                "the partition does not exist at the source. If it was deleted permanently, delete the KafkaTopic".to_owned(),
            ),
            Fault::Withheld { offset } => (
                Reason::SourceSlow,
                format!("the source has records from offset {offset} onward but returns none. Check its quotas and broker logs"),
            ),
            Fault::OtherCluster { before, now } => (
                Reason::SourceMadeAnew,
                format!("the source's cluster id changed from {before} to {now}: check spec.source. {DIVERGED_ADVICE}"),
            ),
            Fault::OtherTopic => {
                (Reason::TopicMadeAnew, format!("the topic was deleted and re-created at the source. {DIVERGED_ADVICE}"))
            }
            Fault::Differs { offset } => (
                Reason::SourceLostRecords,
                format!(
                    "the source has a different record at offset {offset}: it lost records, or the topic was re-created. \
                     {DIVERGED_ADVICE}"
                ),
            ),
            Fault::Shorter { there, here } => (
                Reason::SourceLostRecords,
                format!(
                    "the source's log ends at offset {there}, but the local log ends at {here}: the source lost records, or the \
                     topic was re-created. {DIVERGED_ADVICE}"
                ),
            ),
            Fault::Disjoint { there, here } => (
                Reason::SourceLostRecords,
                format!(
                    "the source's log starts at offset {there}, but the local log ends at {here}. The source has no topic ids, so the \
                     mirror cannot tell retention from a topic that was wiped and refilled. {DIVERGED_ADVICE}"
                ),
            ),
            Fault::Missed { from, to } => (
                Reason::RecordsMissed,
                format!(
                    "the source deleted offsets {from} to {} before they were mirrored, so the local log continues at offset {to}. \
                     Increase the retention at the source, or spec.bytesPerSecond. This condition remains for up to an hour",
                    to.saturating_sub(1)
                ),
            ),
            Fault::Undecided { offset } => (
                Reason::TransactionUndecided,
                format!(
                    "the source compacted away the marker of the transaction at offset {offset} before it was mirrored, so \
                     read_committed consumers are blocked at that offset. Delete the KafkaTopic to mirror the topic again"
                ),
            ),
            Fault::Unreadable { offset, reason } => (
                Reason::SourceCorrupt,
                format!("cannot read the source's records from offset {offset} onward: {reason}. Check the partition's log at the source"),
            ),
            Fault::Storage(reason) => (Reason::CannotStore, format!("{reason}. Check the disk of the partition's leader in this cluster")),
            Fault::WrittenBeforeCut => (
                Reason::SourceStillWritten,
                "a client writes directly to the source, and a cutover would lose its records. Point the client at this \
                 cluster, or stop it"
                    .to_owned(),
            ),
            Fault::EndedDuringCutover => (
                Reason::TransactionsAtSource,
                "the source ended a transaction during the cutover, because it timed out or its producer is connected to the \
                 source"
                    .to_owned(),
            ),
            Fault::WrittenAfterCut { offset } => (
                Reason::SourceStillWritten,
                format!(
                    "the source has records from offset {offset} onward that were written after the cutover and are missing in \
                     this cluster. Point their producer at this cluster, and produce them again. This condition \
                     remains afterward"
                ),
            ),
        }
    }
}

/// The faults of many partitions, aggregated into one [`MirrorIssue`] per reason.
#[derive(Debug, Default)]
pub struct Faults(BTreeMap<&'static str, FaultGroup>);

#[derive(Debug)]
struct FaultGroup {
    message: String,
    stops_cut: bool,
    others: Vec<String>,
    count: usize,
}

impl Faults {
    /// Records a partition's fault.
    pub fn add(&mut self, topic: &str, index: i32, fault: &Fault) {
        let (reason, text) = fault.reason_and_message();
        if let Some(gathered) = self.0.get_mut(reason) {
            gathered.count += 1;
            gathered.others.extend((gathered.count <= MAX_NAMED).then(|| format!("{topic}-{index}")));
            return;
        }
        let stops_cut = !matches!(fault, Fault::Missed { .. } | Fault::WrittenAfterCut { .. });
        let message = format!("{topic}-{index}: {text}");
        self.0.insert(reason, FaultGroup { message, stops_cut, others: Vec::new(), count: 0 });
    }

    /// Returns one issue per reason, for the mirror's status.
    pub fn troubles(&self) -> Vec<MirrorIssue> {
        let trouble = |(reason, gathered): (&&str, &FaultGroup)| {
            let FaultGroup { message, others, .. } = gathered;
            let message = match (others.join(", "), gathered.count - others.len()) {
                (named, _) if named.is_empty() => message.clone(),
                (named, 0) => format!("{message}. Also affected: {named}"),
                (named, more) => format!("{message}. Also affected: {named} and {more} more"),
            };
            MirrorIssue { reason: (*reason).to_owned(), message, stops_cut: gathered.stops_cut }
        };
        self.0.iter().map(trouble).collect()
    }
}
