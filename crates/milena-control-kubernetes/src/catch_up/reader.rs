//! Reads current resourceVersions from the API server. Reads happen in *rounds*: one round serves all callers
//! that are waiting when it starts. Rounds are rate limited, so Kafka clients cannot overload the API server
//! through this module.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    pin::pin,
    time::Duration,
};

use futures::future::join_all;
use k8s_openapi::{NamespaceResourceScope, api::core::v1::Secret};
use kube::{Api, Client, Resource, api::ListParams};
use milena_crds::{KafkaCluster, KafkaPartitions, KafkaTopic, KafkaUser, names};
use serde::de::DeserializeOwned;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until, timeout},
};
use tracing::{info, warn};

use super::version_of;
use crate::{broker_identity::BrokerIdentity, outage::causes};

/// Interval between rounds of API server reads under sustained demand.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// Burst allowance of the rate limit: up to this much idle time is saved, so that a short series of reads
/// runs without pauses.
const BURST: Duration = Duration::from_secs(2);
/// The cost of a list in the rate limit: each time this many objects are listed, the next read from the API
/// server is delayed by another [`ROUND_INTERVAL`].
const OBJECTS_PER_ROUND: usize = 200;
/// Maximum number of KafkaTopics that one round of reads fetches with individual GET requests. If more are
/// needed, it lists all KafkaTopics instead.
const MAX_SINGLE_TOPICS: usize = 16;
/// Maximum number of objects in one response, which limits the memory that a list needs.
const PAGE_SIZE: u32 = 500;
/// Time after which the API server counts as unresponsive.
const READ_TIMEOUT: Duration = milena_kubeclient::REQUEST_TIMEOUT;

/// Selects the objects whose current resourceVersion is read from the API server. The caller then waits until
/// the broker's watch of these objects has reached that version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Read {
    /// The KafkaCluster.
    Cluster,
    /// The KafkaTopic with this object name.
    Topic(String),
    /// All KafkaTopics of the namespace.
    AllTopics,
    /// The cluster's KafkaPartitions.
    Partitions,
    /// All KafkaUsers of the namespace.
    Users,
    /// The Secret with the users' SCRAM credentials.
    Credentials,
}

/// A caller's request for the current resourceVersion of some objects.
pub(crate) struct Request {
    /// The objects to read.
    pub read: Read,
    /// Receives the objects' highest resourceVersion, or the cause of the failure.
    pub reply: oneshot::Sender<Result<u64, String>>,
}

/// The task that reads current resourceVersions from the API server, in rate-limited rounds.
pub(crate) struct Reader {
    source: Source,
    queue: mpsc::UnboundedReceiver<Request>,
}

impl Reader {
    /// Creates a reader that serves the requests in `queue`.
    pub(crate) fn new(
        client: Client,
        place: &BrokerIdentity,
        queue: mpsc::UnboundedReceiver<Request>,
    ) -> Reader {
        let source = Source { client, namespace: place.namespace.clone(), cluster: place.cluster.clone() };
        Reader { source, queue }
    }

    /// Serves requests until the queue is closed.
    pub(crate) async fn run(mut self) {
        let mut next_round = Instant::now().checked_sub(BURST).unwrap_or_else(Instant::now);
        while let Some(first) = self.queue.recv().await {
            if next_round > Instant::now() {
                sleep_until(next_round).await;
            }
            // Serve only the requests that are queued now. A request that arrives later cannot share these
            // API server reads, because they may start before a change that its client expects to see.
            let mut requests = vec![first];
            requests.extend(std::iter::from_fn(|| self.queue.try_recv().ok()));
            let listed = self.run_round(requests).await;
            let rounds = u32::try_from(1 + listed / OBJECTS_PER_ROUND).unwrap_or(1);
            let earliest = Instant::now().checked_sub(BURST).unwrap_or(next_round);
            next_round = next_round.max(earliest) + ROUND_INTERVAL * rounds;
        }
    }

    /// Reads the requested resourceVersions from the API server and sends the replies. Returns the number of
    /// objects listed, which counts toward the rate limit.
    async fn run_round(&mut self, mut requests: Vec<Request>) -> usize {
        let is_single_topic = |read: &Read| matches!(read, Read::Topic(_));
        let distinct = |requests: &[Request]| -> BTreeSet<Read> {
            requests.iter().map(|request| request.read.clone()).collect()
        };
        if distinct(&requests).into_iter().filter(is_single_topic).count() > MAX_SINGLE_TOPICS {
            for request in requests.iter_mut().filter(|request| is_single_topic(&request.read)) {
                request.read = Read::AllTopics;
            }
        }
        let reads = distinct(&requests);
        let jobs: Vec<_> = reads.iter().map(|read| self.source.versions(read)).collect();
        let Ok(results) = timeout(READ_TIMEOUT, join_all(jobs)).await else {
            requests.into_iter().for_each(reject);
            self.reject_until_responsive().await;
            return 0;
        };
        let listed = results.iter().flatten().map(Vec::len).sum();
        let highest = |versions: Vec<u64>| versions.into_iter().max().unwrap_or(0);
        let results = results.into_iter().map(|result| result.map(highest).map_err(|error| causes(&error)));
        let results: BTreeMap<Read, Result<u64, String>> = reads.into_iter().zip(results).collect();
        for Request { read, reply } in requests {
            if let Some(result) = results.get(&read) {
                // Sending fails if the caller has stopped waiting, which is harmless.
                let _ = reply.send(result.clone());
            }
        }
        listed
    }

    /// Fails requests at once while the API server hangs, so that they do not each wait for the timeout.
    async fn reject_until_responsive(&mut self) {
        warn!("the API server does not respond; requests that need current metadata fail until it does");
        let source = &self.source;
        let mut probe =
            pin!(async { while timeout(READ_TIMEOUT, source.versions(&Read::Cluster)).await.is_err() {} });
        loop {
            tokio::select! {
                () = &mut probe => break,
                Some(request) = self.queue.recv() => reject(request),
            }
        }
        info!("the API server responds again; resuming requests that need current metadata");
    }
}

fn reject(request: Request) {
    // Sending fails if the caller has stopped waiting, which is harmless.
    let _ = request.reply.send(Err(format!("no response within {READ_TIMEOUT:?}")));
}

/// The objects of one cluster in the API server.
struct Source {
    client: Client,
    namespace: String,
    cluster: String,
}

impl Source {
    async fn versions(&self, read: &Read) -> kube::Result<Vec<u64>> {
        let all = ListParams::default().limit(PAGE_SIZE);
        match read {
            Read::Cluster => self.get::<KafkaCluster>(&self.cluster).await,
            Read::Topic(name) => self.get::<KafkaTopic>(name).await,
            Read::AllTopics => self.list::<KafkaTopic>(all).await,
            Read::Partitions => {
                self.list::<KafkaPartitions>(all.fields(&format!("spec.cluster={}", self.cluster))).await
            }
            Read::Users => empty_if_refused(self.list::<KafkaUser>(all).await),
            Read::Credentials => {
                empty_if_refused(self.get::<Secret>(&names::credentials_secret(&self.cluster)).await)
            }
        }
    }

    async fn get<K>(&self, name: &str) -> kube::Result<Vec<u64>>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
    {
        let api = Api::<K>::namespaced(self.client.clone(), &self.namespace);
        Ok(api.get_metadata_opt(name).await?.iter().map(version_of).collect())
    }

    /// Lists the objects' resourceVersions. A list request without a resourceVersion is a consistent read,
    /// whichever API server handles it, and all its pages come from the same snapshot.
    async fn list<K>(&self, mut parameters: ListParams) -> kube::Result<Vec<u64>>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
    {
        let api = Api::<K>::namespaced(self.client.clone(), &self.namespace);
        let mut versions = Vec::new();
        loop {
            let page = api.list_metadata(&parameters).await?;
            versions.extend(page.items.iter().map(version_of));
            parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if parameters.continue_token.is_none() {
                return Ok(versions);
            }
        }
    }
}

/// Treats a 403 or 404 response as an empty list. If a cluster has no authentication, its brokers lack the
/// RBAC permission to read KafkaUsers. Their metadata then has no users, so there is nothing to catch up
/// with.
fn empty_if_refused(result: kube::Result<Vec<u64>>) -> kube::Result<Vec<u64>> {
    match result {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(Vec::new()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    };

    use kube::client::Body;
    use serde_json::json;
    use tokio::time::sleep;

    use super::*;

    /// A fake API server that runs on Tokio's paused clock. Each object's resourceVersion is the sequence
    /// number of the request.
    #[derive(Default)]
    struct Server {
        requests: AtomicU64,
        hangs: AtomicBool,
    }

    fn start() -> (Arc<Server>, mpsc::UnboundedSender<Request>) {
        let server = Arc::new(Server::default());
        let shared = server.clone();
        let respond = move |_: hyper::Request<Body>| {
            let server = shared.clone();
            async move {
                let version = server.requests.fetch_add(1, Ordering::Relaxed) + 1;
                sleep(Duration::from_millis(5)).await;
                while server.hangs.load(Ordering::Relaxed) {
                    sleep(Duration::from_millis(5)).await;
                }
                let metadata = json!({ "resourceVersion": version.to_string() });
                let body = json!({ "metadata": metadata, "items": [{ "metadata": metadata }] });
                hyper::Response::builder()
                    .body(Body::from(serde_json::to_vec(&body).unwrap()))
                    .map_err(std::io::Error::other)
            }
        };
        let client = Client::new(tower::service_fn(respond), "default");
        let (requests, queue) = mpsc::unbounded_channel();
        let source = Source { client, namespace: "default".to_owned(), cluster: "demo".to_owned() };
        tokio::spawn(Reader { source, queue }.run());
        (server, requests)
    }

    async fn send_request(requests: &mpsc::UnboundedSender<Request>, read: Read) -> Result<u64, String> {
        let (reply, response) = oneshot::channel();
        assert!(requests.send(Request { read, reply }).is_ok());
        response.await.unwrap()
    }

    #[tokio::test]
    async fn topics_are_listed_in_pages() {
        let respond = |request: hyper::Request<Body>| async move {
            let query = request.uri().query().unwrap();
            assert!(query.contains("limit=500"), "{query}");
            let (version, token) = if query.contains("continue=next") { ("9", "") } else { ("3", "next") };
            let items = json!([{ "metadata": { "resourceVersion": version } }]);
            let body = json!({ "metadata": { "continue": token }, "items": items });
            hyper::Response::builder()
                .body(Body::from(serde_json::to_vec(&body).unwrap()))
                .map_err(std::io::Error::other)
        };
        let client = Client::new(tower::service_fn(respond), "default");
        let source = Source { client, namespace: "default".to_owned(), cluster: "demo".to_owned() };
        assert_eq!(source.versions(&Read::AllTopics).await.unwrap(), [3, 9]);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_share_one_read() {
        let (server, requests) = start();
        let versions = join_all((0..1000).map(|_| send_request(&requests, Read::Partitions))).await;
        assert!(versions.iter().all(Result::is_ok));
        let topics =
            join_all((0..1000).map(|index| send_request(&requests, Read::Topic(format!("t{index}"))))).await;
        assert!(topics.iter().all(Result::is_ok));
        assert_eq!(server.requests.load(Ordering::Relaxed), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_does_not_join_a_read_that_has_started() {
        let (_server, requests) = start();
        let late = async {
            sleep(Duration::from_millis(2)).await;
            send_request(&requests, Read::Partitions).await
        };
        assert_eq!(tokio::join!(send_request(&requests, Read::Partitions), late), (Ok(1), Ok(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_are_rate_limited() {
        let (server, requests) = start();
        let end = Instant::now() + ROUND_INTERVAL * 100;
        while Instant::now() < end {
            send_request(&requests, Read::Partitions).await.unwrap();
        }
        assert!((100..125).contains(&server.requests.load(Ordering::Relaxed)));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_fail_at_once_while_the_api_server_hangs() {
        let (server, requests) = start();
        server.hangs.store(true, Ordering::Relaxed);
        assert!(send_request(&requests, Read::Partitions).await.is_err());
        let before = Instant::now();
        assert!(send_request(&requests, Read::Partitions).await.is_err());
        assert_eq!(Instant::now(), before);
        server.hangs.store(false, Ordering::Relaxed);
        sleep(READ_TIMEOUT).await;
        assert!(send_request(&requests, Read::Partitions).await.is_ok());
    }
}
