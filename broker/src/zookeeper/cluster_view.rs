//! Presents the metadata image as the data behind Kafka's znodes.

use std::sync::Arc;

use milena_control::{MetadataSource, cluster::ClusterImage};
use milena_crds::{configs, configs::Config as Settings, partition::PartitionState};
use milena_net::{ListenerState, Peer};
use milena_node::advertised::Advertised;
use milena_zookeeper as zookeeper;
use zookeeper::{Client, Cluster, Config, Endpoint, Partition};

/// A metadata image and the brokers' advertised addresses.
pub(crate) struct ClusterView {
    /// The metadata image.
    pub image: Arc<ClusterImage>,
    /// How broker addresses are advertised.
    pub advertised: Advertised,
    /// The control plane, which provides each broker's listeners.
    pub control: Arc<dyn MetadataSource>,
}

impl Cluster for ClusterView {
    fn id(&self) -> String {
        self.image.cluster_id.to_string()
    }

    fn brokers(&self) -> Vec<i32> {
        self.image.brokers.iter().filter(|(_, broker)| broker.is_reachable()).map(|(id, _)| *id).collect()
    }

    fn broker(&self, id: i32, client: &Client) -> Option<zookeeper::Broker> {
        let broker = self.image.live_broker(id)?;
        let wanted = self.control.listeners(id).borrow().clone();
        let listeners = match wanted.served {
            Some(served) => served.listeners.clone(),
            None => vec![ListenerState::plain(broker.port)],
        };
        let mut endpoints: Vec<Endpoint> = Vec::new();
        for listener in listeners {
            let protocol = listener.security_protocol();
            if endpoints.iter().all(|endpoint| endpoint.protocol != protocol) {
                // Advertise the address that a client of this listener would get.
                let peer = Peer::for_listener(listener, client.remote, client.local.ip());
                let (host, port) = self.advertised.to(&peer, id, broker);
                endpoints.push(Endpoint { protocol, host, port });
            }
        }
        Some(zookeeper::Broker { endpoints, rack: broker.rack.as_deref().map(str::to_owned) })
    }

    fn topics(&self) -> Vec<String> {
        self.image.topics.keys().map(|name| name.to_string()).collect()
    }

    fn topic_count(&self) -> usize {
        self.image.topics.len()
    }

    fn has_topic(&self, name: &str) -> bool {
        self.image.topic(name).is_some()
    }

    fn partitions(&self, topic: &str) -> Option<Vec<Partition>> {
        self.image.topic(topic).map(|topic| topic.partitions.iter().map(partition).collect())
    }

    fn partition(&self, topic: &str, index: i32) -> Option<Partition> {
        let index = usize::try_from(index).ok()?;
        self.image.topic(topic)?.partitions.get(index).map(partition)
    }

    fn topic_config(&self, topic: &str) -> Option<Config> {
        self.image.topic(topic).map(|topic| config(&topic.config))
    }

    fn broker_config(&self, broker: Option<i32>) -> Config {
        let settings = &self.image.settings;
        broker.map_or(Some(&settings.all), |id| settings.own.get(&id)).map(config).unwrap_or_default()
    }

    fn configured_brokers(&self) -> Vec<i32> {
        self.image.settings.own.keys().copied().collect()
    }

    fn check_topic_config(&self, config: &Config) -> Result<(), String> {
        configs::check_topic_config(&to_settings(config)).map_err(|error| error.to_string())
    }
}

fn partition(state: &Option<PartitionState>) -> Partition {
    let Some(state) = state else { return Partition::default() };
    Partition {
        replicas: state.replicas.clone(),
        state: Some(zookeeper::PartitionState {
            leader: state.leader,
            leader_epoch: state.leader_epoch,
            version: state.partition_epoch,
            isr: state.isr.iter().map(|member| member.broker).collect(),
        }),
    }
}

fn config(settings: &Settings) -> Config {
    settings.iter().map(|(name, value)| (name.clone(), value.as_str().to_owned())).collect()
}

/// Converts a config from a ZooKeeper client to the cluster's config type, with each value in its canonical
/// spelling.
pub(crate) fn to_settings(config: &Config) -> Settings {
    config.iter().map(|(name, value)| (name.clone(), configs::canonical(name, value).into())).collect()
}

#[cfg(test)]
mod tests {
    use milena_control::{cluster::BrokerInfo, listeners::WantedListeners};
    use milena_crds::listeners::{
        AuthenticationType, HostPort, ListenerAuthentication, ServedListener, ServedListeners,
        ServerCertificate,
    };

    use super::*;
    use crate::{testing, testing::broker_info};

    /// Returns the endpoints that broker 1 advertises to a client at the address `remote`, as
    /// `PROTOCOL://HOST:PORT`.
    fn advertised_endpoints(view: &ClusterView, remote: &str) -> Vec<String> {
        let client = Client { remote: remote.parse().unwrap(), local: "127.0.0.1:2181".parse().unwrap() };
        let broker = view.broker(1, &client).unwrap();
        broker.endpoints.iter().map(|one| format!("{}://{}:{}", one.protocol, one.host, one.port)).collect()
    }

    #[test]
    fn advertises_kafka_listeners() {
        let folder = tempfile::tempdir().unwrap();
        let control = testing::cluster(folder.path());
        let host = Some(Arc::from("demo-broker-1.default.svc"));
        let mut image = ClusterImage::default();
        image.brokers.insert(1, BrokerInfo { host, ..broker_info(true) });
        image.brokers.insert(2, broker_info(false));
        let advertised = Advertised::ForwardedOnLoopback;
        let view = ClusterView { image: Arc::new(image), advertised, control: control.clone() };
        assert_eq!(view.brokers(), [1]);
        assert_eq!(advertised_endpoints(&view, "127.0.0.1:40000"), ["PLAINTEXT://localhost:9093"]);
        assert_eq!(
            advertised_endpoints(&view, "10.98.1.7:40000"),
            ["PLAINTEXT://demo-broker-1.default.svc:9092"]
        );

        let address = HostPort { host: "demo-broker-1.default.svc".to_owned(), port: 9200 };
        let tls =
            ServerCertificate { certificate: String::new(), key: String::new(), client_authorities: None };
        let secure = ServedListener {
            tls: Some(tls),
            authentication: Some(ListenerAuthentication::by(AuthenticationType::ServiceAccount)),
            addresses: [(1, address)].into(),
            ..ListenerState::plain(9200)
        };
        // Only the first listener of each protocol is advertised.
        let listeners = vec![secure.clone(), ServedListener { port: 9300, ..secure }];
        let served = Some(Arc::new(ServedListeners { listeners }));
        control.set_listeners(1, WantedListeners { served, refused: None });
        assert_eq!(advertised_endpoints(&view, "127.0.0.1:40000"), ["SASL_SSL://localhost:9201"]);
        assert_eq!(
            advertised_endpoints(&view, "10.98.1.7:40000"),
            ["SASL_SSL://demo-broker-1.default.svc:9200"]
        );
    }
}
