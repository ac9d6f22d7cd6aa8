//! Replication responses that refer to batches in the bucket instead of carrying them.
//!
//! ```text
//! frame       marker u32 (a count that no ordinary response frame has), response*
//! response    slot u32, leader epoch i32, offset i64, high watermark i64, log start i64, count u32, of: run
//! run         object, count u32, of: span, checksum u32, attributes i16, maximum timestamp i64
//! ```
//!
//! [`transport::wire`] defines `object` and `span`.

use std::{collections::HashMap, sync::Arc};

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::future::join_all;
use milena_records::Attributes;
use milena_replicas::{BatchReference, ObjectRange, TransportObject};
use milena_replication::LeaderResponse;

use super::{
    Peers,
    transport::{
        self,
        wire::{Span, get_all, get_list, get_object, put_count, put_object},
    },
    wire::{PartitionResponse, WireError},
};

const MARKER: [u8; 4] = [0xff; 4];

/// A leader's response whose batches are in the bucket.
pub type ReferenceResponse = PartitionResponse<Vec<BatchReference>>;

/// Returns whether a leader's frame consists of references.
pub(super) fn matches(frame: &[u8]) -> bool {
    frame.starts_with(&MARKER)
}

/// Encodes a frame without its length prefix.
pub fn encode(responses: &[ReferenceResponse]) -> Bytes {
    let mut out = MARKER.to_vec();
    for response in responses {
        let LeaderResponse::Records { high_watermark, log_start } = response.answer else { continue };
        out.put_u32(response.slot);
        out.put_i32(response.leader_epoch);
        out.put_i64(response.offset);
        out.put_i64(high_watermark);
        out.put_i64(log_start);
        let runs = || response.records.chunk_by(|one, next| one.range.object == next.range.object);
        put_count(runs().count(), &mut out);
        for run in runs() {
            let Some(first) = run.first() else { continue };
            put_object(&first.range.object, &mut out);
            put_count(run.len(), &mut out);
            for batch in run {
                Span::from(batch.range).put(&mut out);
                out.put_u32(batch.crc);
                out.put_i16(batch.attributes.0);
                out.put_i64(batch.max_timestamp);
            }
        }
    }
    out.into()
}

/// Decodes a frame without its length prefix.
pub fn decode(mut frame: Bytes) -> Result<Vec<ReferenceResponse>, WireError> {
    let _marker = frame.try_get_u32()?;
    get_all(frame, |frame| {
        Ok(PartitionResponse {
            slot: frame.try_get_u32()?,
            leader_epoch: frame.try_get_i32()?,
            offset: frame.try_get_i64()?,
            answer: LeaderResponse::Records {
                high_watermark: frame.try_get_i64()?,
                log_start: frame.try_get_i64()?,
            },
            records: get_list(frame, get_run)?.concat(),
        })
    })
}

fn get_run(frame: &mut Bytes) -> Result<Vec<BatchReference>, WireError> {
    let object = get_object(frame)?;
    get_list(frame, |frame| {
        let Span { position, len } = Span::get(frame)?;
        Ok(BatchReference {
            range: ObjectRange { object, position, len },
            crc: frame.try_get_u32()?,
            attributes: Attributes(frame.try_get_i16()?),
            max_timestamp: frame.try_get_i64()?,
        })
    })
}

/// A response with the bytes that it refers to.
pub(super) struct Resolved {
    pub response: ReferenceResponse,
    /// The bytes of each batch, or `None` if its object is unreadable.
    batches: Vec<Option<Bytes>>,
}

/// Reads the batches of a frame, with one read per object.
pub(super) async fn resolve(peers: Arc<Peers>, responses: Vec<ReferenceResponse>) -> Vec<Resolved> {
    let mut spans: HashMap<TransportObject, Vec<Span>> = HashMap::new();
    for batch in responses.iter().flat_map(|response| &response.records) {
        spans.entry(batch.range.object).or_default().push(batch.range.into());
    }
    let peers = &peers;
    let reads = spans.into_iter().map(|(object, spans)| async move {
        (object, transport::read(peers.clone(), object, spans).await.unwrap_or_default().into_iter())
    });
    let mut read: HashMap<_, _> = join_all(reads).await.into_iter().collect();
    let resolve = |response: ReferenceResponse| {
        let batches =
            response.records.iter().map(|batch| read.get_mut(&batch.range.object)?.next()).collect();
        Resolved { response, batches }
    };
    responses.into_iter().map(resolve).collect()
}

impl Resolved {
    /// Rebuilds the leader's records in `buffer`. Returns `None` if a batch is unreadable.
    pub(crate) fn rebuild<'a>(&self, buffer: &'a mut Vec<u8>) -> Option<PartitionResponse<&'a [u8]>> {
        let PartitionResponse { slot, leader_epoch, offset, answer: response, .. } = self.response;
        buffer.clear();
        let mut next_offset = offset;
        for (reference, bytes) in self.response.records.iter().zip(&self.batches) {
            next_offset = reference.rebuild(bytes.as_ref()?, next_offset, leader_epoch, buffer).ok()?;
        }
        Some(PartitionResponse { slot, leader_epoch, offset, answer: response, records: buffer })
    }
}
