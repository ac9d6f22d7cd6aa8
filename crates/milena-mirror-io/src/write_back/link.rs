//! Access to a mirror's source cluster for writing records back to it after the cutover. A broker's
//! write-back tasks (one per partition) share a cached list of the source's topics, and their batches are
//! combined into shared Produce requests.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::{
    ProduceRequest, ProduceResponse,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use milena_admin::{Cluster, Connection, Error, Resource, Result};
use milena_mirror::topics::Listing;
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, Semaphore, mpsc, oneshot},
    time::Instant,
};
use uuid::Uuid;

use crate::{
    Mirror,
    topics::{
        logs::PartitionLeader,
        requests::{self, check, topic_name},
    },
};

/// Maximum number of partitions that write back at the same time. It bounds the memory for records in flight.
const MAX_CONCURRENT_STEPS: usize = 256;
/// Target size in bytes of all requests to one broker in one round trip.
const ROUND_BYTES: usize = 8 << 20;
/// Time for which the source's topic metadata is cached for all writers.
pub(crate) const METADATA_CACHE_TIME: Duration = Duration::from_secs(1);
/// The last Produce version that does not implicitly add partitions to a transaction. It identifies topics by name.
pub(crate) const PRODUCE_VERSION: i16 = 11;
/// The first Produce version that identifies topics by ID.
const PRODUCE_BY_ID_VERSION: i16 = 13;

/// The access to the source that the write-back tasks of all partitions share.
pub(crate) struct WriteBackLink {
    /// The mirror whose source the records are written back to.
    pub mirror: Arc<Mirror>,
    /// Limits how many partitions write records back to the source at the same time. A partition's task holds
    /// a permit while it reads and sends a set of batches.
    pub steps: Semaphore,
    listing: tokio::sync::Mutex<Option<(Instant, Arc<Listing>)>>,
    /// For each topic, whether the source mirrors it from this cluster, and the time of that check.
    loops: Mutex<HashMap<String, LoopCheck>>,
    /// Queues of batches to send: one for each source broker and [`Delivery`] mode. Each queue has a task
    /// that drains it and that ends when the queue is dropped.
    queues: Mutex<HashMap<(i32, Delivery), mpsc::UnboundedSender<Job>>>,
}

type LoopCheck = (Instant, Arc<OnceCell<bool>>);

/// How the batches of one partition are kept in order on their way to the source.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Delivery {
    /// The idempotent producer's sequence numbers keep the batches in order. The source acknowledges each
    /// batch.
    Sequenced,
    /// The batches are sent on one connection, and all but the last use `acks=0`. That keeps them in order,
    /// because a broker that rejects an `acks=0` batch closes the connection without reading the next
    /// request.
    Chained,
}

/// Batches of one partition, in order.
struct Job {
    topic: String,
    topic_id: Uuid,
    index: i32,
    batches: Vec<Bytes>,
    /// The offset of each acknowledged batch.
    reply: oneshot::Sender<Vec<Result<i64>>>,
}

impl Job {
    fn place(&self, leader: i32) -> PartitionLeader<'_> {
        PartitionLeader { topic: &self.topic, topic_id: self.topic_id, index: self.index, leader }
    }
}

impl WriteBackLink {
    /// Creates the shared access to the source. Connections are opened on demand.
    pub(crate) fn new(mirror: Arc<Mirror>) -> WriteBackLink {
        let steps = Semaphore::new(MAX_CONCURRENT_STEPS);
        WriteBackLink {
            mirror,
            steps,
            listing: Default::default(),
            loops: Mutex::default(),
            queues: Mutex::default(),
        }
    }

    /// Returns the source's topics, from the cache if they were requested at most `age` before this call.
    pub(crate) async fn listing(&self, source: &Cluster, age: Duration) -> Result<Arc<Listing>> {
        let called = Instant::now();
        let mut known = self.listing.lock().await;
        if let Some((_, listing)) = known.as_ref().filter(|(since, _)| called - *since <= age) {
            return Ok(listing.clone());
        }
        let requested = Instant::now();
        let listing = Arc::new(requests::list_topics(source).await?);
        *known = Some((requested, listing.clone()));
        Ok(listing)
    }

    /// Returns whether the source cluster has its own mirror that syncs `topic` with this cluster. Writing
    /// records back would then create a loop.
    pub(crate) async fn is_loop(&self, source: &Cluster, topic: &str) -> Result<bool> {
        let response = {
            let mut loops = self.loops.lock();
            let known = loops.entry(topic.to_owned()).or_insert_with(|| (Instant::now(), Arc::default()));
            if known.1.initialized() && known.0.elapsed() > METADATA_CACHE_TIME * 10 {
                *known = (Instant::now(), Arc::default());
            }
            known.1.clone()
        };
        let our_id = self.mirror.node.view().image.cluster_id.clone();
        response.get_or_try_init(|| requests::mirrors_this_cluster(source, topic, &our_id)).await.copied()
    }

    /// Produces batches in order, and returns the offset of each.
    pub(crate) async fn produce(&self, place: PartitionLeader<'_>, batches: Vec<Bytes>) -> Vec<Result<i64>> {
        self.submit(place, batches, Delivery::Sequenced).await
    }

    /// Produces batches of several producers in one round trip, and returns the offset of the last one. After an error the
    /// source has a prefix of the batches.
    pub(crate) async fn produce_chain(&self, place: PartitionLeader<'_>, batches: Vec<Bytes>) -> Result<i64> {
        self.submit(place, batches, Delivery::Chained).await.pop().unwrap_or_else(|| Err(no_response()))
    }

    async fn submit(
        &self,
        place: PartitionLeader<'_>,
        batches: Vec<Bytes>,
        delivery: Delivery,
    ) -> Vec<Result<i64>> {
        let (reply, receiver) = oneshot::channel();
        let job = Job {
            topic: place.topic.to_owned(),
            topic_id: place.topic_id,
            index: place.index,
            batches,
            reply,
        };
        let start = || {
            let (queue, jobs) = mpsc::unbounded_channel();
            tokio::spawn(send_jobs(self.mirror.clone(), place.leader, delivery, jobs));
            queue
        };
        let _ = self.queues.lock().entry((place.leader, delivery)).or_insert_with(start).send(job);
        receiver.await.unwrap_or_else(|_| vec![Err(no_response())])
    }
}

fn no_response() -> Error {
    Error::Missing(Resource::Other("response from the source".to_owned()))
}

/// Checks that the topics still have these IDs. A request that names a topic would also reach a re-created topic.
pub(crate) async fn check_topic_ids(connection: &Connection, topics: BTreeMap<&str, Uuid>) -> Result<()> {
    if topics.values().all(Uuid::is_nil) {
        return Ok(());
    }
    let request = requests::metadata_of(topics.keys().copied(), false);
    let listing = Listing::of(&connection.ask(&request, i16::MAX).await?);
    for (name, id) in topics {
        if !id.is_nil() && listing.topic(name).and_then(|it| it.id).is_some_and(|listed| listed != id) {
            return Err(Error::Missing(Resource::Other(format!("mirrored topic {name} at the source"))));
        }
    }
    Ok(())
}

/// Returns the Produce version for the jobs. Checks the topic IDs first if that version cannot carry them.
async fn produce_version(connection: &Connection, jobs: &[Job]) -> Result<i16> {
    if connection.version::<ProduceRequest>(PRODUCE_BY_ID_VERSION)? == PRODUCE_BY_ID_VERSION
        && jobs.iter().all(|job| !job.topic_id.is_nil())
    {
        return Ok(PRODUCE_BY_ID_VERSION);
    }
    let topics = jobs.iter().map(|job| (&*job.topic, job.topic_id)).collect();
    check_topic_ids(connection, topics).await.map(|()| PRODUCE_VERSION)
}

/// Builds a Produce request with one batch per partition.
pub(crate) fn produce_request<'a>(
    batches: impl Iterator<Item = (PartitionLeader<'a>, &'a Bytes)>,
) -> ProduceRequest {
    let mut topics = BTreeMap::<_, Vec<PartitionProduceData>>::new();
    for (PartitionLeader { topic, topic_id, index, .. }, batch) in batches {
        let data = PartitionProduceData::default().with_index(index).with_records(Some(batch.clone()));
        topics.entry((topic, topic_id)).or_default().push(data);
    }
    let topic = |((name, id), data)| {
        TopicProduceData::default().with_name(topic_name(name)).with_topic_id(id).with_partition_data(data)
    };
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(requests::change_timeout_ms())
        .with_topic_data(topics.into_iter().map(topic).collect())
}

/// Returns the offset that the source assigned to a partition's batch.
pub(crate) fn offset_in(response: &ProduceResponse, place: PartitionLeader<'_>) -> Result<i64> {
    let PartitionLeader { topic, topic_id, index, .. } = place;
    let topics = response
        .responses
        .iter()
        .filter(|reply| *reply.name.0 == *topic || (reply.name.is_empty() && reply.topic_id == topic_id));
    let reply = topics.flat_map(|topic| &topic.partition_responses).find(|reply| reply.index == index);
    let reply = reply.ok_or_else(no_response)?;
    check(reply.error_code, reply.error_message.as_deref(), "the source rejected a batch")
        .map(|()| reply.base_offset)
}

async fn send_jobs(
    mirror: Arc<Mirror>,
    broker: i32,
    delivery: Delivery,
    mut queue: mpsc::UnboundedReceiver<Job>,
) {
    let mut chain_connection = None;
    while let Some(first) = queue.recv().await {
        let size = |job: &Job| job.batches.iter().map(Bytes::len).sum::<usize>();
        let (mut bytes, mut jobs) = (size(&first), vec![first]);
        while bytes < ROUND_BYTES
            && let Ok(job) = queue.try_recv()
        {
            bytes += size(&job);
            jobs.push(job);
        }
        // Drop the batches whose write-back task has stopped. The partition may already have a new task,
        // whose batches would otherwise share a Produce request with the old task's.
        jobs.retain(|job| !job.reply.is_closed());
        let responses = match delivery {
            Delivery::Sequenced => {
                send_round(&mirror, broker, &jobs).await.unwrap_or_else(|error| vec![Err(error)])
            }
            Delivery::Chained => vec![send_chains(&mirror, broker, &mut chain_connection, &jobs).await],
        };
        for job in jobs {
            let offset = |response: &Result<ProduceResponse>| {
                offset_in(response.as_ref().map_err(Clone::clone)?, job.place(broker))
            };
            let offsets = responses.iter().take(job.batches.len()).map(offset).collect();
            let _ = job.reply.send(offsets);
        }
    }
}

/// Sends the batches of several partitions (one job each) in pipelined Produce requests. The first request
/// has each partition's first batch, the next request has each partition's second batch, and so on.
async fn send_round(mirror: &Mirror, broker: i32, jobs: &[Job]) -> Result<Vec<Result<ProduceResponse>>> {
    let connection = mirror.source().await?.broker(broker).await?;
    let version = produce_version(&connection, jobs).await?;
    let mut requests = Vec::new();
    for turn in 0..jobs.iter().map(|job| job.batches.len()).max().unwrap_or(0) {
        requests.push(produce_request(
            jobs.iter().filter_map(|job| Some((job.place(broker), job.batches.get(turn)?))),
        ));
    }
    let pending: Vec<_> = requests.iter().map(|request| connection.ask(request, version)).collect();
    Ok(join_all(pending).await)
}

/// Sends each partition's batches in a series of Produce requests, of which only the last is acknowledged.
/// The last request therefore has the last batch of every partition. The requests use a separate connection,
/// because the source closes the connection if it rejects an `acks=0` batch.
async fn send_chains(
    mirror: &Mirror,
    broker: i32,
    kept: &mut Option<Connection>,
    jobs: &[Job],
) -> Result<ProduceResponse> {
    let connection = match kept.take().filter(|connection| !connection.is_closed()) {
        Some(connection) => connection,
        None => mirror.source().await?.dedicated_connection(broker).await?,
    };
    let version = produce_version(&connection, jobs).await?;
    let request = |remaining: usize| {
        produce_request(
            jobs.iter().filter_map(|job| Some((job.place(broker), job.batches.iter().nth_back(remaining)?))),
        )
    };
    let longest = jobs.iter().map(|job| job.batches.len()).max().unwrap_or(0);
    for remaining in (1..longest).rev() {
        connection.send_one_way(&request(remaining).with_acks(0), version).await?;
    }
    let response = connection.ask(&request(0), version).await?;
    *kept = Some(connection);
    Ok(response)
}
