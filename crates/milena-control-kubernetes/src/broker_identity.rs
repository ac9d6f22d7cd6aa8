//! This broker's identity in its cluster, and the labels and annotations that it publishes.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use milena_control::cluster::{CHECKED_TIMESTAMPS, Features};
use milena_crds::{
    names,
    partition::{Generation, Offline},
};

use super::lease::record::{LeaseReport, Phase};

/// The environment variables that the operator sets in a broker's container.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct KubernetesArgs {
    /// Name of the KafkaCluster to join.
    #[arg(long, env = "MILENA_CLUSTER", hide = true)]
    pub cluster: Option<String>,
    /// Namespace of the KafkaCluster.
    #[arg(long, env = "MILENA_NAMESPACE", hide = true)]
    pub namespace: Option<String>,
    /// Name of this pod, `<cluster>-<broker id>`.
    #[arg(long, env = "MILENA_POD_NAME", hide = true)]
    pub pod_name: Option<String>,
    /// IP address of this pod.
    #[arg(long, env = "MILENA_POD_IP", hide = true)]
    pub pod_ip: Option<String>,
    /// Node on which this pod runs.
    #[arg(long, env = "MILENA_NODE_NAME", hide = true)]
    pub node_name: Option<String>,
    /// Failure domain of the node on which this pod runs.
    #[arg(long, env = "MILENA_RACK", hide = true)]
    pub rack: Option<String>,
    /// Listen address for other brokers and the operator. Defaults to the standard internal port on the
    /// client address.
    #[arg(long, env = "MILENA_INTERNAL_LISTEN", hide = true)]
    pub internal_listen: Option<SocketAddr>,
    /// Config file with one `key=value` per line.
    #[arg(long, env = "MILENA_CONFIG_FILE", hide = true)]
    pub config_file: Option<PathBuf>,
}

/// A broker's identity in its cluster, which is fixed for the lifetime of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerIdentity {
    /// Name of the KafkaCluster.
    pub cluster: String,
    /// Namespace of the KafkaCluster.
    pub namespace: String,
    /// Name of the broker's Lease. It is also the name of the pod, unless the broker belongs to a broker
    /// pool.
    pub pod: String,
    /// Broker ID (`node.id`): the number at the end of the pod name.
    pub broker: i32,
    /// IP address of the pod, if known.
    pub pod_ip: Option<String>,
    /// Failure domain (`broker.rack`), if any.
    pub rack: Option<String>,
    /// The features with which the broker starts.
    pub features: Features,
}

impl BrokerIdentity {
    /// Reads what the operator put into the container's environment.
    ///
    /// # Errors
    /// A variable is missing or invalid. The message names it.
    pub fn from_args(args: &KubernetesArgs, features: Features) -> Result<BrokerIdentity, String> {
        let given = |value: &Option<String>| value.clone().filter(|text| !text.is_empty());
        let needed = |value: &Option<String>, variable: &str| {
            given(value).ok_or_else(|| {
                format!(
                    "{variable} is not set: in Kubernetes, brokers are started by the operator, which sets it"
                )
            })
        };
        let cluster = needed(&args.cluster, "MILENA_CLUSTER")?;
        let namespace = needed(&args.namespace, "MILENA_NAMESPACE")?;
        let pod = needed(&args.pod_name, "MILENA_POD_NAME")?;
        let broker = names::broker_of_pod(&cluster, &pod).ok_or_else(|| {
            format!("MILENA_POD_NAME is '{pod}'; expected '{cluster}-' followed by the broker ID")
        })?;
        let pod = names::lease(&cluster, broker);
        Ok(BrokerIdentity {
            cluster,
            namespace,
            pod,
            broker,
            pod_ip: given(&args.pod_ip),
            rack: given(&args.rack),
            features,
        })
    }

    /// Returns the host name that is advertised to clients.
    pub fn host(&self) -> String {
        names::broker_host(&self.cluster, &self.namespace, self.broker)
    }

    /// Returns the labels of the broker's Lease.
    pub fn labels(&self) -> BTreeMap<String, String> {
        [(names::CLUSTER, self.cluster.clone()), (names::BROKER, self.broker.to_string())]
            .map(|(name, value)| (name.to_owned(), value))
            .into()
    }

    /// Returns the annotations of the broker's Lease. A value of `None` removes the annotation.
    pub fn annotations(
        &self,
        generation: Generation,
        report: &LeaseReport,
    ) -> [(&'static str, Option<String>); 14] {
        let named = |partitions: &Offline| (!partitions.is_empty()).then(|| partitions.to_string());
        let mut features = self.features.clone();
        if report.has_unchecked_timestamps {
            features.remove(CHECKED_TIMESTAMPS);
        }
        let for_good = &report.deleted_for_good;
        [
            (names::ENDPOINT, Some(format!("{}:{}", self.host(), names::KAFKA_PORT))),
            (names::POD_IP, self.pod_ip.clone()),
            (names::RACK, self.rack.clone()),
            (names::LOG_GENERATION, Some(generation.to_string())),
            (names::BROKER_VERSION, Some(env!("CARGO_PKG_VERSION").to_owned())),
            (names::FEATURES, Some(features.to_string())),
            (names::INTERNAL_VERSION, Some(milena_cluster_protocol::VERSION.to_string())),
            (names::DRAINING, (report.phase != Phase::Serving).then(|| "true".to_owned())),
            (names::OFFLINE_PARTITIONS, named(&report.offline)),
            (names::OLDER_STATES, named(&report.older)),
            (names::DELETED_FOR_GOOD, (!for_good.0.is_empty()).then(|| for_good.to_string())),
            (names::BYTES_TO_SEND, (report.to_send > 0).then(|| report.to_send.to_string())),
            (names::OBJECT_STORAGE, report.object_storage.clone()),
            (names::BELIEVED_DEAD, None),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(pod: &str) -> KubernetesArgs {
        KubernetesArgs {
            cluster: Some("demo".into()),
            namespace: Some("kafka".into()),
            pod_name: Some(pod.into()),
            rack: Some(String::new()),
            ..KubernetesArgs::default()
        }
    }

    #[test]
    fn a_pod_has_its_number_in_its_name() {
        let place = BrokerIdentity::from_args(&args("demo-12"), Features::default()).unwrap();
        assert_eq!((place.broker, place.rack.as_deref()), (12, None));
        assert_eq!(place.host(), "demo-broker-12.kafka.svc");
    }

    #[test]
    fn errors_name_the_missing_or_invalid_variable() {
        assert!(
            BrokerIdentity::from_args(&args("other-1"), Features::default()).unwrap_err().contains("other-1")
        );
        assert!(BrokerIdentity::from_args(&args("demo-01"), Features::default()).is_err());
        let missing_uid = KubernetesArgs { pod_name: None, ..args("demo-0") };
        assert!(
            BrokerIdentity::from_args(&missing_uid, Features::default())
                .unwrap_err()
                .contains("MILENA_POD_NAME")
        );
    }
}
