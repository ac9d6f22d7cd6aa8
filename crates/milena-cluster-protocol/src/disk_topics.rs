//! Lists the topics that are in a broker's log directories but that it does not serve. The operator sends
//! this request before it creates topics (safety rule 12).
//!
//! The request is `{}` for the first page and `{"after": "<topic id>"}` for later pages. The response is
//! `{"broker": 1, "epoch": 7, "generation": "9f2c41d7-1", "topics": {"<topic id>": {"name": "orders",
//! "partitions": 6, "logs": [0, 3], "leaderEpoch": 4, "inSync": {"1": 2670477783}}, …}, "more": false}`. It
//! omits `topics` until the broker knows its cluster.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::partition::Generation;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::frame::{self, malformed};
use crate::{DecodeError, MAX_FRAME};

/// API key of the request, far above Kafka's range.
pub(crate) const KEY: i16 = 0x4d4c;
/// Bytes reserved for the parts of a response other than its topics.
const OVERHEAD: usize = 256;

/// A topic that is in a broker's log directories but that the broker does not serve.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskTopic {
    /// The Kafka topic name. It is empty if the topic was soft-deleted, so that a new topic with the same
    /// name does not adopt these logs.
    pub name: String,
    /// Lower bound of the topic's partition count.
    pub partitions: i32,
    /// Partitions whose logs are on this broker.
    #[serde(default)]
    pub logs: BTreeSet<i32>,
    /// The highest leader epoch in this broker's logs of the topic.
    #[serde(default)]
    pub leader_epoch: i32,
    /// Brokers in the last known ISR of any of the topic's partitions, with their disk ids.
    #[serde(default)]
    pub in_sync: BTreeMap<i32, u32>,
}

/// A request for the topics that a broker has on disk but does not serve.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Pagination cursor. Only topics with a higher id are listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Uuid>,
}

/// One page of the list of topics that a broker has on disk but does not serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Id of the responding broker.
    pub broker: i32,
    /// The broker epoch.
    pub epoch: i64,
    /// The broker's log generation.
    pub generation: Generation,
    /// The topics, or `None` until the broker knows which cluster it belongs to.
    pub topics: Option<BTreeMap<Uuid, DiskTopic>>,
    /// Whether another page follows.
    pub more: bool,
}

#[derive(Serialize, Deserialize)]
struct ResponseJson {
    broker: i32,
    epoch: i64,
    generation: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    topics: Option<BTreeMap<Uuid, DiskTopic>>,
    #[serde(default)]
    more: bool,
}

impl Request {
    /// Encodes the request as a frame with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        frame::encode(KEY, self)
    }

    /// Decodes a request from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has another API key or version.
    pub(crate) fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        frame::decode(KEY, frame)
    }
}

impl Response {
    /// Encodes the response as a frame with its length prefix. If not all topics fit, omits the rest and sets
    /// `more`.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut room = MAX_FRAME.saturating_sub(OVERHEAD);
        let mut fits = |(id, topic): &(&Uuid, &DiskTopic)| {
            // Serializing strings, numbers and maps cannot fail.
            let size = serde_json::to_vec(&(id, topic)).map_or(0, |json| json.len());
            room.checked_sub(size).map(|left| room = left).is_some()
        };
        let topics = self.topics.as_ref().map(|topics| {
            let some = topics.iter().take_while(|topic| fits(topic));
            some.map(|(id, topic)| (*id, topic.clone())).collect::<BTreeMap<Uuid, DiskTopic>>()
        });
        let all = self.topics.as_ref().map(BTreeMap::len) == topics.as_ref().map(BTreeMap::len);
        frame::encode(
            KEY,
            &ResponseJson {
                broker: self.broker,
                epoch: self.epoch,
                generation: self.generation.to_string(),
                topics,
                more: self.more || !all,
            },
        )
    }

    /// Decodes a response from a frame without its length prefix.
    ///
    /// # Errors
    /// Fails if the frame is malformed or has another API key or version.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let ResponseJson { broker, epoch, generation, topics, more } = frame::decode(KEY, frame)?;
        let generation = generation.parse().map_err(|_| malformed(&generation))?;
        Ok(Self { broker, epoch, generation, topics, more })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(logs: i32) -> DiskTopic {
        DiskTopic {
            name: "orders".to_owned(),
            partitions: logs,
            logs: (0..logs).collect(),
            leader_epoch: 3,
            in_sync: [(1, 0x9f2c_41d7)].into(),
        }
    }

    fn response(topics: Option<BTreeMap<Uuid, DiskTopic>>) -> Response {
        let generation = Generation { disk: 0xa, unclean_starts: 2 };
        Response { broker: 2, epoch: 7, generation, topics, more: false }
    }

    #[test]
    fn encoding_round_trips() {
        for request in [Request::default(), Request { after: Some(Uuid::from_u128(7)) }] {
            let frame = request.encode();
            assert_eq!(Request::decode(&frame[4..]).unwrap(), request);
            assert!((0..frame.len() - 4).all(|cut| Request::decode(&frame[4..4 + cut]).is_err()));
        }
        for topics in [None, Some(BTreeMap::new()), Some([(Uuid::from_u128(7), topic(3))].into())] {
            let response = response(topics);
            assert_eq!(Response::decode(&response.encode()[4..]).unwrap(), response);
        }
    }

    #[test]
    fn topics_that_do_not_fit_are_on_the_next_page() {
        let all: BTreeMap<Uuid, DiskTopic> =
            (0..60).map(|index| (Uuid::from_u128(index), topic(10_000))).collect();
        let (mut seen, mut request, mut responses) = (BTreeMap::new(), Request::default(), 0);
        loop {
            let rest = all.iter().filter(|(id, _)| request.after.is_none_or(|after| **id > after));
            let rest = rest.map(|(id, topic)| (*id, topic.clone())).collect();
            let frame = response(Some(rest)).encode();
            assert!(frame.len() <= MAX_FRAME);
            let read = Response::decode(&frame[4..]).unwrap();
            seen.extend(read.topics.unwrap());
            responses += 1;
            if !read.more {
                break;
            }
            request.after = seen.keys().next_back().copied();
        }
        assert!(seen == all && responses > 1);
    }
}
