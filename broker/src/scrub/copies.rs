//! Fetches good copies of damaged records from other replicas and from the bucket, and serves such requests.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use milena_archive::tier::{Located, ReadRequest, TierError};
use milena_cluster_protocol::repair::{Request, Response};
use milena_node::node::Node;
use milena_records::{Batches, crc32c};
use milena_replicas::{Damage, Partition, RepairState};
use milena_replication::Lineage;
use milena_storage::{Chunk, RepairSource, StorageError};
use tokio::{runtime::Handle, time::timeout};

use super::{Scrubber, compare};

/// Time to wait for one chunk.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks for a download from the bucket.
const DOWNLOAD_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Bytes read from the bucket at a time.
const BUCKET_READ_BYTES: usize = 1 << 20;

/// Returns the parts of the response to another broker's request. Blocks on the disk.
pub(crate) fn serve(node: &Node, request: &Request) -> [Bytes; 2] {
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
        if request.known_crc.is_some_and(|crc| end == request.offsets.end && crc == crc32c(&batches)) {
            return Some((Response::Same, Bytes::new()));
        }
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
    RestorePoints,
}

/// The other copies of a partition, during one repair.
pub(super) struct Copies<'a> {
    scrubber: &'a Scrubber,
    replica: &'a Partition,
    /// The sources in order of preference.
    sources: Vec<Source>,
    /// The sources that have failed, with the reason. They may still have good copies.
    failed: BTreeMap<Source, String>,
    /// Whether lost records were replaced with placeholders.
    pub(super) has_skipped: bool,
    /// Whether an inexact repair was refused, and no source that has failed could change that.
    pub(super) has_refused: bool,
}

impl<'a> Copies<'a> {
    pub(super) fn new(scrubber: &'a Scrubber, replica: &'a Partition) -> Copies<'a> {
        let state = replica.state();
        let mut brokers: Vec<i32> =
            state.replicas.iter().copied().filter(|id| *id != replica.member().broker).collect();
        brokers.sort_by_key(|id| state.in_isr(*id).is_none());
        let in_bucket = [Source::Bucket, Source::RestorePoints].into_iter().filter(|_| uses_bucket(replica));
        let sources = brokers.into_iter().map(Source::Broker).chain(in_bucket);
        Copies {
            scrubber,
            replica,
            sources: sources.collect(),
            failed: BTreeMap::new(),
            has_skipped: false,
            has_refused: false,
        }
    }

    /// Finds out whether any of the damaged records can be repaired, and which replica can serve them meanwhile.
    pub(super) fn assess(&mut self, damage: &mut Damage) {
        let (mut offsets, mut is_missing, mut found) = (damage.offsets.clone(), false, None);
        while !offsets.is_empty() && found.is_none() {
            let (chunk, source) = self.search(offsets.clone());
            is_missing |= source.is_none();
            found = source.filter(|_| chunk.batches.as_ref().is_some_and(|batches| !batches.is_empty()));
            offsets.start = chunk.end;
        }
        let has_copy = found.is_some() || !is_missing;
        damage.state = match self.failed.values().next() {
            None if has_copy && damage.state == RepairState::Refused => RepairState::Refused,
            _ if has_copy => RepairState::Repairing,
            Some(reason) => RepairState::Blocked(reason.clone()),
            None => RepairState::Lost,
        };
        let can_serve = |id: &i32| found == Some(Source::Broker(*id)) && !is_missing;
        damage.served_by = self.replica.state().isr.iter().map(|member| member.broker).find(can_serve);
    }

    /// Returns the first part of `offsets`, and the source that has it.
    fn search(&mut self, offsets: Range<i64>) -> (Chunk, Option<Source>) {
        let mut end = offsets.end;
        for source in self.sources.clone() {
            match self.read(source, offsets.start..end) {
                chunk if chunk.batches.is_some() => return (chunk, Some(source)),
                chunk => end = chunk.end,
            }
        }
        (Chunk::new(None, end), None)
    }

    /// Returns the first part of `offsets`. A source that has failed lacks all of them.
    fn read(&mut self, source: Source, offsets: Range<i64>) -> Chunk {
        let missing = Chunk::new(None, offsets.end);
        let result = match source {
            _ if self.failed.contains_key(&source) => return missing,
            Source::Broker(id) => {
                self.read_replica(id, offsets, None).map_err(|why| format!("broker {id} {why}"))
            }
            Source::Bucket => {
                self.read_bucket(offsets).map_err(|why| format!("cannot read the bucket: {why}"))
            }
            Source::RestorePoints => self
                .read_restore_points(offsets)
                .map_err(|why| format!("cannot read the restore points: {why}")),
        };
        result.map_err(|reason| self.failed.insert(source, reason)).unwrap_or(missing)
    }

    /// Returns the other in-sync replicas that can provide records.
    pub(super) fn comparable_brokers(&self) -> impl Iterator<Item = i32> {
        self.sources.iter().enumerate().filter_map(|(copy, source)| match *source {
            Source::Broker(id) if self.is_in_sync(copy) && self.is_alive(id) => Some(id),
            _ => None,
        })
    }

    fn is_alive(&self, id: i32) -> bool {
        self.scrubber.peers.node.view().image.live_broker(id).is_some()
    }

    /// Reads the first part of `offsets` from a broker. If it has the `known` batches, they are not transferred.
    pub(super) fn read_replica(
        &self,
        id: i32,
        offsets: Range<i64>,
        known: Option<&Bytes>,
    ) -> Result<Chunk, &'static str> {
        if !self.is_alive(id) {
            return Err("is down");
        }
        let mut request = Request::new(self.replica.topic_id, self.replica.index, offsets.clone());
        request.known_crc = known.map(|batches| crc32c(batches));
        let request = Bytes::from(request.encode());
        let mut stop = self.scrubber.stop.clone();
        let exchange = async {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => None,
                response = self.scrubber.peers.ask_frame(id, request.slice(size_of::<u32>()..), TIMEOUT) => response.ok(),
            }
        };
        let frame = Handle::current().block_on(exchange).ok_or("does not respond")?;
        match Response::split(&frame) {
            Ok((Response::Same, _)) if known.is_some() => Ok(Chunk::new(known.cloned(), offsets.end)),
            Ok((Response::Missing(end), _)) if end > offsets.start => Ok(Chunk::new(None, end)),
            Ok((Response::Records { end, written_in, committed_in }, batches)) if end > offsets.start => {
                match self.replica.lineage(end - 1).matches(Lineage::new(written_in, committed_in)) {
                    true => Ok(Chunk::new(Some(frame.slice_ref(batches)), end)),
                    false => Err("has different records at these offsets"),
                }
            }
            _ => Err("cannot provide a copy yet"),
        }
    }

    fn read_restore_points(&self, offsets: Range<i64>) -> Result<Chunk, String> {
        let Some((archived, epoch)) =
            self.replica.archived().zip(self.replica.reader().epoch_at(offsets.start))
        else {
            return Ok(Chunk::new(None, offsets.end));
        };
        let read = timeout(TIMEOUT, archived.read_from_restore_points(offsets.clone(), epoch));
        let read = Handle::current().block_on(read).map_err(|_| "the download has timed out")?;
        let batches = read.map_err(|error| error.to_string())?;
        let last = Batches::new(batches.as_deref().unwrap_or_default()).map_while(Result::ok).last();
        let end = last.map_or(offsets.end, |batch| batch.header.next_offset());
        Ok(Chunk::new(batches, end))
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
            match archived.locate(&manifest, request).map(|(located, _)| located) {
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
                    let search =
                        async { timeout(TIMEOUT, archived.segment_at(&manifest, offsets.start)).await };
                    let object =
                        match Handle::current().block_on(search).map_err(|_| "the download has timed out")? {
                            Err(TierError::Damaged { .. } | TierError::Missing(_)) => None,
                            found => found.map_err(|error| error.to_string())?,
                        };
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
        let (chunk, source) = self.search(offsets.clone());
        let is_skipped = |damage: &Damage| damage.is_skipped && damage.offsets.contains(&offsets.start);
        if source.is_none() && self.failed.is_empty() && self.replica.damage().iter().any(is_skipped) {
            self.has_skipped = true;
            let reader = self.replica.reader();
            let decided_to = reader.last_stable_offset(self.replica.high_watermark());
            return reader.placeholder_chunk(offsets.start..chunk.end, decided_to);
        }
        Ok(chunk)
    }

    fn copy_count(&self) -> usize {
        self.sources.len()
    }

    fn fetch_from(&mut self, copy: usize, offsets: Range<i64>) -> Result<Chunk, StorageError> {
        Ok(self.sources.get(copy).copied().map_or(Chunk::new(None, offsets.end), |it| self.read(it, offsets)))
    }

    fn is_in_sync(&self, copy: usize) -> bool {
        matches!(self.sources.get(copy), Some(Source::Broker(id)) if self.replica.state().in_isr(*id).is_some())
    }

    fn has_deleted_keys(&mut self, copy: usize) -> Result<bool, StorageError> {
        let failures = self.failed.len();
        let found =
            compare::has_deleted_keys(&self.replica.reader(), |offsets| self.fetch_from(copy, offsets))?;
        Ok(found || self.failed.len() > failures)
    }

    fn request_inexact_repair(&mut self) -> bool {
        let is_accepted = self.replica.damage().iter().any(|damage| damage.is_skipped);
        self.has_refused = self.failed.is_empty() && !is_accepted;
        self.failed.is_empty() && is_accepted
    }
}
