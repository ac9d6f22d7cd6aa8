//! Fetches a broker's last known partition states. After etcd is restored from a backup, they may be newer
//! than the states stored in KafkaPartitions (safety rule 13).
//!
//! The request is `{"<topic id>/<partition>": {"leaderEpoch": 3, "refuse": true}, …}`, with the stored leader
//! epochs. The response is `{"broker": 1, "generation": "9f2c41d7-1", "partitions": {"<topic
//! id>/<partition>": {"state": "replicas=…", "refuses": 5}, …}}`. It omits partitions that the broker cannot
//! report yet.

use std::collections::BTreeMap;

use milena_crds::partition::{Generation, PartitionKey, RememberedState};
use serde::{Deserialize, Serialize};

use crate::frame::{self, malformed};
use crate::{DecodeError, MAX_FRAME};

/// API key of the request, far above Kafka's range.
pub(crate) const KEY: i16 = 0x4d4b;
/// Maximum number of partitions in one request.
pub const MAX_PARTITIONS: usize = 250;
/// Upper bound on the size of one partition's entry in a response, excluding its state, in bytes.
const OVERHEAD: usize = 128;

/// The request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionRequest {
    /// The partition's leader epoch according to its KafkaPartitions object, which may be outdated.
    pub leader_epoch: i32,
    /// Whether the broker must fence the partition's old leader epochs. If true, it from now on rejects every
    /// epoch up to `leader_epoch` or up to the highest epoch that it knows, whichever is higher. If false,
    /// the request only checks whether the broker knows a newer state.
    pub refuse: bool,
}

/// A request for a broker's last known states of some partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The requested partitions.
    pub partitions: BTreeMap<PartitionKey, PartitionRequest>,
}

/// A broker's last known partition states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Id of the responding broker.
    pub broker: i32,
    /// The broker's log generation.
    pub generation: Generation,
    /// For each partition: the newest state that the broker has saved, and the leader epoch up to which the
    /// broker now rejects all epochs.
    pub partitions: BTreeMap<PartitionKey, RememberedState>,
}

#[derive(Serialize, Deserialize)]
struct KnownStateJson {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state: Option<String>,
    refuses: i32,
}

#[derive(Serialize, Deserialize)]
struct ResponseJson {
    broker: i32,
    generation: String,
    partitions: BTreeMap<String, KnownStateJson>,
}

impl Request {
    /// Encodes the request as a frame with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let texts: BTreeMap<String, PartitionRequest> =
            self.partitions.iter().map(|(key, request)| (key.to_string(), *request)).collect();
        frame::encode(KEY, &texts)
    }

    /// Decodes a request from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed, has another API key or version, or lists more than [`MAX_PARTITIONS`]
    /// partitions.
    pub(crate) fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let texts: BTreeMap<String, PartitionRequest> = frame::decode(KEY, frame)?;
        if texts.len() > MAX_PARTITIONS {
            return Err(DecodeError(format!(
                "the request lists {} partitions; the limit is {MAX_PARTITIONS}",
                texts.len()
            )));
        }
        let partitions = texts.into_iter().map(|(key, request)| Ok((frame::partition(&key)?, request)));
        Ok(Self { partitions: partitions.collect::<Result<_, DecodeError>>()? })
    }
}

impl Response {
    /// Encodes the response as a frame with its length prefix. Omits partitions that do not fit; the operator
    /// requests them again.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut room = MAX_FRAME.saturating_sub(OVERHEAD);
        let mut partitions = BTreeMap::new();
        for (key, RememberedState { state, refuses }) in &self.partitions {
            let state = state.as_ref().map(ToString::to_string);
            let size = state.as_ref().map_or(0, String::len).saturating_add(OVERHEAD);
            if size > room {
                break;
            }
            room = room.saturating_sub(size);
            partitions.insert(key.to_string(), KnownStateJson { state, refuses: *refuses });
        }
        let generation = self.generation.to_string();
        frame::encode(KEY, &ResponseJson { broker: self.broker, generation, partitions })
    }

    /// Decodes a response from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has another API key or version.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let response: ResponseJson = frame::decode(KEY, frame)?;
        let recollection = |(key, json): (String, KnownStateJson)| {
            let state = json.state.map(|text| text.parse().map_err(|_| malformed(&text))).transpose()?;
            Ok((frame::partition(&key)?, RememberedState { state, refuses: json.refuses }))
        };
        Ok(Self {
            broker: response.broker,
            generation: response.generation.parse().map_err(|_| malformed(&response.generation))?,
            partitions: response
                .partitions
                .into_iter()
                .map(recollection)
                .collect::<Result<_, DecodeError>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn key(partition: i32) -> PartitionKey {
        PartitionKey { topic_id: Uuid::from_u128(7), partition }
    }

    fn response(partitions: impl IntoIterator<Item = (PartitionKey, RememberedState)>) -> Response {
        let generation = Generation { disk: 0xa, unclean_starts: 2 };
        Response { broker: 2, generation, partitions: partitions.into_iter().collect() }
    }

    #[test]
    fn encoding_round_trips() {
        let requested = PartitionRequest { leader_epoch: 3, refuse: true };
        let request = Request { partitions: [(key(0), requested), (key(1), requested)].into() };
        let frame = request.encode();
        assert_eq!(Request::decode(&frame[4..]).unwrap(), request);
        let text = "replicas=0,1 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.0000000a-1 elr=";
        let response = response([
            (key(5), RememberedState { state: Some(text.parse().unwrap()), refuses: 4 }),
            (key(6), RememberedState { state: None, refuses: -1 }),
        ]);
        assert_eq!(Response::decode(&response.encode()[4..]).unwrap(), response);
    }

    #[test]
    fn malformed_input_is_rejected() {
        let request = PartitionRequest { leader_epoch: 3, refuse: false };
        let frame = Request { partitions: [(key(0), request)].into() }.encode();
        for cut in 0..frame.len() - 4 {
            assert!(Request::decode(&frame[4..4 + cut]).is_err());
            assert!(Response::decode(&frame[4..4 + cut]).is_err());
        }
        let many = Request { partitions: (0..251).map(|index| (key(index), request)).collect() };
        assert!(Request::decode(&many.encode()[4..]).is_err());
    }

    #[test]
    fn oversized_response_omits_partitions() {
        let isr: Vec<String> = (0..64).map(|id| format!("{id}.0000000a-4000000000")).collect();
        let ids: Vec<String> = (0..64).map(|id| id.to_string()).collect();
        let text = format!(
            "replicas={} leader=0 leaderEpoch=3 partitionEpoch=5 isr={} elr=",
            ids.join(","),
            isr.join(",")
        );
        let state: milena_crds::partition::PartitionState = text.parse().unwrap();
        let long = |index| (key(index), RememberedState { state: Some(state.clone()), refuses: 4 });
        let frame = response((0..2000).map(long)).encode();
        assert!(frame.len() <= MAX_FRAME);
        let read = Response::decode(&frame[4..]).unwrap();
        assert!(read.partitions.len() > MAX_PARTITIONS && read.partitions.len() < 2000);
    }
}
