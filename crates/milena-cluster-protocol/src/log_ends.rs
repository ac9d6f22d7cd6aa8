//! Fetches a broker's log end offsets, which the operator compares to elect a leader in a recovery election
//! or an unclean election (safety rule 8).
//!
//! The request is `{"<topic id>/<partition>": <leader epoch>, …}`, with the leader epochs that the broker
//! must reject from then on. The response is `{"broker": 1, "reports": {"<topic id>/<partition>":
//! {"generation": "9f2c41d7-1", "lastEpoch": 3, "logStart": 0, "logEnd": 70, "refuses": 5}, …}}`. It omits
//! partitions that the broker cannot report yet. Brokers after 0.2.1 add a [`History`] to each report, as
//! `"history": {"highWatermark": 60, "epochs": [[0, 0], [3, 50]], "deletion": {"leaderEpoch": 0, "offset": 0}}`.
//! A request to such a broker can have `[<leader epoch>, <deletion>]` in place of a leader epoch.

use std::collections::BTreeMap;

use milena_crds::partition::{PartitionKey, Report};
use serde::{Deserialize, Serialize};

use crate::DecodeError;
use crate::frame::{self, malformed};

/// API key of the request, far above Kafka's range.
pub(crate) const KEY: i16 = 0x4d4a;
/// Maximum number of partitions in one request.
pub const MAX_PARTITIONS: usize = 1000;

/// Maximum number of leader epochs in a [`History`].
const MAX_EPOCHS: usize = 16;

/// A deletion of the start of a log, by DeleteRecords or retention. Later deletions are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Deletion {
    /// The leader epoch at `offset`. It identifies the history whose records were deleted.
    pub leader_epoch: i32,
    /// The log start offset after the deletion.
    pub offset: i64,
}

impl Deletion {
    /// Describes the deletion of the records below `offset`.
    #[must_use]
    pub fn new(leader_epoch: i32, offset: i64) -> Self {
        Self { leader_epoch, offset }
    }
}

/// The deletions that a broker must apply before it reports.
pub type Deletions = BTreeMap<PartitionKey, Deletion>;

/// Evidence of whether a log continues a shorter one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    high_watermark: i64,
    epochs: Vec<(i32, i64)>,
    deletion: Option<Deletion>,
}

impl History {
    /// Keeps the newest of a log's `epochs`, which are leader epochs with their first offsets, oldest first.
    #[must_use]
    pub fn new(high_watermark: i64, mut epochs: Vec<(i32, i64)>) -> Self {
        epochs.drain(..epochs.len().saturating_sub(MAX_EPOCHS));
        Self { high_watermark, epochs, deletion: None }
    }

    /// Adds the latest deletion that the replica knows of.
    #[must_use]
    pub fn with_deletion(self, deletion: Deletion) -> Self {
        Self { deletion: Some(deletion), ..self }
    }

    /// Returns the latest deletion that the replica knows of, or `None` if its release cannot apply one.
    #[must_use]
    pub fn deletion(&self) -> Option<Deletion> {
        self.deletion
    }

    /// Returns the high watermark that the replica knows. It forgets it when its machine restarts.
    #[must_use]
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// Returns the leader epoch of the last record below `offset`, if the history reaches back that far.
    #[must_use]
    pub fn epoch_before(&self, offset: i64) -> Option<i32> {
        self.epochs.iter().rfind(|(_, start)| *start < offset).map(|(epoch, _)| *epoch)
    }
}

/// The history of each log that a broker reports.
pub type Histories = BTreeMap<PartitionKey, History>;

/// A request for the log end offsets of some partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The partitions to report, each with a leader epoch. From now on, the broker must reject that epoch and
    /// all lower epochs for the partition.
    pub partitions: BTreeMap<PartitionKey, i32>,
}

/// A broker's log end offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Id of the responding broker.
    pub broker: i32,
    /// The log position of each partition that the broker can report.
    pub reports: BTreeMap<PartitionKey, Report>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReportJson {
    generation: String,
    last_epoch: i32,
    log_start: i64,
    log_end: i64,
    refuses: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<History>,
}

#[derive(Serialize, Deserialize)]
struct ResponseJson {
    broker: i32,
    reports: BTreeMap<String, ReportJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum RequestJson {
    Epoch(i32),
    WithDeletion(i32, Deletion),
}

impl Request {
    /// Encodes the request as a frame with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with_deletions(&Deletions::new())
    }

    /// Like [`Request::encode`], and adds deletions. Brokers of 0.2.1 reject a request that has any.
    #[must_use]
    pub fn encode_with_deletions(&self, deletions: &Deletions) -> Vec<u8> {
        let json = |key: &PartitionKey, epoch: i32| match deletions.get(key) {
            Some(deletion) => RequestJson::WithDeletion(epoch, *deletion),
            None => RequestJson::Epoch(epoch),
        };
        let texts: BTreeMap<String, RequestJson> =
            self.partitions.iter().map(|(key, epoch)| (key.to_string(), json(key, *epoch))).collect();
        frame::encode(KEY, &texts)
    }

    /// Decodes a request from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed, has another API key or version, or lists more than [`MAX_PARTITIONS`]
    /// partitions.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self::decode_with_deletions(frame)?.0)
    }

    /// Like [`Request::decode`], and also returns the deletions.
    ///
    /// # Errors
    /// See [`Request::decode`].
    pub fn decode_with_deletions(frame: &[u8]) -> Result<(Self, Deletions), DecodeError> {
        let texts: BTreeMap<String, RequestJson> = frame::decode(KEY, frame)?;
        if texts.len() > MAX_PARTITIONS {
            return Err(DecodeError(format!(
                "the request lists {} partitions; the limit is {MAX_PARTITIONS}",
                texts.len()
            )));
        }
        let (mut partitions, mut deletions) = (BTreeMap::new(), Deletions::new());
        for (key, json) in texts {
            let key = frame::partition(&key)?;
            let (RequestJson::Epoch(epoch) | RequestJson::WithDeletion(epoch, _)) = json;
            partitions.insert(key, epoch);
            if let RequestJson::WithDeletion(_, deletion) = json {
                deletions.insert(key, deletion);
            }
        }
        Ok((Self { partitions }, deletions))
    }
}

impl Response {
    /// Encodes the response as a frame with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with_histories(&Histories::new())
    }

    /// Like [`Response::encode`], and adds each log's history.
    #[must_use]
    pub fn encode_with_histories(&self, histories: &Histories) -> Vec<u8> {
        let json = |key: &PartitionKey, report: &Report| ReportJson {
            generation: report.generation.to_string(),
            last_epoch: report.last_epoch,
            log_start: report.log_start,
            log_end: report.log_end,
            refuses: report.refuses,
            history: histories.get(key).cloned(),
        };
        let reports = self.reports.iter().map(|(key, report)| (key.to_string(), json(key, report))).collect();
        frame::encode(KEY, &ResponseJson { broker: self.broker, reports })
    }

    /// Decodes a response from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has another API key or version.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self::decode_with_histories(frame)?.0)
    }

    /// Like [`Response::decode`], and also returns the histories that the broker has included.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has another API key or version.
    pub fn decode_with_histories(frame: &[u8]) -> Result<(Self, Histories), DecodeError> {
        let response: ResponseJson = frame::decode(KEY, frame)?;
        let (mut reports, mut histories) = (BTreeMap::new(), Histories::new());
        for (key, json) in response.reports {
            let key = frame::partition(&key)?;
            let generation = json.generation.parse().map_err(|_| malformed(&json.generation))?;
            let ReportJson { last_epoch, log_start, log_end, refuses, history, .. } = json;
            reports.insert(key, Report { generation, last_epoch, log_start, log_end, refuses });
            histories.extend(history.map(|history| (key, history)));
        }
        Ok((Self { broker: response.broker, reports }, histories))
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use milena_crds::partition::Generation;

    use crate::MAX_FRAME;

    fn key(partition: i32) -> PartitionKey {
        PartitionKey { topic_id: Uuid::from_u128(7), partition }
    }

    #[test]
    fn encoding_round_trips() {
        let request = Request { partitions: [(key(0), 3), (key(1), 9)].into() };
        let frame = request.encode();
        let length = u32::from_be_bytes(frame[..4].try_into().unwrap());
        assert_eq!(usize::try_from(length).unwrap(), frame.len() - 4);
        assert_eq!(Request::decode(&frame[4..]).unwrap(), request);
        assert!(frame.ends_with(br#"/1":9}"#), "0.2.1 expects a number");
        let deletion = Deletion::new(i32::MAX, i64::MAX);
        let deletions: Deletions = [(key(1), deletion)].into();
        let frame = request.encode_with_deletions(&deletions);
        assert_eq!(Request::decode_with_deletions(&frame[4..]).unwrap(), (request, deletions));
        let generation = Generation { disk: 0xa, unclean_starts: 2 };
        let report =
            Report { generation, last_epoch: -1, log_start: i64::MAX, log_end: i64::MAX, refuses: 4 };
        let response = Response { broker: 2, reports: [(key(5), report)].into() };
        assert_eq!(Response::decode(&response.encode()[4..]).unwrap(), response);
        let histories =
            [(key(5), History::new(i64::MAX, vec![(i32::MAX, i64::MAX); 100]).with_deletion(deletion))]
                .into();
        let frame = response.encode_with_histories(&histories);
        assert_eq!(Response::decode_with_histories(&frame[4..]).unwrap(), (response, histories));
        assert!(frame.len() < MAX_FRAME / MAX_PARTITIONS, "the largest response fits");
    }

    #[test]
    fn malformed_input_is_rejected() {
        let frame = Request { partitions: [(key(0), 3)].into() }.encode();
        for cut in 0..frame.len() - 4 {
            assert!(Request::decode(&frame[4..4 + cut]).is_err());
            assert!(Response::decode(&frame[4..4 + cut]).is_err());
        }
        let many = Request { partitions: (0..1001).map(|index| (key(index), 0)).collect() };
        assert!(Request::decode(&many.encode()[4..]).is_err());
        let mut other = frame;
        other[7] = 2;
        assert!(Request::decode(&other[4..]).is_err());
    }
}
