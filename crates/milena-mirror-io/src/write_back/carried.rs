//! Ends the transactions that were still open in the source cluster at cutover. Each gets the same outcome
//! (commit or abort) at the source as in this cluster.
//!
//! Ending such a transaction writes a marker at the source, and the marker takes an offset. The local log
//! reserves these offsets with one placeholder batch per transaction, right after the last mirrored record.
//! Later records therefore get the same offsets in both clusters.
//!
//! All state is read from the local log and the source's log, so a new partition leader can continue at any
//! point.

use std::{ops::Range, time::Duration};

use kafka_protocol::messages::{EndTxnRequest, ListTransactionsRequest};
use milena_admin::{Cluster, Error, Result};
use milena_coordinators::transactions::Placeholder;
use milena_mirror::{
    transactions::reserved::{Carried, is_final_rejection},
    write_back::{is_commit_marker, placeholder_in},
};
use milena_protocol::client::{LATEST, list_offsets_request, offset_at};
use milena_records::Batches;
use milena_replicas::Partition;
use tokio::time::{Instant, sleep};

use super::{
    transaction::{CLASSIC_VERSION, find_coordinator, is_busy},
    writer::{WriterError, foreign_records_message},
};
use crate::topics::{
    logs::{Log, PartitionLeader},
    requests::{check, only, text},
};

/// Interval between searches of the local log for the markers of transactions that were open at cutover.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between checks whether the source has ended a transaction on its own.
const SOURCE_INTERVAL: Duration = Duration::from_secs(1);
/// The highest version of ListOffsets to send to the source cluster.
const LIST_OFFSETS_VERSION: i16 = 6;
const READ_COMMITTED: i8 = 1;

/// The offsets at which the source will write the markers of transactions that were open at cutover. The
/// local log fills these consecutive offsets with placeholder batches, so that later records get the same
/// offsets in both clusters.
pub(crate) struct ReservedOffsets {
    offsets: Range<i64>,
    transactions: Vec<Carried>,
}

impl ReservedOffsets {
    /// Finds the local log's run of consecutive placeholder batches that contains offset `source_end` or ends
    /// just before it. `source_end` is the source's log end offset. Returns `None` if there are no such
    /// batches.
    pub(crate) async fn around(replica: &Partition, source_end: i64) -> Result<Option<ReservedOffsets>> {
        let (mut offsets, mut placeholders) = (source_end..source_end, Vec::new());
        while let Some(placeholder) = placeholder_at(replica, offsets.start - 1).await? {
            offsets.start -= 1;
            placeholders.push(placeholder);
        }
        while let Some(placeholder) = placeholder_at(replica, offsets.end).await? {
            offsets.end += 1;
            placeholders.push(placeholder);
        }
        let carried = |placeholder| Carried::new(placeholder, source_end == offsets.end);
        let transactions: Vec<Carried> = placeholders.into_iter().map(carried).collect();
        Ok((!transactions.is_empty()).then_some(ReservedOffsets { offsets, transactions }))
    }

    /// Ends each transaction at the source as soon as it has ended here, and returns when all have.
    pub(crate) async fn end_at_source(
        &mut self,
        replica: &Partition,
        source: &Cluster,
        place: PartitionLeader<'_>,
    ) -> Result<()> {
        let (mut scanned, mut source_read) = (self.offsets.end, None::<Instant>);
        loop {
            if source_read.is_none_or(|at| at.elapsed() >= SOURCE_INTERVAL) {
                source_read = Some(Instant::now());
                let log = Log::Source(source, place);
                let filled = self.offsets.start..self.offsets.end.min(log.end().await?);
                for (producer_id, _) in markers_in(log, filled).await? {
                    self.of_producer(producer_id).for_each(Carried::on_ended_at_source);
                }
            }
            let committed = replica.high_watermark().max(scanned);
            for (producer_id, is_commit) in markers_in(Log::Local(replica), scanned..committed).await? {
                self.of_producer(producer_id).for_each(|one| one.on_local_marker(is_commit));
            }
            scanned = committed;
            for one in &mut self.transactions {
                if let Some(is_commit) = one.due_outcome() {
                    end_transaction(source, &one.placeholder, is_commit).await?;
                    one.on_ended_at_source();
                }
            }
            if self.transactions.iter().all(Carried::is_finished) {
                return Ok(());
            }
            sleep(SCAN_INTERVAL).await;
        }
    }

    /// Checks that the source's log has only transaction markers at the offsets reserved for them, and that
    /// each marker has the same outcome (commit or abort) as in this cluster.
    pub(crate) async fn check_outcomes(&self, source: Log<'_>) -> std::result::Result<(), WriterError> {
        let (filled, mut batches) =
            (self.offsets.start..self.offsets.end.min(source.end().await?), Vec::new());
        source.read(filled.clone(), &mut |batch| batches.extend_from_slice(batch)).await?;
        for batch in Batches::new(&batches).flatten() {
            let Some(is_commit) = is_commit_marker(&batch) else {
                return Err(WriterError::OutOfSync(foreign_records_message(filled.end)));
            };
            let differs = |one: &&Carried| one.conflicts_with(batch.header.producer_id, is_commit);
            if let Some(Carried { placeholder, .. }) = self.transactions.iter().find(differs) {
                let (there, here) =
                    if is_commit { ("committed", "aborted") } else { ("aborted", "committed") };
                let name =
                    placeholder.id.clone().unwrap_or_else(|| format!("producer {}", placeholder.producer.id));
                return Err(WriterError::OutOfSync(format!(
                    "the source {there} the transaction of {name}, which was open at cutover and is {here} here. Delete the \
                     topic at the source to have it written again, or exclude it from spec.topics"
                )));
            }
        }
        Ok(())
    }

    fn of_producer(&mut self, producer_id: i64) -> impl Iterator<Item = &mut Carried> {
        self.transactions.iter_mut().filter(move |one| one.placeholder.producer.id == producer_id)
    }
}

async fn placeholder_at(replica: &Partition, offset: i64) -> Result<Option<Placeholder>> {
    let mut found = None;
    if (0..replica.reader().log_end_offset()).contains(&offset) {
        let mut note =
            |bytes: &[u8]| found = Batches::new(bytes).flatten().find_map(|batch| placeholder_in(&batch));
        Log::Local(replica).read(offset..offset + 1, &mut note).await?;
    }
    Ok(found)
}

/// Returns the producer id of each transaction marker at these offsets, and whether it is a commit marker, in
/// log order.
async fn markers_in(log: Log<'_>, offsets: Range<i64>) -> Result<Vec<(i64, bool)>> {
    let mut markers = Vec::new();
    let mut note = |bytes: &[u8]| {
        let batches = Batches::new(bytes).flatten();
        markers
            .extend(batches.filter_map(|batch| Some((batch.header.producer_id, is_commit_marker(&batch)?))));
    };
    log.read(offsets, &mut note).await?;
    Ok(markers)
}

/// Asks the source to commit or abort a transaction, and waits until the source has written its markers.
/// Also returns `Ok` after some rejections; see [`is_final_rejection`].
async fn end_transaction(source: &Cluster, placeholder: &Placeholder, is_commit: bool) -> Result<()> {
    let Some(id) = transactional_id(source, placeholder).await? else { return Ok(()) };
    let request = EndTxnRequest::default()
        .with_transactional_id(text(&id).into())
        .with_producer_id(placeholder.producer.id.into())
        .with_producer_epoch(placeholder.producer.epoch)
        .with_committed(is_commit);
    let end = async {
        let (coordinator, mut attempts) = (find_coordinator(source, &id).await?, 0);
        // Send EndTxn twice. The first response comes before the markers are written, but the response to the
        // repeated request comes after.
        for _ in 0..2 {
            let mut code = source.ask(coordinator, &request, CLASSIC_VERSION).await?.error_code;
            while is_busy(code, &mut attempts).await {
                code = source.ask(coordinator, &request, CLASSIC_VERSION).await?.error_code;
            }
            check(code, None, &format!("transactional id {id}"))?;
        }
        Ok::<(), Error>(())
    };
    let is_final = |error: &milena_admin::KafkaError| is_final_rejection(placeholder, error.code);
    end.await.or_else(|error| if error.kafka().is_some_and(is_final) { Ok(()) } else { Err(error) })
}

/// Returns the transactional id of a transaction that was open at cutover. If the placeholder batch lacks the
/// id, asks the source with ListTransactions. Returns `None` if the source does not list it. Kafka before 3.0
/// lacks that API.
async fn transactional_id(source: &Cluster, placeholder: &Placeholder) -> Result<Option<String>> {
    if placeholder.id.is_some() {
        return Ok(placeholder.id.clone());
    }
    let request =
        ListTransactionsRequest::default().with_producer_id_filters(vec![placeholder.producer.id.into()]);
    let responses =
        source.ask_all(&request, i16::MAX).await?.into_iter().filter_map(|(_, response)| response.ok());
    let mut listed = responses.flat_map(|response| response.transaction_states);
    Ok(listed
        .find(|one| one.producer_id.0 == placeholder.producer.id)
        .map(|one| one.transactional_id.to_string()))
}

/// Returns the first offset of the oldest transaction that is open in a partition of the source.
pub(crate) async fn first_open_offset(source: &Cluster, place: PartitionLeader<'_>) -> Result<Option<i64>> {
    // Read the end offset before the last stable offset. In the opposite order, a transaction marker that
    // arrives between the two requests would make it seem that a transaction is open.
    let end = Log::Source(source, place).end().await?;
    let request = list_offsets_request([(place.topic, offset_at(place.index, LATEST))])
        .with_isolation_level(READ_COMMITTED);
    let stable =
        only(only(source.ask(place.leader, &request, LIST_OFFSETS_VERSION).await?.topics)?.partitions)?;
    check(stable.error_code, None, place.topic)?;
    Ok((0..end).contains(&stable.offset).then_some(stable.offset))
}
