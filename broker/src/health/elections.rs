//! Reports what an unclean election would keep, and what past elections and faulty sync journals have lost (safety
//! rules 8 and 31).

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use milena_admin::ElectionNotice;
use milena_archive::tier::HistoryEnd;
use milena_archive_io::Archiver;
use milena_node::node::Node;
use milena_reasons::{Reason, condition_type::LOG_DIRECTORIES};
use milena_replicas::{HistorySource, Partition, RecoveryReport, clock};
use milena_storage::{JournalFault, LogDir};
use tokio::time::{Instant, timeout_at};

/// Maximum number of offline partitions, and of past elections, that one broker describes.
const MAX_PARTITIONS: usize = 1000;
/// Time for all reads from the bucket. The command line waits 5 seconds for the response.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of partitions that are looked up in the bucket concurrently.
const MAX_CONCURRENT: usize = 16;
/// Time for which an election or a faulty sync journal is reported, in milliseconds.
const REPORT_MS: i64 = 24 * 60 * 60 * 1000;

/// Returns one notice for each partition and finding.
pub(crate) async fn elections(archiver: &Archiver) -> Vec<ElectionNotice> {
    let node = &*archiver.node;
    let (view, deadline) = (node.view(), Instant::now() + BUCKET_TIMEOUT);
    let mut notices: Vec<_> =
        node.dirs.opened().iter().filter_map(|dir| describe_journal(node, dir)).collect();
    let mut lookups = Vec::new();
    for replica in
        view.hosted.replicas().filter(|replica| replica.state().leader.is_none()).take(MAX_PARTITIONS)
    {
        let end = describe_end(Some(HistoryEnd::of_log(&replica.reader())));
        notices.push(notice(node, replica, Reason::SurvivingRecords, &format!("this replica {end}")));
        let first_live =
            replica.state().replicas.iter().copied().find(|id| view.image.live_broker(*id).is_some());
        if first_live == Some(node.id) && (replica.is_tiered() || replica.is_backed_up()) {
            lookups.push(describe_bucket(node, Arc::clone(replica), deadline));
        }
    }
    notices.extend(
        view.hosted.replicas().flat_map(|replica| describe_outcomes(node, replica)).take(MAX_PARTITIONS),
    );
    for lost in milena_archive_io::lost_records(archiver) {
        let (first, last, time) =
            (lost.offsets.start, lost.offsets.end.saturating_sub(1), format_time(lost.restore_point_ms));
        let subject = match lost.is_group_offsets() {
            true => format!("{}: committed offsets of consumer groups", lost.topic),
            false => format!("{}-{}: offsets {first}-{last}", lost.topic, lost.partition),
        };
        let message = format!("{subject} were lost, but the restore point of {time} still has them");
        notices.push(ElectionNotice::new(node.id, &lost.topic, lost.partition, Reason::RecordsLost, message));
    }
    let in_bucket: Vec<_> = stream::iter(lookups).buffer_unordered(MAX_CONCURRENT).collect().await;
    notices.extend(in_bucket.into_iter().flatten());
    notices
}

fn notice(node: &Node, replica: &Partition, reason: Reason, finding: &str) -> ElectionNotice {
    let message = format!("{}: {finding}", replica.name());
    ElectionNotice::new(node.id, &replica.topic, replica.index, reason, message)
}

fn describe_journal(node: &Node, dir: &LogDir) -> Option<ElectionNotice> {
    let report = dir.journal_report().filter(|it| clock::now_ms().saturating_sub(it.time_ms) < REPORT_MS)?;
    let (reason, finding) = match report.fault {
        JournalFault::Damaged => (Reason::JournalDamaged, "was damaged"),
        JournalFault::Foreign => {
            (Reason::JournalForeign, "was foreign: it belonged to another data directory or log generation")
        }
    };
    let message = format!(
        "at {}, the sync journal in {} {finding}. If the machine had lost power, acknowledged records that no other \
         replica has may be lost. Check the disk, and the newest records of the partitions with PossibleLoss",
        format_time(report.time_ms / 1000 * 1000),
        dir.path().display()
    );
    let mut notice = ElectionNotice::new(node.id, "", -1, reason, message);
    LOG_DIRECTORIES.clone_into(&mut notice.condition.kind);
    Some(notice)
}

async fn describe_bucket(node: &Node, replica: Arc<Partition>, deadline: Instant) -> Option<ElectionNotice> {
    let found = match timeout_at(deadline, Box::pin(replica.archived()?.read_ends())).await {
        Ok(Ok(ends)) => format!(
            "in the bucket, the tiered log {}, and the newest restore point {}",
            describe_end(ends.segments),
            describe_end(ends.restore_point.map(|(_, end)| end))
        ),
        Ok(Err(error)) => format!("the bucket cannot be read: {error}"),
        Err(_) => format!("the bucket cannot be read within {BUCKET_TIMEOUT:?}"),
    };
    Some(notice(node, &replica, Reason::SurvivingRecords, &found))
}

fn describe_end(end: Option<HistoryEnd>) -> String {
    end.filter(|end| end.offset > 0)
        .map_or_else(|| "has no records".to_owned(), |end| format!("ends at {end}"))
}

fn describe_outcomes(node: &Node, replica: &Partition) -> Vec<ElectionNotice> {
    let reports = replica.recovery_reports().into_iter().rev();
    let recent = reports.filter(|report| clock::now_ms().saturating_sub(report.recovery.time_ms) < REPORT_MS);
    recent.map(|report| describe_outcome(node, replica, &report)).collect()
}

fn describe_outcome(node: &Node, replica: &Partition, report: &RecoveryReport) -> ElectionNotice {
    let recovery = report.recovery;
    let aborted = report.aborted.iter().min_by_key(|one| one.first_offset).map(|first| {
        format!(
            ". Transactions that were aborted here, but may have committed in other partitions: {} (the first is producer {}'s, at offset {})",
            report.aborted.len(),
            first.producer_id,
            first.first_offset
        )
    });
    let source = match recovery.source {
        HistorySource::Segments => "the tiered log",
        HistorySource::RestorePoint => "the newest restore point",
        _ => "this replica's log",
    };
    let finding = format!(
        "the election at {}{} kept {source} up to {}. Any records that leader epochs below {} wrote from offset {} on are lost{}",
        format_time(recovery.time_ms - recovery.time_ms % 1000),
        if recovery.skipped_bucket { " continued without the bucket, and" } else { "" },
        recovery.kept,
        recovery.leader_epoch,
        recovery.kept.offset,
        aborted.unwrap_or_default()
    );
    let reason = if recovery.is_unclean { Reason::UncleanElection } else { Reason::PossibleLoss };
    notice(node, replica, reason, &finding)
}

fn format_time(time_ms: i64) -> String {
    Timestamp::from_millisecond(time_ms).unwrap_or_default().to_string()
}
