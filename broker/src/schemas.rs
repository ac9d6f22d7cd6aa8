//! The broker's schema registry. Its state is the topic `_schemas`, which each broker reads on demand,
//! without a background task. The partition's leader writes, and the other brokers forward writes to it.

mod authorization;
mod reader;
mod source;
mod validation;
mod writer;

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use milena_archive_io::Archiver;
use milena_cluster_protocol::schemas::{Request as SchemaRequest, Response as SchemaResponse};
use milena_isolation::{aside, watched};
use milena_node::{
    auth::Requester,
    memory::MemoryError,
    node::{Node, SchemaSnapshot},
};
use milena_peers::Peers;
use milena_registry::{Error, Method, Outcome, Progress, Reply, Request, Rights};
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, sleep},
};

use reader::Reader;
pub(crate) use validation::{Freshness, check_records};

/// Maximum time that a registry request waits for `_schemas` to have a leader that responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before a registry request is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Size of a request body, in bytes, above which it is not parsed on a thread that also serves network I/O.
const LONG_BODY: usize = 16 * 1024;
/// Time after which a compatibility check with many versions lets other requests have the locks.
const TURN: Duration = Duration::from_millis(100);

/// Lock that lets only one request in the process parse or list schemas at a time, because the memory limit
/// for that work covers the whole process.
static PARSING: Mutex<()> = Mutex::const_new(());

/// Takes the process-wide lock for parsing or listing schemas, if this request may need to do either. The
/// guard must not be held across I/O.
async fn lock_for_parsing(request: &Request) -> Option<MutexGuard<'static, ()>> {
    if request.may_use_much_memory() { Some(PARSING.lock().await) } else { None }
}

/// Evaluates a request for one [`TURN`]. Returns `None` if it needs another turn. The caller then releases its locks
/// and yields, so that other subjects are served and a shutdown can cancel the request.
fn evaluate(
    snapshot: &SchemaSnapshot,
    request: &Request,
    permissions: Rights<'_>,
    progress: &mut Progress,
) -> Option<Outcome> {
    let end = Instant::now() + TURN;
    milena_registry::answer_or_pause(&snapshot.registry, request, permissions, progress, &|| {
        Instant::now() >= end
    })
}

/// Returns the registry's port if it is available to clients of this Kafka listener.
pub(crate) fn port(node: &Node, kafka_listener: &str) -> Option<u16> {
    let (port, only) = node.schemas.port.get()?;
    only.as_ref().is_none_or(|only| only == kafka_listener).then_some(*port)
}

/// Metrics of the registry.
#[derive(Default)]
pub(crate) struct SchemaMetrics {
    requests: Family<[(&'static str, &'static str); 1], Counter>,
    versions: Gauge,
}

impl SchemaMetrics {
    /// Registers the metrics.
    pub(crate) fn register(registry: &mut prometheus_client::registry::Registry) -> SchemaMetrics {
        let metrics = SchemaMetrics::default();
        let help = "Requests to the schema registry, by HTTP status class";
        registry.register("schema_requests", help, metrics.requests.clone());
        let help = "Schema versions in the registry, as last read by this broker";
        registry.register("schema_versions", help, metrics.versions.clone());
        metrics
    }
}

/// A broker's schema registry, which handles the requests of the REST API.
pub struct Schemas {
    node: Arc<Node>,
    peers: Arc<Peers>,
    archiver: Arc<Archiver>,
    reader: Mutex<Reader>,
    /// Number of reads of `_schemas` that have started. A request uses it to recognize a read that started
    /// after the request did, and to reuse that read's result.
    reads_started: AtomicU64,
    /// Write lock. It is held from evaluating a write request until its records are committed.
    writing: Mutex<()>,
    metrics: SchemaMetrics,
}

impl Schemas {
    /// Creates a schema registry that has not read `_schemas` yet.
    pub(crate) fn new(archiver: Arc<Archiver>, metrics: SchemaMetrics) -> Schemas {
        let (reader, reads_started, writing) = Default::default();
        Schemas {
            node: archiver.node.clone(),
            peers: archiver.peers.clone(),
            archiver,
            reader,
            reads_started,
            writing,
            metrics,
        }
    }

    /// Handles a trusted registry request, without checking ACLs. Such requests come from the operator, or
    /// from this process when it registers KafkaSchemas.
    pub(crate) async fn handle_trusted(&self, question: SchemaRequest) -> SchemaResponse {
        let Reply { status, body } = self.handle_client(&question, None).await;
        SchemaResponse { status, body }
    }

    /// Handles a client request, subject to the requester's ACLs.
    pub(crate) async fn handle_client(
        &self,
        question: &SchemaRequest,
        requester: Option<&Requester>,
    ) -> Reply {
        self.serve(question, requester).await.unwrap_or_else(Reply::from)
    }

    /// Handles a write forwarded by another broker, which has authorized it and handles retries.
    pub(crate) async fn handle_forwarded(&self, question: SchemaRequest) -> SchemaResponse {
        let written = async { self.write_here(&parse(&question)?).await };
        let Reply { status, body } = written.await.unwrap_or_else(Reply::from);
        SchemaResponse { status, body }
    }

    /// Counts an HTTP response by status class.
    pub(crate) fn count_request(&self, status: u16) {
        let class = match status {
            ..400 => "2xx",
            400..500 => "4xx",
            500.. => "5xx",
        };
        self.metrics.requests.get_or_create(&[("status", class)]).inc();
    }

    async fn serve(&self, question: &SchemaRequest, requester: Option<&Requester>) -> Result<Reply, Error> {
        let (request, deadline) = (parse(question)?, Instant::now() + REQUEST_TIMEOUT);
        let mut progress = Progress::default();
        loop {
            let is_last = Instant::now() >= deadline;
            let error = match self.attempt(question, &request, requester, is_last, &mut progress).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            // Do not retry a deletion that may have succeeded, because a second deletion of `latest` would
            // remove another version.
            let may_repeat = error.code == Error::STORE
                || (error.code == Error::TIMEOUT && request.method != Method::Delete);
            if is_last || !may_repeat {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn attempt(
        &self,
        question: &SchemaRequest,
        request: &Request,
        requester: Option<&Requester>,
        is_last: bool,
        progress: &mut Progress,
    ) -> Result<Reply, Error> {
        let is_long = question.body.len() > LONG_BODY;
        let decide = async |snapshot: &SchemaSnapshot, progress: &mut Progress| {
            authorization::decide(&self.node, requester, request, progress, &|permissions, progress| {
                aside(is_long, || watched(|| evaluate(snapshot, request, permissions, progress)))
            })
            .await
        };
        let snapshot = match self.catch_up().await {
            Ok(snapshot) => snapshot,
            Err(error) => {
                // If `_schemas` cannot be read, respond from the registry's cached state, so that serializers
                // keep working. The cache may lack recent schemas, so use it only for successful responses,
                // never for "not found".
                let may_be_old = request.reads_by_id() || (is_last && request.method != Method::Put);
                let Some(old) = self.node.schemas.snapshot.load_full().filter(|_| may_be_old) else {
                    return Err(error);
                };
                let outcome = decide(&old, progress).await;
                let is_read_only = outcome.reply.status == 200 && outcome.records.is_empty();
                return if is_read_only { Ok(outcome.reply) } else { Err(error) };
            }
        };
        let outcome = decide(&snapshot, progress).await;
        if outcome.records.is_empty() {
            return Ok(outcome.reply);
        }
        // Reserve memory for the records to write, because many requests can be waiting to write at once. The
        // request's size is no bound: a small request produces a large record if it inherits the schema of
        // the subject's latest version.
        let records = outcome.records.iter().filter_map(|record| record.value.as_ref()).map(String::len);
        let bytes = outcome.reply.body.len() + records.sum::<usize>();
        let _memory = self.node.request_memory.reserve(bytes).map_err(|error| match error {
            MemoryError::Busy { .. } => Error::new(Error::STORE, error),
            MemoryError::TooLarge { .. } => Error::new(Error::MEMORY_LIMIT, error),
        })?;
        let reply = Box::pin(self.write(question, request, &snapshot, outcome, progress)).await?;
        if let Some(requester) = requester.filter(|_| reply.status < 300) {
            authorization::audit_change(&self.node, requester, request.method, &question.target);
        }
        Ok(reply)
    }
}

fn parse(question: &SchemaRequest) -> Result<Request, Error> {
    Request::parse(&question.method, &question.target, question.body.as_bytes())
}

/// Returns a retriable error for a request that changed nothing.
fn unavailable(cause: impl std::fmt::Display) -> Error {
    Error::new(Error::STORE, format!("The topic {} is not available: {cause}", milena_registry::TOPIC))
}
