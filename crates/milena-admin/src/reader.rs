//! Reading records of a topic: from a place on, up to where it ends now or as they come.

pub(crate) mod fetched;
mod in_order;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::{Duration, Instant},
};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use kafka_protocol::{
    ResponseError,
    messages::{
        BrokerId, FetchRequest, FetchResponse,
        fetch_request::{FetchPartition, FetchTopic},
    },
    protocol::StrBytes,
};
use tokio::time::sleep;

pub use in_order::InOrder;

use crate::{Cluster, Error, Place, Record, Result, connection::Connection};

/// The newest version that names topics; later ones have ids.
const READER_FETCH_VERSION: i16 = 12;
/// How long a leader that has nothing new may wait with its answer.
const FETCH_MAX_WAIT: Duration = Duration::from_millis(500);
/// How long a partition without a leader is left alone.
const LEADERLESS_PAUSE: Duration = Duration::from_millis(200);
/// At most so much of all partitions together is in an answer, unless one batch is larger.
const READER_FETCH_BYTES: i32 = 16 << 20;
/// The same of one partition.
const MAX_PARTITION_BYTES: i32 = 1 << 20;

/// What is to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The topic.
    pub topic: String,
    /// Its partitions, all if there are none.
    pub partitions: Vec<i32>,
    /// Where to begin.
    pub start: Start,
    /// Records written before this time alone, in milliseconds since 1970.
    pub before: Option<i64>,
    /// Whether to go on at the end and wait for new records.
    pub follow: bool,
    /// Whether records of transactions that are open or were aborted are left out, as a consumer with
    /// `isolation.level=read_committed` does.
    pub committed: bool,
    /// [`Cluster::read`] ends after so many records.
    pub limit: usize,
}

/// Where to begin in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the first record that is there.
    Earliest,
    /// At the end: only new records.
    Latest,
    /// At this offset, or the first one after it.
    Offset(i64),
    /// At the first record of this time or later, in milliseconds since 1970.
    Time(i64),
    /// So many offsets before the end.
    Last(i64),
}

impl Query {
    /// A whole topic from a place on, up to where it ends now.
    #[must_use]
    pub fn new(topic: &str, start: Start, limit: usize) -> Query {
        let topic = topic.to_owned();
        Query { topic, partitions: Vec::new(), start, before: None, follow: false, committed: true, limit }
    }

    /// The newest records of a topic.
    #[must_use]
    pub fn newest(topic: &str, limit: usize) -> Query {
        Query::new(topic, Start::Last(i64::try_from(limit).unwrap_or(i64::MAX)), limit)
    }
}

/// Reads a topic, all leaders side by side.
pub struct Reader {
    cluster: Cluster,
    query: Query,
    positions: BTreeMap<i32, Position>,
    /// Partitions that are not asked for more just now.
    held: BTreeSet<i32>,
    /// Whether it begins where each partition does.
    whole: bool,
    /// Connections of leaders that are not asked just now.
    idle: HashMap<i32, Connection>,
    /// Leaders that are.
    busy: BTreeSet<i32>,
    answers: FuturesUnordered<BoxFuture<'static, Answer>>,
    /// What went wrong, and is to be looked at.
    trouble: Option<Error>,
    /// When something came last.
    progress: Instant,
}

/// Where the reader is in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    leader: Option<i32>,
    /// The next offset to read.
    next: i64,
    /// The first that is not read any more.
    end: Option<i64>,
    /// Since when it cannot be read.
    away: Option<Instant>,
}

struct Answer {
    leader: i32,
    outcome: Result<(Connection, FetchResponse)>,
}

impl Cluster {
    /// Reads records and comes back with them: those with the oldest time first.
    ///
    /// # Errors
    /// The topic does not exist or may not be read, or a leader does not answer.
    pub async fn read(&self, query: &Query) -> Result<Vec<Record>> {
        if matches!(query.start, Start::Last(_)) {
            return Ok(self.newest(query).await?.0);
        }
        let reader = Reader::new(self, Query { follow: false, ..query.clone() }).await?;
        let (mut reader, mut records) = (InOrder::new(vec![reader]), Vec::new());
        while records.len() < query.limit
            && let Some(more) = reader.next().await?
        {
            records.extend(more.into_iter().map(|(_, record)| record));
        }
        records.truncate(query.limit);
        Ok(records)
    }

    /// Reads the newest records, up to the query's limit, and comes back with a reader that goes on behind them: it ends at
    /// once, unless the query follows.
    ///
    /// # Errors
    /// As [`Cluster::read`].
    pub async fn newest(&self, query: &Query) -> Result<(Vec<Record>, Reader)> {
        let limit = i64::try_from(query.limit).unwrap_or(i64::MAX);
        let mut offsets = limit;
        loop {
            let start = Start::Last(offsets);
            let mut reader = Reader::new(self, Query { start, follow: false, ..query.clone() }).await?;
            let mut records = Vec::new();
            while let Some(more) = reader.next().await? {
                records.extend(more);
            }
            // Offsets may be of transactions' markers, or gone by compaction.
            if records.len() < query.limit && !reader.whole {
                offsets = offsets.saturating_mul(8).max(8);
                continue;
            }
            sort(&mut records);
            records.drain(..records.len().saturating_sub(query.limit));
            if query.follow {
                reader.follow();
            }
            return Ok((records, reader));
        }
    }
}

/// By time, and those of a partition in their order there: clocks and clients may give a later one an earlier time.
fn sort(records: &mut Vec<Record>) {
    records.sort_unstable_by_key(|record| (record.partition, record.offset));
    let (mut partition, mut latest) = (None, None);
    let timed = records.drain(..).map(|record| {
        if partition != Some(record.partition) {
            (partition, latest) = (Some(record.partition), None);
        }
        latest = latest.max(record.timestamp);
        (latest, record)
    });
    let mut timed: Vec<_> = timed.collect();
    timed.sort_by_key(|(time, _)| *time);
    records.extend(timed.into_iter().map(|(_, record)| record));
}

impl Reader {
    /// Finds where to begin.
    ///
    /// # Errors
    /// The topic or a partition does not exist, or a leader does not answer.
    pub async fn new(cluster: &Cluster, query: Query) -> Result<Reader> {
        let mut topic = cluster.topic(&query.topic).await?;
        for partition in &query.partitions {
            if !topic.partitions.iter().any(|known| known.partition == *partition) {
                return Err(Error::Missing(format!("partition {partition} in topic {}", query.topic)));
            }
        }
        if !query.partitions.is_empty() {
            topic.partitions.retain(|partition| query.partitions.contains(&partition.partition));
        }
        let topics = [topic];
        let at = async |place| cluster.offsets(&topics, place, query.committed).await;
        let latest = at(Place::Latest).await?;
        let end = match query.before {
            Some(time) => Some(at(Place::Time(time)).await?),
            None if query.follow => None,
            None => Some(latest.clone()),
        };
        let start = match query.start {
            Start::Latest => latest.clone(),
            Start::Time(time) => at(Place::Time(time)).await?,
            Start::Earliest | Start::Offset(_) | Start::Last(_) => at(Place::Earliest).await?,
        };
        let [topic] = topics;
        let mut positions = BTreeMap::new();
        let mut whole = true;
        for partition in &topic.partitions {
            let place = (topic.name.clone(), partition.partition);
            let (Some(first), Some(latest)) = (start.get(&place), latest.get(&place)) else {
                return Err(Error::leaderless(&format!("partition {} of topic {}", place.1, place.0)));
            };
            let next = match query.start {
                Start::Offset(offset) => offset.max(*first),
                Start::Last(offsets) => latest.saturating_sub(offsets).max(*first),
                _ => *first,
            };
            whole &= next <= *first;
            let end = end.as_ref().and_then(|end| end.get(&place).copied());
            let position = Position { leader: partition.leader, next, end, away: None };
            positions.insert(partition.partition, position);
        }
        Ok(Reader {
            cluster: cluster.clone(),
            query,
            positions,
            held: BTreeSet::new(),
            whole,
            idle: HashMap::new(),
            busy: BTreeSet::new(),
            answers: FuturesUnordered::new(),
            trouble: None,
            progress: Instant::now(),
        })
    }

    /// The next records; none where all is read. It may be dropped while it waits, and called again.
    ///
    /// # Errors
    /// The topic is gone or may not be read, or a partition cannot be read for longer than
    /// [`crate::Config::patience`].
    pub async fn next(&mut self) -> Result<Option<Vec<Record>>> {
        loop {
            if let Some(error) = self.trouble.take() {
                self.find_leaders(error).await?;
            }
            if !self.wants_more() {
                return Ok(None);
            }
            self.ask_leaders();
            let Some(Answer { leader, outcome }) = self.answers.next().await else { continue };
            self.busy.remove(&leader);
            let records = match outcome {
                Ok((connection, response)) => {
                    self.idle.insert(leader, connection);
                    self.take(response)
                }
                Err(error) => {
                    let lost = self.positions.values_mut().filter(|position| position.leader == Some(leader));
                    lost.for_each(Position::is_away);
                    self.trouble = Some(error);
                    continue;
                }
            };
            if !records.is_empty() {
                self.progress = Instant::now();
                return Ok(Some(records));
            }
            if !self.query.follow && self.progress.elapsed() >= self.cluster.config().patience {
                return Err(Error::Malformed {
                    what: format!("the rest of topic {}", self.query.topic),
                    reason: "its leaders show no more, although more was there".to_owned(),
                });
            }
        }
    }

    /// Goes on behind the end that it had.
    fn follow(&mut self) {
        self.query.follow = true;
        self.held.clear();
        self.positions.values_mut().for_each(|position| position.end = None);
    }

    /// Leaves these partitions alone, and asks for the others.
    fn hold(&mut self, partitions: BTreeSet<i32>) {
        self.held = partitions;
        self.progress = Instant::now();
    }

    /// Whether there is more of a partition that is not held.
    fn wants_more(&self) -> bool {
        self.positions.keys().any(|partition| !self.held.contains(partition) && self.has_more(*partition))
    }

    /// Whether a partition is not read to its end.
    fn has_more(&self, partition: i32) -> bool {
        self.positions.get(&partition).is_some_and(|position| !position.is_at_end())
    }

    /// What is new in an answer. What went wrong is left to be looked at.
    fn take(&mut self, response: FetchResponse) -> Vec<Record> {
        let mut records = Vec::new();
        let topic = &self.query.topic;
        if let Err(error) = Error::check(response.error_code, None, || format!("topic {topic}")) {
            self.trouble = Some(error);
        }
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let partition = data.partition_index;
            let Some(position) = self.positions.get_mut(&partition) else { continue };
            if data.error_code == ResponseError::OffsetOutOfRange.code() {
                // What was there is deleted by now, or the log was cut.
                let there = data.log_start_offset..=data.high_watermark;
                position.next = if position.next < *there.start() { *there.start() } else { *there.end() };
                continue;
            }
            let what = || format!("partition {partition} of topic {topic}");
            let read = Error::check(data.error_code, None, what).and_then(|()| {
                fetched::records(&data, position.next, position.end, self.query.committed, &mut records)
                    .map_err(|error| Error::Malformed { what: what(), reason: error.to_string() })
            });
            match read {
                Ok(next) => {
                    // An answer may reach behind the end: a reader that follows later begins at the end.
                    position.next = position.end.map_or(next, |end| next.min(end));
                    position.away = None;
                }
                Err(error) => {
                    position.is_away();
                    self.trouble = Some(error);
                }
            }
        }
        records
    }

    /// Waits a little and looks which brokers lead now.
    async fn find_leaders(&mut self, error: Error) -> Result<()> {
        let patience = self.cluster.config().patience;
        let given_up = |position: &Position| position.away.is_some_and(|since| since.elapsed() >= patience);
        if !error.may_pass() || self.positions.values().any(given_up) {
            return Err(error);
        }
        sleep(LEADERLESS_PAUSE).await;
        match self.cluster.topic(&self.query.topic).await {
            Ok(topic) => {
                for partition in topic.partitions {
                    if let Some(position) = self.positions.get_mut(&partition.partition) {
                        position.leader = partition.leader;
                    }
                }
                Ok(())
            }
            Err(error) if error.may_pass() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Asks every leader that is not asked yet.
    fn ask_leaders(&mut self) {
        let mut shares: BTreeMap<i32, Vec<FetchPartition>> = BTreeMap::new();
        let wanted = self.positions.iter_mut();
        for (partition, position) in
            wanted.filter(|(number, position)| !position.is_at_end() && !self.held.contains(number))
        {
            let Some(leader) = position.leader else {
                position.is_away();
                self.trouble =
                    Some(Error::leaderless(&format!("partition {partition} of topic {}", self.query.topic)));
                continue;
            };
            let partition = FetchPartition::default()
                .with_partition(*partition)
                .with_fetch_offset(position.next)
                .with_partition_max_bytes(MAX_PARTITION_BYTES);
            shares.entry(leader).or_default().push(partition);
        }
        for (leader, partitions) in shares {
            if !self.busy.insert(leader) {
                continue;
            }
            let connection = self.idle.remove(&leader);
            let topic = StrBytes::from_string(self.query.topic.clone());
            let topic = FetchTopic::default().with_topic(topic.into()).with_partitions(partitions);
            let request = FetchRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_max_wait_ms(i32::try_from(FETCH_MAX_WAIT.as_millis()).unwrap_or_default())
                .with_min_bytes(1)
                .with_max_bytes(READER_FETCH_BYTES)
                .with_isolation_level(i8::from(self.query.committed))
                .with_session_epoch(-1)
                .with_topics(vec![topic]);
            let cluster = self.cluster.clone();
            self.answers.push(Box::pin(async move {
                let ask = async {
                    let connection = match connection.filter(|connection| !connection.is_closed()) {
                        Some(connection) => connection,
                        None => cluster.apart(leader).await?,
                    };
                    let response = connection.ask(&request, READER_FETCH_VERSION).await?;
                    Ok((connection, response))
                };
                Answer { leader, outcome: ask.await }
            }));
        }
    }
}

impl Position {
    fn is_at_end(&self) -> bool {
        self.end.is_some_and(|end| self.next >= end)
    }

    fn is_away(&mut self) {
        self.away.get_or_insert_with(Instant::now);
    }
}
