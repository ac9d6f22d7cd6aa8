//! This broker's identity in its cluster, and the labels that it publishes.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use milena_control::cluster::Features;
use milena_crds::names;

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
    pub(crate) fn host(&self) -> String {
        names::broker_host(&self.cluster, &self.namespace, self.broker)
    }

    /// Returns the labels of the broker's Lease.
    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        [(names::CLUSTER, self.cluster.clone()), (names::BROKER, self.broker.to_string())]
            .map(|(name, value)| (name.to_owned(), value))
            .into()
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
