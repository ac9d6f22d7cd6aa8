//! Fetches good copies of damaged records from other replicas and from the bucket, and serves such requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use milena_archive::tier::{Located, ReadRequest, TierError};
use milena_control::cluster::LOG_REPAIR;
use milena_internal::repair::{Request, Response};
use milena_node::node::Node;
use milena_records::Batches;
use milena_replicas::{Damage, Partition, RepairState};
use milena_replication::Lineage;
use milena_storage::{Chunk, RepairSource, StorageError};
use tokio::runtime::Handle;

use super::Scrubber;

/// Time to wait for one chunk.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks for a download from the bucket.
const DOWNLOAD_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Bytes read from the bucket at a time.
const BUCKET_READ_BYTES: usize = 1 << 20;

/// Returns the parts of the response to another broker's request. Blocks on the disk.
pub fn serve(node: &Node, request: &Request) -> [Bytes; 2] {
    let read = || {
        let replica = node.view().hosted.partition(request.topic_id, request.partition)?.clone();
        let (reader, start) = (replica.reader(), request.offsets.start);
        let rewrites = reader.rewrites();
        let Chunk { batches, end, .. } = reader.read_chunk(request.offsets.clone()).ok()?;
        let Some(batches) = batches else {
            // Only the leader can tell whether the bucket has the records.
            let is_pending = |it: &Damage| it.offsets.contains(&start) && it.state != RepairState::Lost;
            let may_recover = uses_bucket(&replica) && replica.damage().iter().any(is_pending);
            return (!may_recover).then(|| (Response::Missing(end), Bytes::new()));
        };
        let Lineage { written_in, committed_in, .. } = replica.lineage(end.saturating_sub(1));
        (reader.rewrites() == rewrites)
            .then_some((Response::Records { end, written_in, committed_in }, batches))
    };
    let (header, batches) = read().unwrap_or((Response::Retry, Bytes::new()));
    [header.encode().into(), batches]
}

fn uses_bucket(replica: &Partition) -> bool {
    replica.is_leader() && (replica.is_tiered() || replica.remote().is_present())
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Broker(i32),
    Bucket,
}

/// The other copies of a partition, during one repair.
pub(super) struct Copies<'a> {
    scrubber: &'a Scrubber,
    replica: &'a Partition,
    /// The sources in order of preference.
    sources: Vec<Source>,
    /// The sources that have returned records.
    used: BTreeSet<Source>,
    /// The sources that have failed, with the reason. They may still have good copies.
    failed: BTreeMap<Source, String>,
    /// Whether lost records were replaced with an empty batch.
    pub(super) has_skipped: bool,
}

impl<'a> Copies<'a> {
    pub(super) fn new(scrubber: &'a Scrubber, replica: &'a Partition) -> Copies<'a> {
        let state = replica.state();
        let mut brokers: Vec<i32> =
            state.replicas.iter().copied().filter(|id| *id != replica.member().broker).collect();
        brokers.sort_by_key(|id| state.in_isr(*id).is_none());
        let sources =
            brokers.into_iter().map(Source::Broker).chain(uses_bucket(replica).then_some(Source::Bucket));
        Copies {
            scrubber,
            replica,
            sources: sources.collect(),
            used: BTreeSet::new(),
            failed: BTreeMap::new(),
            has_skipped: false,
        }
    }

    /// Finds out whether any of the damaged records can be repaired, and which replica can serve them meanwhile.
    pub(super) fn assess(&mut self, damage: &mut Damage) -> Result<(), StorageError> {
        let (mut offsets, mut is_missing, mut found) = (damage.offsets.clone(), false, None);
        while !offsets.is_empty() && found.is_none() {
            let (chunk, source) = self.search(offsets.clone())?;
            is_missing |= source.is_none();
            found = source.filter(|_| chunk.batches.as_ref().is_some_and(|batches| !batches.is_empty()));
            offsets.start = chunk.end;
        }
        damage.state = match self.failed.values().next() {
            _ if found.is_some() || !is_missing => RepairState::Repairing,
            Some(reason) => RepairState::Blocked(reason.clone()),
            None => RepairState::Lost,
        };
        // A broker of an earlier release cannot be asked for a copy, but it can serve consumers.
        let can_serve = |id: &i32| match found {
            Some(source) => source == Source::Broker(*id) && !is_missing,
            None => self.supports_repair(*id) == Some(false),
        };
        damage.served_by = self.replica.state().isr.iter().map(|member| member.broker).find(can_serve);
        Ok(())
    }

    /// Returns the first part of `offsets`, and the source that has it.
    fn search(&mut self, offsets: Range<i64>) -> Result<(Chunk, Option<Source>), StorageError> {
        let mut end = offsets.end;
        for source in self.sources.clone() {
            if self.failed.contains_key(&source) {
                continue;
            }
            let result = match source {
                Source::Broker(id) => {
                    self.read_replica(id, offsets.start..end).map_err(|why| format!("broker {id} {why}"))
                }
                Source::Bucket => self
                    .read_bucket(offsets.start..end)
                    .map_err(|why| format!("cannot read the bucket: {why}")),
            };
            match result {
                Ok(chunk) if chunk.batches.is_some() => {
                    self.used.insert(source);
                    return Ok((chunk, Some(source)));
                }
                Ok(chunk) => end = chunk.end,
                // Start over instead of mixing copies whose compaction differs.
                Err(reason) if self.used.contains(&source) => {
                    return Err(StorageError::BadFile {
                        path: self.replica.reader().dir().to_owned(),
                        reason,
                    });
                }
                Err(reason) => drop(self.failed.insert(source, reason)),
            }
        }
        Ok((Chunk::new(None, end), None))
    }

    /// Returns `None` if the broker is down.
    fn supports_repair(&self, id: i32) -> Option<bool> {
        self.scrubber
            .peers
            .node
            .view()
            .image
            .live_broker(id)
            .map(|broker| broker.features.level(LOG_REPAIR) > 0)
    }

    fn read_replica(&self, id: i32, offsets: Range<i64>) -> Result<Chunk, &'static str> {
        if !self.supports_repair(id).ok_or("is down")? {
            return Err("must be upgraded before it can provide a copy");
        }
        let request =
            Bytes::from(Request::new(self.replica.topic_id, self.replica.index, offsets.clone()).encode());
        let mut stop = self.scrubber.stop.clone();
        let exchange = async {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => None,
                response = self.scrubber.peers.ask_frame(id, request.slice(size_of::<u32>()..), TIMEOUT) => response.ok(),
            }
        };
        let frame = Handle::current().block_on(exchange).ok_or("does not respond")?;
        let is_within = |end: i64| offsets.start < end && end <= offsets.end;
        match Response::split(&frame) {
            Ok((Response::Missing(end), _)) if is_within(end) => Ok(Chunk::new(None, end)),
            Ok((Response::Records { end, written_in, committed_in }, batches)) if is_within(end) => {
                match self.replica.lineage(end - 1).matches(Lineage::new(written_in, committed_in)) {
                    true => Ok(Chunk::new(Some(frame.slice_ref(batches)), end)),
                    false => Err("has different records at these offsets"),
                }
            }
            _ => Err("cannot provide a copy yet"),
        }
    }

    fn read_bucket(&self, offsets: Range<i64>) -> Result<Chunk, String> {
        let (archived, manifest) =
            self.replica.archived().zip(self.replica.manifest()).ok_or("the manifest is not loaded")?;
        let start = manifest.segments.first().map_or(i64::MAX, |first| first.start.max(manifest.start));
        let mut end = offsets.end.min(manifest.end());
        if offsets.start < start || offsets.start >= end {
            return Ok(Chunk::new(
                None,
                if offsets.start < start { start.min(offsets.end) } else { offsets.end },
            ));
        }
        // A failed upload may be caused by the damage itself. Any other failure may mean that the bucket has
        // another log's records (safety rules 20 and 22).
        if let Some(error) = archived.trouble().filter(|error| !matches!(error, TierError::Local(_))) {
            return Err(error.to_string());
        }
        if manifest.epoch_at(end - 1) != self.replica.reader().epoch_at(end - 1) {
            return Err("it has different records at these offsets".to_owned());
        }
        let request = ReadRequest {
            offset: offsets.start,
            up_to: i64::MAX,
            max_bytes: BUCKET_READ_BYTES,
            whole_batch: true,
        };
        let deadline = Instant::now() + TIMEOUT;
        let bytes = loop {
            match archived.locate(&manifest, request) {
                Ok(Located::Records(slice, _)) => {
                    end = end.min(slice.next_offset);
                    break slice.read().ok().flatten().ok_or("the local cache is unreadable")?;
                }
                Ok(Located::Beyond) => break Bytes::new(),
                Ok(Located::Later) if Instant::now() < deadline && !self.scrubber.is_stopping() => {
                    std::thread::sleep(DOWNLOAD_CHECK_INTERVAL);
                }
                Ok(Located::Later) => return Err("the download has timed out".to_owned()),
                Err(TierError::Damaged { .. } | TierError::Missing(_)) => {
                    let object = manifest.segments_from(offsets.start).first();
                    return Ok(Chunk::new(None, object.map_or(end, |object| object.end.min(end))));
                }
                Err(error) => return Err(error.to_string()),
            }
        };
        let mut len = 0;
        for batch in Batches::new(&bytes) {
            let batch = batch.map_err(|error| error.to_string())?;
            len += if batch.header.last_offset() < end { batch.bytes.len() } else { 0 };
        }
        Ok(Chunk::new(Some(bytes.slice(..len)), end))
    }
}

impl RepairSource for Copies<'_> {
    fn fetch(&mut self, offsets: Range<i64>) -> Result<Chunk, StorageError> {
        let (chunk, source) = self.search(offsets.clone())?;
        let is_skipped = |damage: &Damage| damage.is_skipped && damage.offsets.contains(&offsets.start);
        if source.is_none() && self.failed.is_empty() && self.replica.damage().iter().any(is_skipped) {
            self.has_skipped = true;
            return self.replica.reader().empty_chunk(chunk.end);
        }
        Ok(chunk)
    }
}
