//! The replication wire format. Numbers are big-endian, and frames have a length prefix as in Kafka. A
//! session starts like a Kafka request, with an API key that Kafka does not use.
//!
//! ```text
//! hello       key i16, version i16, follower i32, its generation u32 u32, expected leader i32, level i16
//! welcome     version i16, leader i32, level i16
//! requests    count u32, of: slot u32, kind u8
//!             2 leave; 3 cannot append the records; 5 copying the whole log; 6 cannot read the references
//!             4 leave for another leader: new leader i32, leader epoch i32
//!             7 fetch: topic id 16 bytes, partition i32, leader epoch i32, offset i64, last epoch i32, log start i64,
//!               end of the committed records i64
//! heartbeat   0 u32, number of leaders from which the follower is catching up u32
//! responses   count u32, of: slot u32, leader epoch i32, offset i64 (both from the fetch), kind u8
//!             0 refused; 1 diverging: epoch i32, end offset i64; 2 starts later: log start i64
//!             3 records: high watermark i64, log start i64, length u32, batches
//! ```
//!
//! A follower also accepts frames of [`references`](super::references).

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use milena_crds::partition::{Generation, Member};
use milena_protocol::{EncodeError, FrameWriter, Records, ResponseFrame};
use milena_replication::{FollowerFetch, LeaderResponse, Refusal, Successor};
use uuid::Uuid;

/// API key in the first frame of a replication session. It is far above Kafka's API keys, so it cannot be
/// mistaken for a Kafka request.
const KEY: i16 = 0x4d49;
/// Version of the replication protocol. Leader and follower must have the same version, so changing it would
/// break rolling upgrades. To add a request kind, raise `LEVEL` instead, which may differ between brokers.
const VERSION: i16 = 1;
/// Highest protocol level that this broker supports. Each level adds a request kind.
const LEVEL: i16 = 4;
/// Lowest protocol level that a peer must support.
const MIN_LEVEL: i16 = 4;
/// Maximum number of partitions per session.
pub(crate) const MAX_SLOTS: usize = 1_000_000;

const LEAVE: u8 = 2;
const CANNOT_APPEND: u8 = 3;
const REPLACED: u8 = 4;
const FULL_COPY: u8 = 5;
const UNREADABLE: u8 = 6;
const FETCH: u8 = 7;

const REFUSED: u8 = 0;
const DIVERGING: u8 = 1;
const STARTS_LATER: u8 = 2;
const RECORDS: u8 = 3;
/// Maximum size of a partition response without its records, in bytes.
const MAX_RESPONSE_HEADER_BYTES: usize = 37;

/// Why a frame cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The frame ends too early.
    #[error("truncated replication frame")]
    Short,
    /// A field has an invalid value.
    #[error("invalid value {0} in a replication frame")]
    InvalidValue(i64),
    /// The peer's protocol level is too low.
    #[error(
        "the peer has replication protocol level {0}, but level {MIN_LEVEL} is required; upgrade that broker"
    )]
    TooOld(i16),
}

impl From<TryGetError> for WireError {
    fn from(_: TryGetError) -> WireError {
        WireError::Short
    }
}

/// Returns whether a frame opens a replication session.
pub fn is_exchange(frame: &[u8]) -> bool {
    frame.starts_with(&KEY.to_be_bytes())
}

/// Checks the protocol level at the end of a handshake frame. A frame without one has level 0.
fn check_level(mut rest: Bytes) -> Result<(), WireError> {
    match rest.try_get_i16().unwrap_or(0) {
        MIN_LEVEL.. => Ok(()),
        level => Err(WireError::TooOld(level)),
    }
}

/// The first frame of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The follower's broker id and log generation. The generation changes whenever the follower may have
    /// lost records.
    pub follower: Member,
    /// The broker that the follower expects to reach.
    pub leader: i32,
}

impl Hello {
    /// Encodes the message without its length prefix.
    pub fn encode(&self) -> BytesMut {
        let mut frame = BytesMut::new();
        frame.put_i16(KEY);
        frame.put_i16(VERSION);
        frame.put_i32(self.follower.broker);
        frame.put_u32(self.follower.generation.disk);
        frame.put_u32(self.follower.generation.unclean_starts);
        frame.put_i32(self.leader);
        frame.put_i16(LEVEL);
        frame
    }

    /// Decodes a frame without its length prefix.
    pub fn decode(mut frame: Bytes) -> Result<Hello, WireError> {
        for expected in [KEY, VERSION] {
            let got = frame.try_get_i16()?;
            if got != expected {
                return Err(WireError::InvalidValue(got.into()));
            }
        }
        let broker = frame.try_get_i32()?;
        let generation = Generation { disk: frame.try_get_u32()?, unclean_starts: frame.try_get_u32()? };
        let hello = Hello { follower: Member { broker, generation }, leader: frame.try_get_i32()? };
        check_level(frame).map(|()| hello)
    }
}

/// The response to a [`Hello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The responding broker.
    pub leader: i32,
}

impl Welcome {
    /// Encodes the message without its length prefix.
    pub fn encode(&self) -> BytesMut {
        let mut frame = BytesMut::new();
        frame.put_i16(VERSION);
        frame.put_i32(self.leader);
        frame.put_i16(LEVEL);
        frame
    }

    /// Decodes a frame without its length prefix.
    pub fn decode(mut frame: Bytes) -> Result<Welcome, WireError> {
        match frame.try_get_i16()? {
            VERSION => {
                let leader = frame.try_get_i32()?;
                check_level(frame).map(|()| Welcome { leader })
            }
            other => Err(WireError::InvalidValue(other.into())),
        }
    }
}

/// A follower's request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionRequest {
    /// Send records from this position.
    Fetch {
        /// Topic ID.
        topic: Uuid,
        /// Partition index.
        partition: i32,
        /// The follower's position.
        fetch: FollowerFetch,
        /// The follower's log start offset.
        log_start: i64,
        /// The end of the follower's committed records.
        committed: i64,
    },
    /// Stop sending this partition.
    Leave,
    /// The follower failed to append the records that it last received for this partition.
    CannotAppend,
    /// The follower asks the former leader to stop sending this partition, and names the new leader.
    Replaced(Successor),
    /// The follower is rebuilding this replica: its log started empty and has not been in sync since. The
    /// leader may throttle the partition.
    FullCopy,
    /// The follower cannot read the batches that the leader referred to, and needs the records.
    Unreadable,
}

/// Builds a frame of partition requests.
#[derive(Debug, Default)]
pub struct RequestFrame {
    bytes: BytesMut,
    count: u32,
}

impl RequestFrame {
    /// Returns whether the frame has no requests.
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the number of requests in the frame.
    pub(crate) fn len(&self) -> u32 {
        self.count
    }

    /// Adds the request for the partition in `slot`.
    pub fn push(&mut self, slot: u32, request: &PartitionRequest) {
        if self.count == 0 {
            self.bytes.put_u32(0);
        }
        self.count += 1;
        self.bytes.put_u32(slot);
        match request {
            PartitionRequest::Leave => self.bytes.put_u8(LEAVE),
            PartitionRequest::CannotAppend => self.bytes.put_u8(CANNOT_APPEND),
            PartitionRequest::FullCopy => self.bytes.put_u8(FULL_COPY),
            PartitionRequest::Unreadable => self.bytes.put_u8(UNREADABLE),
            PartitionRequest::Replaced(Successor { leader, epoch }) => {
                self.bytes.put_u8(REPLACED);
                self.bytes.put_i32(*leader);
                self.bytes.put_i32(*epoch);
            }
            PartitionRequest::Fetch { topic, partition, fetch, log_start, committed } => {
                self.bytes.put_u8(FETCH);
                self.bytes.put_slice(topic.as_bytes());
                self.bytes.put_i32(*partition);
                self.bytes.put_i32(fetch.leader_epoch);
                self.bytes.put_i64(fetch.offset);
                self.bytes.put_i32(fetch.last_epoch);
                self.bytes.put_i64(*log_start);
                self.bytes.put_i64(*committed);
            }
        }
    }

    /// Returns the frame and starts a new one.
    pub fn take_frame(&mut self) -> BytesMut {
        let mut frame = std::mem::take(&mut self.bytes);
        if let Some(count) = frame.first_chunk_mut::<4>() {
            *count = self.count.to_be_bytes();
        }
        self.count = 0;
        frame
    }
}

/// Encodes a follower's heartbeat: a frame without requests, but with the number of leaders from which the follower
/// is catching up.
pub(super) fn encode_heartbeat(sources: u32) -> Bytes {
    [0, sources].map(u32::to_be_bytes).concat().into()
}

/// Returns the number of sources in a follower's heartbeat, or `None` for any other frame.
pub(super) fn decode_heartbeat(mut frame: &[u8]) -> Option<u32> {
    (frame.try_get_u32().ok()? == 0).then(|| frame.try_get_u32().ok())?
}

/// Decodes the partition requests of the follower `replica`, each with its slot.
pub fn decode_requests(mut frame: Bytes, replica: Member) -> Result<Vec<(u32, PartitionRequest)>, WireError> {
    let count = frame.try_get_u32()?;
    let mut requests = Vec::new();
    for _ in 0..count {
        let slot = frame.try_get_u32()?;
        let request = match frame.try_get_u8()? {
            LEAVE => PartitionRequest::Leave,
            CANNOT_APPEND => PartitionRequest::CannotAppend,
            FULL_COPY => PartitionRequest::FullCopy,
            UNREADABLE => PartitionRequest::Unreadable,
            REPLACED => PartitionRequest::Replaced(Successor {
                leader: frame.try_get_i32()?,
                epoch: frame.try_get_i32()?,
            }),
            FETCH => {
                let topic = Uuid::from_u128(frame.try_get_u128()?);
                let partition = frame.try_get_i32()?;
                let leader_epoch = frame.try_get_i32()?;
                let offset = frame.try_get_i64()?;
                let last_epoch = frame.try_get_i32()?;
                let log_start = frame.try_get_i64()?;
                let committed = frame.try_get_i64()?;
                if offset < 0 {
                    return Err(WireError::InvalidValue(offset));
                }
                let fetch = FollowerFetch { replica, leader_epoch, offset, last_epoch };
                PartitionRequest::Fetch { topic, partition, fetch, log_start, committed }
            }
            other => return Err(WireError::InvalidValue(other.into())),
        };
        requests.push((slot, request));
    }
    Ok(requests)
}

/// A leader's response for one partition. `R` holds or locates the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionResponse<R> {
    /// The number that the follower assigned to the partition in this replication session.
    pub slot: u32,
    /// Leader epoch of the fetch that this response belongs to.
    pub leader_epoch: i32,
    /// The fetch offset that this response answers, at which its records start.
    pub offset: i64,
    /// The leader's response.
    pub answer: LeaderResponse,
    /// The record batches: bytes on the follower, and bytes or a range of a segment file on the leader.
    pub records: R,
}

impl PartitionResponse<Records> {
    /// Returns the approximate encoded size in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        MAX_RESPONSE_HEADER_BYTES + self.records.len()
    }
}

/// Encodes a response frame with its length prefix. Records are not copied unless they are small.
///
/// # Errors
/// The responses are too large for a frame.
pub fn encode_responses(all: Vec<PartitionResponse<Records>>) -> Result<ResponseFrame, EncodeError> {
    let mut frame = FrameWriter::default();
    frame.tail().put_u32(u32::try_from(all.len()).unwrap_or(u32::MAX));
    for response in all {
        let head = frame.tail();
        head.put_u32(response.slot);
        head.put_i32(response.leader_epoch);
        head.put_i64(response.offset);
        match response.answer {
            LeaderResponse::Refused(_) => head.put_u8(REFUSED),
            LeaderResponse::Diverging { epoch, end_offset } => {
                head.put_u8(DIVERGING);
                head.put_i32(epoch);
                head.put_i64(end_offset);
            }
            LeaderResponse::StartsLater { log_start } => {
                head.put_u8(STARTS_LATER);
                head.put_i64(log_start);
            }
            LeaderResponse::Records { high_watermark, log_start } => {
                head.put_u8(RECORDS);
                head.put_i64(high_watermark);
                head.put_i64(log_start);
                head.put_u32(u32::try_from(response.records.len()).unwrap_or(u32::MAX));
                match response.records {
                    Records::Memory(bytes) => frame.put_memory(bytes),
                    Records::File(range) => frame.put_file(range),
                }
            }
        }
    }
    frame.into_frame()
}

/// Decodes a response frame.
pub fn decode_responses(mut frame: Bytes) -> Result<Vec<PartitionResponse<Bytes>>, WireError> {
    let count = frame.try_get_u32()?;
    let mut all = Vec::new();
    for _ in 0..count {
        let slot = frame.try_get_u32()?;
        let leader_epoch = frame.try_get_i32()?;
        let offset = frame.try_get_i64()?;
        let mut records = Bytes::new();
        let response = match frame.try_get_u8()? {
            // The frame does not say why the leader refused the fetch. The follower needs no reason, because
            // it learns of leader changes from the cluster metadata.
            REFUSED => LeaderResponse::Refused(Refusal::NotLeader),
            DIVERGING => {
                LeaderResponse::Diverging { epoch: frame.try_get_i32()?, end_offset: frame.try_get_i64()? }
            }
            STARTS_LATER => LeaderResponse::StartsLater { log_start: frame.try_get_i64()? },
            RECORDS => {
                let high_watermark = frame.try_get_i64()?;
                let log_start = frame.try_get_i64()?;
                let len = usize::try_from(frame.try_get_u32()?).map_err(|_| WireError::Short)?;
                if len > frame.len() {
                    return Err(WireError::Short);
                }
                records = frame.split_to(len);
                LeaderResponse::Records { high_watermark, log_start }
            }
            other => return Err(WireError::InvalidValue(other.into())),
        };
        all.push(PartitionResponse { slot, leader_epoch, offset, answer: response, records });
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use milena_protocol::FramePiece;

    use super::*;

    /// The frame as a follower gets it, without its length.
    fn encoded(all: &[PartitionResponse<Bytes>]) -> Bytes {
        let placed = all.iter().cloned().map(
            |PartitionResponse { slot, leader_epoch, offset, answer: response, records }| {
                let records = Records::Memory(records);
                PartitionResponse { slot, leader_epoch, offset, answer: response, records }
            },
        );
        let mut frame = encode_responses(placed.collect()).unwrap();
        let mut bytes = BytesMut::new();
        while let Some(piece) = frame.pop_piece() {
            let FramePiece::Memory(piece) = piece else { panic!("all is in memory") };
            bytes.extend_from_slice(&piece);
        }
        let length = bytes.split_to(4).get_u32();
        assert_eq!(usize::try_from(length).unwrap(), bytes.len());
        bytes.freeze()
    }

    fn member() -> Member {
        "3.0000000b-2".parse().unwrap()
    }

    #[test]
    fn messages_round_trip() {
        let hello = Hello { follower: member(), leader: 7 };
        assert!(is_exchange(&hello.encode()));
        assert_eq!(Hello::decode(hello.encode().freeze()), Ok(hello));
        assert_eq!(Welcome::decode(Welcome { leader: 7 }.encode().freeze()), Ok(Welcome { leader: 7 }));

        let fetch = FollowerFetch { replica: member(), leader_epoch: 4, offset: 9, last_epoch: -1 };
        let requested = [
            (
                1,
                PartitionRequest::Fetch {
                    topic: Uuid::from_u128(5),
                    partition: 6,
                    fetch,
                    log_start: 3,
                    committed: 8,
                },
            ),
            (2, PartitionRequest::Leave),
            (3, PartitionRequest::CannotAppend),
            (4, PartitionRequest::Replaced(Successor { leader: 8, epoch: 5 })),
        ];
        let mut requests = RequestFrame::default();
        requested.iter().for_each(|(slot, request)| requests.push(*slot, request));
        assert_eq!(decode_requests(requests.take_frame().freeze(), member()).unwrap(), requested);
        assert!(requests.is_empty());

        let responses = [
            (LeaderResponse::Refused(Refusal::NotLeader), ""),
            (LeaderResponse::Diverging { epoch: -1, end_offset: 3 }, ""),
            (LeaderResponse::Records { high_watermark: 8, log_start: 1 }, "batches"),
            (LeaderResponse::StartsLater { log_start: 2 }, ""),
            (LeaderResponse::Records { high_watermark: 9, log_start: 1 }, ""),
        ];
        let reported = responses.map(|(response, records)| PartitionResponse {
            slot: 1,
            leader_epoch: 4,
            offset: 9,
            answer: response,
            records: Bytes::from_static(records.as_bytes()),
        });
        assert_eq!(decode_responses(encoded(&reported)).unwrap(), reported);
        assert_eq!(decode_responses(encoded(&[])).unwrap(), []);
        let large = PartitionResponse { records: Bytes::from(vec![7; 100_000]), ..reported[2].clone() };
        let all = [reported[2].clone(), large, reported[0].clone()];
        assert_eq!(decode_responses(encoded(&all)).unwrap(), all);
    }

    #[test]
    fn peers_below_the_minimum_level_are_refused() {
        let hello = Hello { follower: member(), leader: 7 }.encode();
        let welcome = Welcome { leader: 7 }.encode();
        let with_level =
            |frame: &[u8], level: &[u8]| Bytes::from([&frame[..frame.len() - 2], level].concat());
        for (level, expected) in [(&[][..], Some(0)), (&[0, 3], Some(3)), (&[0, 4], None), (&[0, 5], None)] {
            let expected = expected.map(WireError::TooOld);
            assert_eq!(Hello::decode(with_level(&hello, level)).err(), expected);
            assert_eq!(Welcome::decode(with_level(&welcome, level)).err(), expected);
        }
    }

    #[test]
    fn heartbeats_and_requests_are_told_apart() {
        assert_eq!(decode_requests(encode_heartbeat(8), member()).unwrap(), []);
        let mut requests = RequestFrame::default();
        requests.push(8, &PartitionRequest::Leave);
        assert_eq!(decode_heartbeat(&requests.take_frame()), None);
    }

    #[test]
    fn truncated_frames_and_huge_counts_are_rejected() {
        let response = LeaderResponse::Records { high_watermark: 8, log_start: 1 };
        let whole = encoded(&[PartitionResponse {
            slot: 1,
            leader_epoch: 4,
            offset: 9,
            answer: response,
            records: "abc".into(),
        }]);
        for end in 0..whole.len() {
            assert_eq!(decode_responses(whole.slice(..end)), Err(WireError::Short), "{end}");
        }
        let huge = Bytes::from_static(&[0xff; 4]);
        assert_eq!(decode_responses(huge.clone()), Err(WireError::Short));
        assert_eq!(decode_requests(huge, member()), Err(WireError::Short));
    }
}
