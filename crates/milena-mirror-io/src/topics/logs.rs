//! Reads a partition's offset range and a few of its batches, from the source or from its local leader.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use kafka_protocol::{ResponseError, messages::ListOffsetsRequest, protocol::Request};
use milena_admin::{Cluster, Error, Resource, Result};
use milena_control::cluster::Topic;
use milena_mirror::{
    topics::{
        SourceTopic,
        claims::{Comparison, LogEnds},
    },
    write_back::{LogMatch, compare_records},
};
use milena_peers::Peers;
use milena_protocol::client::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_LOCAL_VERSION, LATEST, fetch_request, list_offsets_request, offset_at,
    records_from,
};
use milena_records::Batches;
use milena_replicas::Partition;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{
    local_log::{self, DOWNLOAD_POLL_INTERVAL, DOWNLOAD_TIMEOUT},
    requests::{check, only},
};

/// Number of offsets before the end offset that are compared.
const COMPARED_OFFSETS: i64 = 16;
/// Maximum size of one read in bytes, unless its first batch is larger.
const READ_BYTES: i32 = 256 << 10;
/// The last request versions that use topic names rather than topic ids.
const FETCH_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;
/// Time that a leader may take to download records from its bucket. Before 3.8, Apache Kafka cancels the download then.
const DOWNLOAD_WAIT_MS: i32 = 3000;
/// Timeout of a request to another broker of this cluster.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// The log of one partition.
#[derive(Clone, Copy)]
pub(crate) enum Log<'a> {
    /// A log on a broker of the source cluster.
    Source(&'a Cluster, PartitionLeader<'a>),
    /// A log on another broker of this cluster.
    Peer(&'a Peers, PartitionLeader<'a>),
    /// A log on this broker.
    Local(&'a Partition),
}

/// A partition and its leader.
#[derive(Clone, Copy)]
pub(crate) struct PartitionLeader<'a> {
    /// Name of the topic.
    pub topic: &'a str,
    /// ID of the topic, or nil if the cluster has no topic IDs.
    pub topic_id: Uuid,
    /// Index of the partition.
    pub index: i32,
    /// Broker id of the leader.
    pub leader: i32,
}

fn leaderless(topic: &str, index: i32) -> Error {
    Error::Missing(Resource::Other(format!("leader of partition {index} of topic {topic}")))
}

impl<'a> Log<'a> {
    /// Returns the log of a source partition.
    pub(crate) fn at_source(
        source: &'a Cluster,
        topic: &'a str,
        listed: &SourceTopic,
        index: i32,
    ) -> Result<Log<'a>> {
        let leader = usize::try_from(index).ok().and_then(|index| listed.leaders.get(index).copied());
        let leader = leader.filter(|leader| *leader >= 0).ok_or_else(|| leaderless(topic, index))?;
        Ok(Log::Source(
            source,
            PartitionLeader { topic, topic_id: listed.id.unwrap_or_default(), index, leader },
        ))
    }

    /// Returns a handle to the leader's log of a partition in this cluster. `own` is this broker's replica,
    /// if it has one.
    pub(crate) fn in_this_cluster(
        peers: &'a Peers,
        topic: &'a Topic,
        index: i32,
        own: Option<&'a Partition>,
    ) -> Result<Log<'a>> {
        let leader = topic.partition(index).and_then(|state| state.leader).filter(|id| *id != peers.node.id);
        match (own.filter(|own| own.is_leader()), leader) {
            (Some(own), _) => Ok(Log::Local(own)),
            (None, Some(leader)) => Ok(Log::Peer(
                peers,
                PartitionLeader { topic: &topic.name, topic_id: topic.id, index, leader },
            )),
            (None, None) => Err(leaderless(&topic.name, index)),
        }
    }

    async fn ask<R: Request>(self, request: &R, version: i16) -> Result<R::Response> {
        match self {
            Log::Source(source, place) => source.ask(place.leader, request, version).await,
            Log::Peer(peers, place) => {
                peers.ask(place.leader, version, request, PEER_TIMEOUT).await.map_err(|error| Error::Lost {
                    endpoint: milena_admin::Server::Peer(place.leader),
                    cause: milena_admin::ConnectionFailure::Other(error.to_string()),
                })
            }
            Log::Local(own) => Err(leaderless(&own.topic, own.index)),
        }
    }

    /// Returns the log start offset.
    pub(crate) async fn start(self) -> Result<i64> {
        self.offset(EARLIEST).await
    }

    /// Returns the high watermark of a remote log, or the log end offset of this broker's log.
    pub(crate) async fn end(self) -> Result<i64> {
        self.offset(LATEST).await
    }

    async fn offset(self, which: i64) -> Result<i64> {
        let place = match self {
            Log::Local(own) if which == EARLIEST => return Ok(local_log::start(own)),
            Log::Local(own) => return Ok(own.reader().log_end_offset()),
            Log::Source(_, place) | Log::Peer(_, place) => place,
        };
        let request = list_offsets_request([(place.topic, offset_at(place.index, which))]);
        let version = if which == EARLIEST_LOCAL { EARLIEST_LOCAL_VERSION } else { LIST_OFFSETS_VERSION };
        let response = only(only(self.ask(&request, version).await?.topics)?.partitions)?;
        check(response.error_code, None, place.topic).map(|()| response.offset)
    }

    /// Returns whether a remote leader has to download `offset` from its bucket.
    async fn is_only_in_bucket(self, offset: i64) -> Result<bool> {
        if let Log::Source(source, place) = self {
            let connection = source.broker(place.leader).await?;
            if connection.version::<ListOffsetsRequest>(i16::MAX)? < EARLIEST_LOCAL_VERSION {
                return Ok(false);
            }
        }
        Ok(offset < self.offset(EARLIEST_LOCAL).await?)
    }

    /// Reads the first batches of `offsets`. The result is empty only if the log has none.
    async fn read_once(self, offsets: Range<i64>) -> Result<Bytes> {
        let place = match self {
            Log::Local(own) => {
                let most = usize::try_from(READ_BYTES).unwrap_or_default();
                return Ok(local_log::read(own, offsets.start..i64::MAX, most).await?.bytes);
            }
            Log::Source(_, place) | Log::Peer(_, place) => place,
        };
        let deadline = Instant::now() + DOWNLOAD_TIMEOUT;
        let mut max_wait_ms = 0;
        loop {
            let bytes = self.fetch(place, offsets.start, max_wait_ms).await?;
            // A leader responds without records while it waits for its bucket.
            if !bytes.is_empty() || !self.is_only_in_bucket(offsets.start).await? {
                return Ok(bytes);
            }
            if Instant::now() >= deadline {
                let message = "the leader's bucket has not returned the records";
                check(ResponseError::RequestTimedOut.code(), Some(message), place.topic)?;
            }
            max_wait_ms = DOWNLOAD_WAIT_MS;
            sleep(DOWNLOAD_POLL_INTERVAL).await;
        }
    }

    async fn fetch(self, place: PartitionLeader<'_>, offset: i64, max_wait_ms: i32) -> Result<Bytes> {
        let partition = records_from(place.index, offset, READ_BYTES);
        let request = fetch_request([(place.topic, partition)], READ_BYTES)
            .with_min_bytes(1)
            .with_max_wait_ms(max_wait_ms);
        let mut response = self.ask(&request, FETCH_VERSION).await?;
        // The source withholds records while the mirror is over its quota.
        while response.responses.is_empty() && response.throttle_time_ms > 0 {
            sleep(Duration::from_millis(response.throttle_time_ms.unsigned_abs().into())).await;
            response = self.ask(&request, FETCH_VERSION).await?;
        }
        let reply = only(only(response.responses)?.partitions)?;
        check(reply.error_code, None, place.topic).map(|()| reply.records.unwrap_or_default())
    }

    /// Passes the batches that contain these offsets to `show`, in order. Deleted offsets are skipped.
    pub(crate) async fn read(
        self,
        mut offsets: Range<i64>,
        show: &mut (dyn FnMut(&[u8]) + Send),
    ) -> Result<()> {
        if !offsets.is_empty() {
            offsets.start = offsets.start.max(self.start().await?);
        }
        while !offsets.is_empty() {
            let bytes = self.read_once(offsets.clone()).await?;
            let mut last = None;
            for batch in
                Batches::new(&bytes).flatten().take_while(|batch| batch.header.base_offset < offsets.end)
            {
                show(batch.bytes);
                last = Some(batch.header.next_offset());
            }
            offsets.start = last.filter(|next| *next > offsets.start).unwrap_or(offsets.end);
        }
        Ok(())
    }

    /// Compares this log with the source's. Reads this log's end offset first, so that a log that is being
    /// mirrored never appears to be ahead of the source.
    pub(crate) async fn compare_with(self, theirs: Log<'_>) -> Result<Comparison> {
        let (our_end, their_end) = (self.end().await?, theirs.end().await?);
        if our_end == 0 {
            let logs = LogEnds { our_end, their_end, likeness: LogMatch::Unknown };
            return Ok(Comparison { logs, our_start: 0, their_start: 0 });
        }
        let logs = LogEnds {
            our_end,
            their_end,
            likeness: self.compare_before(theirs, our_end.min(their_end)).await?,
        };
        Ok(Comparison { logs, our_start: self.start().await?, their_start: theirs.start().await? })
    }

    /// Compares the records of the two logs at the last [`COMPARED_OFFSETS`] offsets before `end`. Both logs
    /// must have reached `end`.
    pub(crate) async fn compare_before(self, other: Log<'_>, end: i64) -> Result<LogMatch> {
        let offsets = (end - COMPARED_OFFSETS).max(0)..end;
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        self.read(offsets.clone(), &mut |batch| ours.extend_from_slice(batch)).await?;
        other.read(offsets, &mut |batch| theirs.extend_from_slice(batch)).await?;
        Ok(compare_records(&ours, &theirs))
    }
}
