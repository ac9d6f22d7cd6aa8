//! Compares a replica's committed records with those of the other in-sync replicas, on request.
//!
//! Replicas compact independently. A record that another replica lacks is therefore a difference only if it is
//! still the newest value of its key.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    ops::Range,
    sync::atomic::Ordering,
};

use bytes::Bytes;
use milena_node::node::Node;
use milena_records::Batches;
use milena_replicas::{Partition, clock};
use milena_storage::{AbortedTransaction, Chunk, LogReader, Pace, StorageError};
use tracing::error;

use super::{Scrubber, copies::Copies};

/// Maximum decompressed size of a batch, in bytes.
const MAX_DECOMPRESSED: usize = 256 << 20;
/// Maximum number of keys that are tracked per replica because it lacks their records.
const MAX_TRACKED_KEYS: usize = 200_000;

/// Makes the scan compare a replica.
pub(crate) fn request_comparison(node: &Node, replica: &Partition) {
    replica.set_differences(None);
    node.comparison_requests.fetch_add(1, Ordering::AcqRel);
}

/// Returns a counter that rises with each request.
pub(super) fn requests(node: &Node) -> u64 {
    node.comparison_requests.load(Ordering::Acquire)
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Difference {
    /// The other replica has a record with this hash at the offset.
    Conflict { offset: i64, hash: u64 },
    /// The other replica lacks the record at this offset.
    Missing(i64),
    /// The comparison has failed for this reason.
    Unknown(String),
}

/// Compares a replica and publishes the differences. Starts a repair if a majority contradicts the replica.
pub(super) fn run(scrubber: &Scrubber, replica: &Partition, pace: &dyn Pace) {
    let (me, name) = (replica.member().broker, replica.name());
    let mut found = compare(scrubber, replica, pace);
    if !found.as_ref().is_ok_and(BTreeMap::is_empty) {
        // A compaction or a repair may have overtaken the comparison.
        found = compare(scrubber, replica, pace);
    }
    let found = match found {
        Ok(found) => found,
        Err(error) => {
            return replica
                .set_differences(Some(vec![format!("broker {me} cannot compare {name}: {error}")]));
        }
    };
    let is_majority = |one: &&Difference| {
        found.values().filter(|other| other == one).count() > replica.state().replicas.len() / 2
    };
    if let Some(Difference::Conflict { offset, .. }) = found.values().find(is_majority) {
        let result = replica.with_log(|log| log.reject_segment_at(*offset, clock::now_ms()));
        error!(partition = %name, offset, ?result, "DAMAGE: most replicas have a different record; starting a repair");
    }
    let describe = |(other, difference)| match difference {
        Difference::Conflict { offset, .. } => {
            format!(
                "brokers {} and {} have different records at offset {offset} of {name}. {}. {}",
                me.min(other),
                me.max(other),
                remedy(replica, me.min(other)),
                remedy(replica, me.max(other))
            )
        }
        Difference::Missing(offset) => {
            format!(
                "broker {me} has a record at offset {offset} of {name} that broker {other} has deleted or lost. {}",
                remedy(replica, me)
            )
        }
        Difference::Unknown(why) => format!("broker {me} cannot compare {name}: broker {other} {why}"),
    };
    replica.set_differences(Some(found.into_iter().map(describe).collect()));
}

/// Names the commands that make `broker` copy the partition again.
fn remedy(replica: &Partition, broker: i32) -> String {
    let reassign = |without: Option<i32>| {
        let ids: Vec<_> =
            replica.state().replicas.iter().filter(|id| Some(**id) != without).map(i32::to_string).collect();
        format!(
            "`milena reassignments start {} -p {} --replicas {}`",
            replica.topic,
            replica.index,
            ids.join(",")
        )
    };
    format!("If broker {broker} is wrong, run {} and then {}", reassign(Some(broker)), reassign(None))
}

/// Returns whether the copy that `fetch` reads has the newest value of a key at an offset where the local log is
/// intact and has no record. Transactional records do not count, because they may be aborted.
pub(super) fn has_deleted_keys(
    local: &LogReader,
    mut fetch: impl FnMut(Range<i64>) -> Result<Chunk, StorageError>,
) -> Result<bool, StorageError> {
    let (mut offset, end) = (local.log_start_offset(), local.log_end_offset());
    let mut deleted = Peer::default();
    while offset < end {
        let chunk = fetch(offset..end)?;
        let records = fingerprints(chunk.batches.as_deref().unwrap_or_default(), &[])?;
        let mut absent = records.clone();
        absent.retain(|at, record| *at >= offset && !record.is_transactional);
        while offset < chunk.end {
            let own = local.read_chunk(offset..chunk.end)?;
            let present = own.batches.map(|batches| fingerprints(&batches, &[])).transpose()?;
            absent.retain(|at, _| {
                !(offset..own.end).contains(at) || present.as_ref().is_some_and(|it| !it.contains_key(at))
            });
            offset = own.end;
        }
        deleted.track(&records, &absent, true);
    }
    Ok(!deleted.lacks.is_empty())
}

/// Returns the first difference from each replica, by broker ID.
fn compare(
    scrubber: &Scrubber,
    replica: &Partition,
    pace: &dyn Pace,
) -> Result<BTreeMap<i32, Difference>, StorageError> {
    let (reader, copies) = (replica.reader(), Copies::new(scrubber, replica));
    let mut peers: Vec<_> = copies.comparable_brokers().map(|id| Peer { id, ..Peer::default() }).collect();
    let (mut offset, stable) =
        (reader.log_start_offset(), reader.last_stable_offset(replica.high_watermark()));
    let (is_compacting, mut end) = (replica.config().log.cleanup_compact, stable);
    while offset < end && !peers.is_empty() {
        let chunk = reader.read_chunk(offset..end)?;
        let offsets = std::mem::replace(&mut offset, chunk.end)..chunk.end;
        if offsets.start < stable && offset >= stable {
            // Newer records are not compared, but a replica may have compacted with them.
            end = reader.log_end_offset();
        }
        let Some(batches) = chunk.batches else {
            peers.iter_mut().for_each(|peer| peer.lacks.clear());
            continue;
        };
        if !pace.charge(u64::try_from(batches.len()).unwrap_or(0)) {
            return Err(StorageError::Closed { path: reader.dir().to_owned() });
        }
        for peer in peers.iter_mut().filter(|peer| peer.difference.is_none()) {
            let absent = peer.compare(&copies, &batches, offsets.start..offsets.end.min(stable))?;
            if !absent.is_empty() || !peer.lacks.is_empty() {
                let own = fingerprints(&batches, &reader.aborted(offsets.start, offsets.end)?)?;
                peer.track(&own, &absent, is_compacting);
            }
        }
    }
    let first = |peer: Peer| {
        Some((peer.id, peer.difference.or(peer.lacks.into_values().min().map(Difference::Missing))?))
    };
    Ok(peers.into_iter().filter_map(first).collect())
}

#[derive(Default)]
struct Peer {
    id: i32,
    difference: Option<Difference>,
    /// The offsets of the records that it lacks and that are not superseded so far, by the hash of their key.
    lacks: HashMap<u64, i64>,
}

impl Peer {
    /// Compares the local `batches` at `offsets`. Returns the records that the peer lacks.
    fn compare(
        &mut self,
        copies: &Copies<'_>,
        batches: &Bytes,
        mut offsets: Range<i64>,
    ) -> Result<Fingerprints, StorageError> {
        let mut absent = None;
        while !offsets.is_empty() && self.difference.is_none() {
            let chunk = match copies.read_replica(self.id, offsets.clone(), Some(batches)) {
                Ok(chunk) if chunk.batches.as_ref() == Some(batches) => return Ok(Fingerprints::new()),
                Ok(chunk) => chunk,
                Err(why) => {
                    self.difference = Some(Difference::Unknown(why.to_owned()));
                    break;
                }
            };
            let own = match &mut absent {
                Some(own) => own,
                none => none.insert(fingerprints(batches, &[])?.split_off(&offsets.start)),
            };
            for (offset, Fingerprint { hash, .. }) in
                fingerprints(chunk.batches.as_deref().unwrap_or_default(), &[])?
            {
                if own.remove(&offset).is_some_and(|own| own.hash != hash) {
                    self.difference.get_or_insert(Difference::Conflict { offset, hash });
                }
            }
            if chunk.batches.is_none() {
                // The offsets are outside the peer's log, or it reports them as damaged.
                own.retain(|offset, _| !(offsets.start..chunk.end).contains(offset));
            }
            offsets.start = chunk.end;
        }
        Ok(absent.unwrap_or_default())
    }

    fn track(&mut self, own: &Fingerprints, absent: &Fingerprints, is_compacting: bool) {
        for (&offset, record) in own {
            let is_lacking = record.is_live && absent.contains_key(&offset);
            match record.key {
                Some(key) if is_lacking && self.lacks.len() < MAX_TRACKED_KEYS => {
                    self.lacks.insert(key, offset);
                }
                Some(key) => {
                    self.lacks.remove(&key);
                }
                None if is_lacking && !is_compacting => {
                    self.difference.get_or_insert(Difference::Missing(offset));
                }
                None => {}
            }
        }
    }
}

#[derive(Clone)]
struct Fingerprint {
    /// Hash of the key.
    key: Option<u64>,
    /// Hash of the whole record.
    hash: u64,
    /// Whether the record is neither a tombstone, a marker nor aborted.
    is_live: bool,
    is_transactional: bool,
}

/// Records by offset.
type Fingerprints = BTreeMap<i64, Fingerprint>;

fn fingerprints(batches: &[u8], aborted: &[AbortedTransaction]) -> Result<Fingerprints, StorageError> {
    let mut all = Fingerprints::new();
    for batch in Batches::new(batches) {
        let batch = batch?;
        let header = &batch.header;
        let aborts = |it: &AbortedTransaction| {
            it.producer_id == header.producer_id
                && (it.first_offset..it.last_offset).contains(&header.base_offset)
        };
        let is_visible = !header.is_control() && !aborted.iter().any(aborts);
        for record in &batch.records(MAX_DECOMPRESSED)? {
            let (record, mut hasher) = (record?, DefaultHasher::new());
            record.key.hash(&mut hasher);
            let key = record.key.map(|_| hasher.finish());
            record.value.hash(&mut hasher);
            record.headers.for_each(|header| (header.key, header.value).hash(&mut hasher));
            let is_live = is_visible && record.value.is_some();
            all.insert(
                record.offset,
                Fingerprint {
                    key,
                    hash: hasher.finish(),
                    is_live,
                    is_transactional: header.is_transactional(),
                },
            );
        }
    }
    Ok(all)
}
