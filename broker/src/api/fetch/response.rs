//! Builds Fetch responses.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_node::metrics::OTHERS;
use milena_protocol::{FetchResponseData, FetchedPartition, FetchedTopic, Records};
use milena_replicas::{PartitionError, View};
use uuid::Uuid;

use crate::{
    api::{Call, endpoint},
    fetch::{PartitionResponse, SentOffsets, Session, TopicKey},
};

/// First version whose clients retry KAFKA_STORAGE_ERROR (KIP-112).
const STORAGE_ERRORS: i16 = 6;
/// First version whose response includes the current leader (KIP-951).
const REPORTS_LEADER: i16 = 16;

/// A Fetch response that is being built.
pub(crate) struct ResponseBuilder<'a> {
    call: &'a Call,
    view: &'a View,
    rack: &'a str,
    /// The preferred read replica for partitions that are not redirected, or -1.
    read_replica: i32,
    topics: Vec<FetchedTopic>,
    /// The leaders that errors refer to.
    leaders: Vec<i32>,
}

impl<'a> ResponseBuilder<'a> {
    /// Creates an empty response. `read_replica` is this broker's ID if every response must name it as the
    /// preferred read replica, which kafka-python needs to keep reading from a follower.
    pub(crate) fn new(call: &'a Call, view: &'a View, rack: &'a str, read_replica: Option<i32>) -> Self {
        let read_replica = read_replica.unwrap_or(-1);
        ResponseBuilder { call, view, rack, read_replica, topics: Vec::new(), leaders: Vec::new() }
    }

    /// Adds every partition of a full fetch. `changed` must be in request order.
    pub(crate) fn add_all(&mut self, session: &Session, changed: Vec<PartitionResponse>) {
        let mut changed = changed.into_iter();
        for (topic, count, listed) in session.listed_topics() {
            let mut partitions = Vec::with_capacity(count);
            for (index, offsets) in listed {
                if changed.as_slice().first().is_some_and(|next| next.index == index && next.topic == *topic)
                {
                    partitions.extend(changed.next().map(|response| self.convert(response)));
                } else {
                    partitions.push(without_records(index, offsets, self.read_replica));
                }
            }
            self.topics.push(topic_of(topic, partitions));
        }
    }

    /// Adds the partitions of an incremental fetch.
    pub(crate) fn add_changed(&mut self, changed: Vec<PartitionResponse>) {
        let mut last = None;
        for response in changed {
            let (topic, partition) = (response.topic.clone(), self.convert(response));
            match self.topics.last_mut() {
                Some(open) if last.as_ref() == Some(&topic) => open.partitions.push(partition),
                _ => {
                    self.topics.push(topic_of(&topic, vec![partition]));
                    last = Some(topic);
                }
            }
        }
    }

    /// Returns the response.
    pub(crate) fn finish(self, session_id: i32) -> FetchResponseData {
        let endpoints = endpoint::of_leaders(self.call, self.view, self.leaders);
        FetchResponseData { error_code: 0, session_id, topics: self.topics, endpoints }
    }

    /// Converts the result of a read, and counts its records as fetched.
    fn convert(
        &mut self,
        PartitionResponse { topic, index, outcome, .. }: PartitionResponse,
    ) -> FetchedPartition {
        let found = match outcome {
            Ok(found) => found,
            Err(error) => return self.convert_error(index, &error),
        };
        if !found.records.is_empty() {
            let name = match &topic {
                TopicKey::Id(id) => self.view.image.names.get(id),
                TopicKey::Name(name) => Some(name),
            };
            self.call.count_fetched(name.map_or(OTHERS, AsRef::as_ref), self.rack, found.records.len());
        }
        FetchedPartition {
            index,
            error_code: 0,
            high_watermark: found.high_watermark,
            last_stable_offset: found.last_stable_offset,
            log_start_offset: found.log_start_offset,
            diverging: found.diverging,
            leader: None,
            preferred_read_replica: found.nearer.unwrap_or(self.read_replica),
            aborted: found.aborted,
            records: found.records,
        }
    }

    fn convert_error(&mut self, index: i32, error: &PartitionError) -> FetchedPartition {
        let version = self.call.head.api_version;
        let code = match error.code {
            ResponseError::KafkaStorageError if version < STORAGE_ERRORS => {
                ResponseError::NotLeaderOrFollower
            }
            code => code,
        };
        let leader = error.leader.filter(|_| version >= REPORTS_LEADER);
        self.leaders.extend(leader.map(|(id, _)| id));
        FetchedPartition {
            error_code: code.code(),
            leader,
            ..without_records(index, SentOffsets::NOTHING, -1)
        }
    }
}

fn topic_of(topic: &TopicKey, partitions: Vec<FetchedPartition>) -> FetchedTopic {
    match topic {
        TopicKey::Id(id) => FetchedTopic { name: Arc::default(), id: *id, partitions },
        TopicKey::Name(name) => FetchedTopic { name: name.clone(), id: Uuid::nil(), partitions },
    }
}

fn without_records(index: i32, offsets: SentOffsets, preferred_read_replica: i32) -> FetchedPartition {
    FetchedPartition {
        index,
        error_code: 0,
        high_watermark: offsets.high_watermark,
        last_stable_offset: offsets.last_stable_offset,
        log_start_offset: offsets.log_start_offset,
        diverging: None,
        leader: None,
        preferred_read_replica,
        aborted: Vec::new(),
        records: Records::NONE,
    }
}
