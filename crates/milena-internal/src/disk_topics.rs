//! Which topics lie in your log directories that you do not serve? Asked before topics are made (rule 12).
//!
//! Asked is `{"after": "<topic id>"}`, or `{}` for the
//! first topics; the answer is `{"broker": 1, "epoch": 7, "generation": "9f2c41d7-1", "topics": {"<topic id>": {"name":
//! "orders", "partitions": 6, "logs": [0, 3], "leaderEpoch": 4, "inSync": {"1": 2670477783}}, …}, "more": false}`, without
//! `topics` while the broker does not know its cluster yet.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::partition::Generation;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::frame::{self, unreadable};
use crate::{MAX_FRAME, Unreadable};

/// API key of a question: far above Kafka's own.
pub(crate) const KEY: i16 = 0x4d4c;
/// Bytes of an answer that are not its topics.
const AROUND: usize = 256;

/// A topic in the log directories of a broker that does not serve it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskTopic {
    /// Kafka's name of the topic. Empty if it was soft-deleted, so that no new topic adopts its logs by name.
    pub name: String,
    /// How many partitions it has at least.
    pub partitions: i32,
    /// Partitions whose logs are here.
    #[serde(default)]
    pub logs: BTreeSet<i32>,
    /// The highest leader epoch in those logs.
    #[serde(default)]
    pub leader_epoch: i32,
    /// Brokers that were in sync with one of its partitions by what this broker remembers, with the ids of their disks.
    #[serde(default)]
    pub in_sync: BTreeMap<i32, u32>,
}

/// Which topics lie in your log directories that you do not serve?
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// Those with higher ids alone: what the answer before had no room for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Uuid>,
}

/// What a broker answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The broker that answers.
    pub broker: i32,
    /// Its broker epoch.
    pub epoch: i64,
    /// Generation of its logs.
    pub generation: Generation,
    /// The topics; none while it does not know its cluster yet.
    pub topics: Option<BTreeMap<Uuid, DiskTopic>>,
    /// Whether there are more than those.
    pub more: bool,
}

#[derive(Serialize, Deserialize)]
struct AnswerJson {
    broker: i32,
    epoch: i64,
    generation: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    topics: Option<BTreeMap<Uuid, DiskTopic>>,
    #[serde(default)]
    more: bool,
}

impl Question {
    /// The frame, with its length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        frame::encode(KEY, self)
    }

    /// The question in a frame without its length.
    ///
    /// # Errors
    /// It is none, or of another version.
    pub fn decode(frame: &[u8]) -> Result<Self, Unreadable> {
        frame::decode(KEY, frame)
    }
}

impl Answer {
    /// The frame, with its length. Topics that do not fit are left out, and it says that there are more.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut room = MAX_FRAME.saturating_sub(AROUND);
        let mut fits = |(id, topic): &(&Uuid, &DiskTopic)| {
            // Texts, numbers and maps of them can always be written.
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
            &AnswerJson {
                broker: self.broker,
                epoch: self.epoch,
                generation: self.generation.to_string(),
                topics,
                more: self.more || !all,
            },
        )
    }

    /// The answer in a frame without its length.
    ///
    /// # Errors
    /// It is none, or of another version.
    pub fn decode(frame: &[u8]) -> Result<Self, Unreadable> {
        let AnswerJson { broker, epoch, generation, topics, more } = frame::decode(KEY, frame)?;
        let generation = generation.parse().map_err(|_| unreadable(&generation))?;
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

    fn answer(topics: Option<BTreeMap<Uuid, DiskTopic>>) -> Answer {
        let generation = Generation { disk: 0xa, unclean_starts: 2 };
        Answer { broker: 2, epoch: 7, generation, topics, more: false }
    }

    #[test]
    fn what_is_written_is_read() {
        for question in [Question::default(), Question { after: Some(Uuid::from_u128(7)) }] {
            let frame = question.encode();
            assert_eq!(Question::decode(&frame[4..]).unwrap(), question);
            assert!((0..frame.len() - 4).all(|cut| Question::decode(&frame[4..4 + cut]).is_err()));
        }
        for topics in [None, Some(BTreeMap::new()), Some([(Uuid::from_u128(7), topic(3))].into())] {
            let answer = answer(topics);
            assert_eq!(Answer::decode(&answer.encode()[4..]).unwrap(), answer);
        }
    }

    #[test]
    fn topics_that_do_not_fit_are_in_the_next_answer() {
        let all: BTreeMap<Uuid, DiskTopic> =
            (0..60).map(|index| (Uuid::from_u128(index), topic(10_000))).collect();
        let (mut seen, mut question, mut answers) = (BTreeMap::new(), Question::default(), 0);
        loop {
            let rest = all.iter().filter(|(id, _)| question.after.is_none_or(|after| **id > after));
            let rest = rest.map(|(id, topic)| (*id, topic.clone())).collect();
            let frame = answer(Some(rest)).encode();
            assert!(frame.len() <= MAX_FRAME);
            let read = Answer::decode(&frame[4..]).unwrap();
            seen.extend(read.topics.unwrap());
            answers += 1;
            if !read.more {
                break;
            }
            question.after = seen.keys().next_back().copied();
        }
        assert!(seen == all && answers > 1);
    }
}
