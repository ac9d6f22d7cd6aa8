//! A cluster: which brokers it has, and which of them is asked.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use futures::future::join_all;
use kafka_protocol::{
    messages::{MetadataRequest, MetadataResponse, metadata_request::MetadataRequestTopic},
    protocol::{Request, StrBytes},
};
use tokio::time::sleep;

use crate::{Config, Endpoint, Error, Result, connection::Connection, schemas::Registry, tls::Encryption};

/// Before a request is sent again.
const REQUEST_RETRY_WAITS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_secs(1))
    .without_max_times();

/// A cluster that can be asked. Copies share their connections.
#[derive(Clone)]
pub struct Cluster(Arc<ClusterState>);

struct ClusterState {
    config: Config,
    encryption: Option<Encryption>,
    known: Mutex<KnownBrokers>,
    registry: tokio::sync::Mutex<Option<Registry>>,
}

/// What is known of the cluster.
#[derive(Default)]
struct KnownBrokers {
    /// The address that answered first.
    entrance: Option<Endpoint>,
    brokers: BTreeMap<i32, Endpoint>,
    controller: Option<i32>,
    connections: HashMap<Endpoint, ConnectionSlot>,
}

/// A connection that one caller makes, for which others wait.
type ConnectionSlot = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// Topics to ask about.
pub enum Topics<'a> {
    /// None: brokers alone.
    None,
    /// All.
    All,
    /// These.
    Named(&'a [&'a str]),
}

impl Cluster {
    /// Connects to the first broker that answers.
    ///
    /// # Errors
    /// None does: the error is that of the first address.
    pub async fn connect(config: Config) -> Result<Cluster> {
        let encryption = config.tls.as_ref().map(Encryption::new).transpose()?;
        let (known, registry) = Default::default();
        let cluster = Cluster(Arc::new(ClusterState { config, encryption, known, registry }));
        cluster.entrance().await?;
        Ok(cluster)
    }

    /// How it is reached.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    pub(crate) fn encryption(&self) -> Option<Encryption> {
        self.0.encryption.clone()
    }

    /// Its schema registry, once that was found.
    pub(crate) fn registry_slot(&self) -> &tokio::sync::Mutex<Option<Registry>> {
        &self.0.registry
    }

    /// Where the broker is that is asked where any will do.
    pub(crate) fn entrance_endpoint(&self) -> Option<Endpoint> {
        self.known(|known| known.entrance.clone())
    }

    /// Asks any broker.
    pub async fn ask_any<R: Request>(&self, request: &R, newest: i16) -> Result<R::Response> {
        self.entrance().await?.ask(request, newest).await
    }

    /// Asks one broker.
    pub async fn ask<R: Request>(&self, broker: i32, request: &R, newest: i16) -> Result<R::Response> {
        self.broker(broker).await?.ask(request, newest).await
    }

    /// Asks the controller.
    pub async fn ask_controller<R: Request>(&self, request: &R, newest: i16) -> Result<R::Response> {
        self.controller().await?.ask(request, newest).await
    }

    /// A connection to the controller, which any broker is where Kafka keeps its metadata itself.
    pub async fn controller(&self) -> Result<Connection> {
        let controller = self.known(|known| known.controller);
        let controller = match controller {
            Some(controller) => Some(controller),
            None => {
                self.metadata(&Topics::None).await?;
                self.known(|known| known.controller)
            }
        };
        match controller {
            Some(controller) => self.broker(controller).await,
            None => self.entrance().await,
        }
    }

    /// Asks every broker, side by side: each one's answer by its id.
    pub async fn ask_all<R: Request>(
        &self,
        request: &R,
        newest: i16,
    ) -> Result<Vec<(i32, Result<R::Response>)>> {
        self.metadata(&Topics::None).await?;
        let brokers: Vec<i32> = self.known(|known| known.brokers.keys().copied().collect());
        let ask = |broker| async move { (broker, self.ask(broker, request, newest).await) };
        Ok(join_all(brokers.into_iter().map(ask)).await)
    }

    /// Brokers and topics as any broker knows them. What it says of brokers is remembered.
    pub async fn metadata(&self, topics: &Topics<'_>) -> Result<MetadataResponse> {
        let topics = match topics {
            Topics::None => Some(Vec::new()),
            Topics::All => None,
            Topics::Named(names) => {
                let named = |name: &&str| {
                    let name = StrBytes::from_string((*name).to_owned());
                    MetadataRequestTopic::default().with_name(Some(name.into()))
                };
                Some(names.iter().map(named).collect())
            }
        };
        let request = MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false);
        let response = self.ask_any(&request, i16::MAX).await?;
        let endpoint = |broker: &kafka_protocol::messages::metadata_response::MetadataResponseBroker| {
            let port = u16::try_from(broker.port).ok()?;
            let id = broker.node_id.0;
            Some((id, Endpoint { broker: Some(id), host: broker.host.to_string(), port }))
        };
        let brokers: BTreeMap<_, _> = response.brokers.iter().filter_map(endpoint).collect();
        self.known(|known| {
            known.controller = Some(response.controller_id.0).filter(|id| brokers.contains_key(id));
            known.brokers = brokers;
        });
        Ok(response)
    }

    /// A connection to one broker that nobody else uses: answers that take long hold up no others.
    pub async fn apart(&self, broker: i32) -> Result<Connection> {
        let endpoint = self.endpoint(broker).await?;
        Connection::open(&self.0.config, self.0.encryption.as_ref(), &endpoint).await
    }

    /// Does something until it succeeds, fails for good, or patience is over.
    pub(crate) async fn persist<T, F: Future<Output = Result<T>>>(
        &self,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T> {
        let mut backoff = self.backoff();
        loop {
            match attempt().await {
                // That a topic is unknown is retriable for Kafka's producers: somebody may be about to make it.
                Err(error) if error.is_retriable() && !error.is_unknown_topic() => {
                    backoff.pause(error).await?
                }
                done => return done,
            }
        }
    }

    /// Backoff for something that is tried again.
    pub(crate) fn backoff(&self) -> Backoff<'_> {
        Backoff { cluster: self, begin: Instant::now(), waits: REQUEST_RETRY_WAITS.build() }
    }

    /// A connection to one broker.
    pub async fn broker(&self, broker: i32) -> Result<Connection> {
        let endpoint = self.endpoint(broker).await?;
        self.connection(&endpoint).await
    }

    async fn endpoint(&self, broker: i32) -> Result<Endpoint> {
        if let Some(endpoint) = self.known(|known| known.brokers.get(&broker).cloned()) {
            return Ok(endpoint);
        }
        self.metadata(&Topics::None).await?;
        let endpoint = self.known(|known| known.brokers.get(&broker).cloned());
        endpoint.ok_or_else(|| Error::Missing(format!("broker {broker} that runs")))
    }

    /// A connection to any broker: to that which answered before, else to the first that does.
    pub async fn entrance(&self) -> Result<Connection> {
        let (entrance, brokers) =
            self.known(|known| (known.entrance.clone(), known.brokers.values().cloned().collect::<Vec<_>>()));
        let mut first = None;
        let bootstrap = self.0.config.bootstrap.iter().cloned();
        for endpoint in entrance.into_iter().chain(bootstrap).chain(brokers) {
            match self.connection(&endpoint).await {
                Ok(connection) => {
                    self.known(|known| known.entrance = Some(endpoint));
                    return Ok(connection);
                }
                Err(error) => first = first.or(Some(error)),
            }
        }
        Err(first.unwrap_or_else(|| Error::Setting("bootstrap.servers names no broker".to_owned())))
    }

    /// Gives up the broker that is asked where any will do, for it keeps silent: another one is looked for.
    pub fn leave_entrance(&self) {
        let slot = self.known(|known| {
            let entrance = known.entrance.take()?;
            known.connections.remove(&Endpoint { broker: None, ..entrance })
        });
        if let Some(connection) = slot.and_then(|slot| slot.try_lock().ok()?.clone()) {
            connection.close("it keeps silent");
        }
    }

    async fn connection(&self, endpoint: &Endpoint) -> Result<Connection> {
        // An address to begin at is mostly that of a broker, too.
        let place = Endpoint { broker: None, ..endpoint.clone() };
        let slot = self.known(|known| Arc::clone(known.connections.entry(place).or_default()));
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        let connection = Connection::open(&self.0.config, self.0.encryption.as_ref(), endpoint).await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }

    fn known<T>(&self, look: impl FnOnce(&mut KnownBrokers) -> T) -> T {
        look(&mut self.0.known.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// How long something is tried again.
pub(crate) struct Backoff<'a> {
    cluster: &'a Cluster,
    begin: Instant,
    waits: ExponentialBackoff,
}

impl Backoff<'_> {
    /// Waits before the next attempt, longer each time.
    ///
    /// # Errors
    /// The error of the last attempt, once patience is over.
    pub async fn pause(&mut self, error: Error) -> Result<()> {
        if self.begin.elapsed() >= self.cluster.0.config.patience {
            return Err(error);
        }
        // Another broker may be the one to ask by now.
        self.cluster.known(|known| known.controller = None);
        sleep(self.waits.next().unwrap_or_default()).await;
        Ok(())
    }
}
