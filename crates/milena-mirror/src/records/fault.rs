//! Why a partition does not follow its source, in words that say what to do.

use std::collections::BTreeMap;

use milena_crds::mirror::Trouble;

/// A trouble names so many further partitions.
const NAMED: usize = 5;
/// What helps where the two logs cannot become the same again.
const CHOOSE: &str = "Nothing is fetched or passed on, and the records here are kept. To follow the source again, delete the \
                      KafkaTopic here, not through a Kafka client; to go on with what is here, cut without the source";

/// What is wrong with a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The source, or the partition's leader there, gives no answer.
    Unreachable(String),
    /// It does not let this client do that.
    Refused(String),
    /// It has no such partition.
    Missing,
    /// It answers, and gives no records from this offset on, though it has some.
    Withheld {
        /// The log's end.
        offset: i64,
    },
    /// It is another cluster than before.
    OtherCluster {
        /// Its id then.
        before: String,
        /// And now.
        now: String,
    },
    /// The topic there has another id than before.
    OtherTopic,
    /// It has another record than the log.
    Differs {
        /// At this offset, and perhaps before it.
        offset: i64,
    },
    /// It ends before the log does.
    Shorter {
        /// Its end.
        there: i64,
        /// The log's.
        here: i64,
    },
    /// It starts after the log ends, and no topic id shows that it is still the same topic.
    Disjoint {
        /// The source's log start offset.
        there: i64,
        /// The log end offset here.
        here: i64,
    },
    /// It has deleted records before they were fetched. The partition goes on.
    Missed {
        /// The first of them.
        from: i64,
        /// The source's start.
        to: i64,
    },
    /// It has compacted the end of a transaction away before that was fetched.
    Undecided {
        /// Where the transaction begins.
        offset: i64,
    },
    /// It sends what is no batch.
    Unreadable {
        /// Where.
        offset: i64,
        /// What is wrong.
        reason: String,
    },
    /// The log here cannot be used.
    Storage(String),
    /// A client writes to it while the cut is prepared.
    WrittenBeforeCut,
    /// It has ended a transaction during the cutover, without a request from this cluster.
    EndedDuringCutover,
    /// A client has written to it after the cut.
    WrittenAfterCut {
        /// From this offset on.
        offset: i64,
    },
}

impl Fault {
    /// Whether the log holds records that the source has lost.
    pub fn is_loss(&self) -> bool {
        matches!(self, Fault::Differs { .. } | Fault::Shorter { .. } | Fault::Disjoint { .. })
    }

    /// Whether it comes with any restart of a broker of the source, and is no news unless it lasts.
    pub fn may_pass(&self) -> bool {
        matches!(self, Fault::Unreachable(_) | Fault::Missing)
    }

    /// Reason and message of a condition.
    pub fn words(&self) -> (&'static str, String) {
        match self {
            Fault::Unreachable(reason) => {
                ("SourceUnreachable", format!("{reason}. Look at the source, and at spec.source"))
            }
            Fault::Refused(reason) => (
                "SourceRefuses",
                format!("{reason}. Look at the mirror's login, which needs Read and Describe on the topic there"),
            ),
            Fault::Missing => (
                "TopicMissing",
                "the source has no such partition. If it is gone for good, delete the KafkaTopic here".to_owned(),
            ),
            Fault::Withheld { offset } => (
                "SourceSlow",
                format!("the source has records from offset {offset} on and gives none. Look at its quotas and its log"),
            ),
            Fault::OtherCluster { before, now } => (
                "SourceMadeAnew",
                format!("the source is the cluster {now}, and was {before}: look at spec.source. {CHOOSE}"),
            ),
            Fault::OtherTopic => {
                ("TopicMadeAnew", format!("the topic was deleted at the source and made anew. {CHOOSE}"))
            }
            Fault::Differs { offset } => (
                "SourceLostRecords",
                format!(
                    "the source has another record at offset {offset}: it has lost records, or the topic was made anew. {CHOOSE}"
                ),
            ),
            Fault::Shorter { there, here } => (
                "SourceLostRecords",
                format!(
                    "the source ends at offset {there}, and had reached {here}: it has lost records, or the topic was made anew. {CHOOSE}"
                ),
            ),
            Fault::Disjoint { there, here } => (
                "SourceLostRecords",
                format!(
                    "the source starts at offset {there}, and the log here ends at {here}. The source has no topic ids, so the \
                     mirror cannot tell retention from a topic that was wiped and refilled. {CHOOSE}"
                ),
            ),
            Fault::Missed { from, to } => (
                "RecordsMissed",
                format!(
                    "the source deleted offsets {from} to {} before they were fetched; the log goes on at {to}, as it does there. \
                     Raise the retention there, or spec.bytesPerSecond",
                    to.saturating_sub(1)
                ),
            ),
            Fault::Undecided { offset } => (
                "TransactionUndecided",
                format!(
                    "the source compacted the end of the transaction at offset {offset} away before it was fetched, and \
                     read_committed consumers wait there. Delete the KafkaTopic here: it is then copied anew"
                ),
            ),
            Fault::Unreadable { offset, reason } => (
                "SourceCorrupt",
                format!("the records from offset {offset} on cannot be read: {reason}. Look at that log at the source"),
            ),
            Fault::Storage(reason) => ("CannotStore", format!("{reason}. Look at the disk of its leader here")),
            Fault::WrittenBeforeCut => (
                "SourceStillWritten",
                "a client that is not connected here writes to the source, and the cut would lose its records. Give it the \
                 address of this cluster, or stop it"
                    .to_owned(),
            ),
            Fault::EndedDuringCutover => (
                "TransactionsAtSource",
                "the source ended a transaction during the cutover, because it timed out or its producer is connected to the \
                 source"
                    .to_owned(),
            ),
            Fault::WrittenAfterCut { offset } => (
                "SourceStillWritten",
                format!(
                    "the source has records from offset {offset} on that are not here. Give their producer the address of this \
                     cluster, and write them again"
                ),
            ),
        }
    }
}

/// The faults of many partitions, as one trouble for each reason.
#[derive(Debug, Default)]
pub struct Faults(BTreeMap<&'static str, Gathered>);

#[derive(Debug)]
struct Gathered {
    message: String,
    stops_cut: bool,
    others: Vec<String>,
    count: usize,
}

impl Faults {
    /// Notes the fault of a partition.
    pub fn add(&mut self, topic: &str, index: i32, fault: &Fault) {
        let (reason, text) = fault.words();
        if let Some(gathered) = self.0.get_mut(reason) {
            gathered.count += 1;
            gathered.others.extend((gathered.count <= NAMED).then(|| format!("{topic}-{index}")));
            return;
        }
        let stops_cut = !matches!(fault, Fault::Missed { .. } | Fault::WrittenAfterCut { .. });
        let message = format!("{topic}-{index}: {text}");
        self.0.insert(reason, Gathered { message, stops_cut, others: Vec::new(), count: 0 });
    }

    /// What people are told.
    pub fn troubles(&self) -> Vec<Trouble> {
        let trouble = |(reason, gathered): (&&str, &Gathered)| {
            let Gathered { message, others, .. } = gathered;
            let message = match (others.join(", "), gathered.count - others.len()) {
                (named, _) if named.is_empty() => message.clone(),
                (named, 0) => format!("{message}. Likewise {named}"),
                (named, more) => format!("{message}. Likewise {named} and {more} more"),
            };
            Trouble { reason: (*reason).to_owned(), message, stops_cut: gathered.stops_cut }
        };
        self.0.iter().map(trouble).collect()
    }
}
