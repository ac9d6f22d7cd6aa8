//! Fetches a broker's log end offsets, which the operator compares to elect a leader in a recovery election
//! or an unclean election (safety rule 8).
//!
//! The request is `{"<topic id>/<partition>": <leader epoch>, …}`, with `[<leader epoch>, <deletion>]` for a
//! partition that has a missed deletion. The response is `{"broker": 1, "reports": {"<topic id>/<partition>":
//! {"generation": "9f2c41d7-1", "lastEpoch": 3, "logStart": 0, "logEnd": 70, "refuses": 5, "history":
//! {"highWatermark": 60, "epochs": [[0, 0], [3, 50]], "deletion": {"leaderEpoch": 0, "offset": 0}}}, …}}`. It omits
//! partitions that the broker cannot report yet.

use std::collections::BTreeMap;

use milena_crds::partition::{self, PartitionKey};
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
pub struct Deletion {
    /// The leader epoch at `offset`. It identifies the history whose records were deleted.
    pub leader_epoch: i32,
    /// The log start offset after the deletion.
    pub offset: i64,
}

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

    /// Returns the latest deletion that the replica knows of, or `None` if it cannot apply deletions.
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

/// The request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionRequest {
    /// The leader epoch that the broker must reject from now on, together with all lower epochs.
    pub leader_epoch: i32,
    /// A deletion that the broker must apply before it reports.
    pub missed_deletion: Option<Deletion>,
}

/// A request for the log end offsets of some partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The partitions to report.
    pub partitions: BTreeMap<PartitionKey, PartitionRequest>,
}

/// A replica's report on its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The log's offsets and generation.
    pub position: partition::Report,
    /// The log's high watermark, leader epochs and last deletion.
    pub history: History,
}

impl From<partition::Report> for Report {
    /// Returns a report with an empty history.
    fn from(position: partition::Report) -> Self {
        Self { position, history: History::default() }
    }
}

/// A broker's log end offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Id of the responding broker.
    pub broker: i32,
    /// The log of each partition that the broker can report.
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
    #[serde(default)]
    history: History,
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
        let json = |request: &PartitionRequest| match request.missed_deletion {
            Some(deletion) => RequestJson::WithDeletion(request.leader_epoch, deletion),
            None => RequestJson::Epoch(request.leader_epoch),
        };
        let texts: BTreeMap<String, RequestJson> =
            self.partitions.iter().map(|(key, request)| (key.to_string(), json(request))).collect();
        frame::encode(KEY, &texts)
    }

    /// Decodes a request from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed, has another API key or version, or lists more than [`MAX_PARTITIONS`]
    /// partitions.
    pub(crate) fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let texts: BTreeMap<String, RequestJson> = frame::decode(KEY, frame)?;
        if texts.len() > MAX_PARTITIONS {
            return Err(DecodeError(format!(
                "the request lists {} partitions; the limit is {MAX_PARTITIONS}",
                texts.len()
            )));
        }
        let mut partitions = BTreeMap::new();
        for (key, json) in texts {
            let (leader_epoch, missed_deletion) = match json {
                RequestJson::Epoch(epoch) => (epoch, None),
                RequestJson::WithDeletion(epoch, deletion) => (epoch, Some(deletion)),
            };
            partitions.insert(frame::partition(&key)?, PartitionRequest { leader_epoch, missed_deletion });
        }
        Ok(Self { partitions })
    }
}

impl Response {
    /// Encodes the response as a frame with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let json = |Report { position, history }: &Report| ReportJson {
            generation: position.generation.to_string(),
            last_epoch: position.last_epoch,
            log_start: position.log_start,
            log_end: position.log_end,
            refuses: position.refuses,
            history: history.clone(),
        };
        let reports = self.reports.iter().map(|(key, report)| (key.to_string(), json(report))).collect();
        frame::encode(KEY, &ResponseJson { broker: self.broker, reports })
    }

    /// Decodes a response from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has another API key or version.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let response: ResponseJson = frame::decode(KEY, frame)?;
        let mut reports = BTreeMap::new();
        for (key, json) in response.reports {
            let key = frame::partition(&key)?;
            let generation = json.generation.parse().map_err(|_| malformed(&json.generation))?;
            let ReportJson { last_epoch, log_start, log_end, refuses, history, .. } = json;
            let position = partition::Report { generation, last_epoch, log_start, log_end, refuses };
            reports.insert(key, Report { position, history });
        }
        Ok(Self { broker: response.broker, reports })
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

    const REQUEST: PartitionRequest = PartitionRequest { leader_epoch: 3, missed_deletion: None };

    #[test]
    fn largest_response_round_trips() {
        let deletion = Deletion { leader_epoch: i32::MAX, offset: i64::MAX };
        let generation = Generation { disk: 0xa, unclean_starts: 2 };
        let position = partition::Report {
            generation,
            last_epoch: -1,
            log_start: i64::MAX,
            log_end: i64::MAX,
            refuses: 4,
        };
        let history = History::new(i64::MAX, vec![(i32::MAX, i64::MAX); 100]).with_deletion(deletion);
        let response = Response { broker: 2, reports: [(key(5), Report { position, history })].into() };
        let frame = response.encode();
        assert_eq!(Response::decode(&frame[4..]).unwrap(), response);
        assert!(frame.len() < MAX_FRAME / MAX_PARTITIONS, "the largest response fits");
    }

    #[test]
    fn malformed_input_is_rejected() {
        let frame = Request { partitions: [(key(0), REQUEST)].into() }.encode();
        for cut in 0..frame.len() - 4 {
            assert!(Request::decode(&frame[4..4 + cut]).is_err());
            assert!(Response::decode(&frame[4..4 + cut]).is_err());
        }
        let many = Request { partitions: (0..1001).map(|index| (key(index), REQUEST)).collect() };
        assert!(Request::decode(&many.encode()[4..]).is_err());
        let mut other = frame;
        other[7] = 2;
        assert!(Request::decode(&other[4..]).is_err());
    }
}
