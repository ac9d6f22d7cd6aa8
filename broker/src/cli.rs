//! The command line: a contract, also by environment.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use clap::Parser;
use milena_archive_io::ObjectStorageArgs;
#[cfg(feature = "kubernetes")]
use milena_control_kubernetes::KubernetesArgs;
use milena_node::memory::SMALLEST_LIMIT;

use crate::login::Mechanism;

/// A build without Kubernetes still notices that it is in a pod, and refuses to run there.
#[cfg(not(feature = "kubernetes"))]
#[derive(Clone, Debug, Default, clap::Args)]
pub struct KubernetesArgs {
    /// Name of the KafkaCluster.
    #[arg(long, env = "MILENA_CLUSTER", hide = true)]
    pub cluster: Option<String>,
}

/// Kafka for Kubernetes, in Rust: the broker.
///
/// Started without arguments it serves Kafka clients on localhost:9092 and keeps its data in ./milena-data.
/// No other process is needed. In a Kubernetes cluster the operator starts it, and it finds its settings there.
#[derive(Clone, Debug, Parser)]
#[command(name = "milena-broker", version, after_help = EXAMPLES)]
pub struct Cli {
    /// Address on which Kafka clients are served; port 0 is any free one. With --brokers N the next ones take the ports after it.
    #[arg(long, env = "MILENA_LISTEN", default_value = "127.0.0.1:9092", value_name = "HOST:PORT", value_parser = listen_address)]
    pub listen: SocketAddr,

    /// Folder for all data; made where it is missing. Several, on a disk each, are separated by commas: new partitions
    /// go to the emptiest, and one that fails takes only its own partitions with it. The one that is
    /// named first at the first start has the topics' objects. Kafka's setting log.dirs says the same.
    #[arg(
        long,
        global = true,
        env = "MILENA_DATA_DIR",
        default_value = "./milena-data",
        value_name = "DIR",
        value_delimiter = ','
    )]
    pub data_dir: Vec<PathBuf>,

    /// Serve TLS beside plain text, at the next port, to try it out. Clients trust it by ca.crt in the data directory, the
    /// certificate of an authority that is made there.
    #[arg(long, env = "MILENA_TLS")]
    pub tls: bool,

    /// The same with a certificate of your own, in PEM, and behind it those that lead to its authority. Changed files are
    /// taken up at once.
    #[arg(long, env = "MILENA_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,

    /// Private key of that certificate, in PEM.
    #[arg(long, env = "MILENA_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,

    /// Number of brokers in this process, on consecutive ports [default: 1, or that of an applied KafkaCluster].
    #[arg(long, env = "MILENA_BROKERS", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=100))]
    pub brokers: Option<u16>,

    /// A broker setting by Kafka's own name, such as num.partitions=3. May be repeated; in the environment one a
    /// line.
    #[arg(long = "config", env = "MILENA_CONFIG", value_name = "KEY=VALUE", value_delimiter = '\n', value_parser = key_value)]
    pub config: Vec<(String, String)>,

    /// A YAML file of Milena's objects and their Secrets, as kubectl apply takes it. KafkaMirrors are followed as the
    /// file changes. May be repeated; in the environment one a line.
    #[arg(long, env = "MILENA_APPLY", value_name = "FILE", value_delimiter = '\n')]
    pub apply: Vec<PathBuf>,

    /// Without Kubernetes: a user who logs in with this password, by PLAIN or SCRAM, for as long as each start names them. May be
    /// repeated; in the environment, which other users of the machine do not see, one a line.
    #[arg(long = "user", env = "MILENA_USERS", hide_env_values = true, value_name = "NAME=VALUE", value_delimiter = '\n', value_parser = name_and_password)]
    pub users: Vec<(String, String)>,

    /// Like --user, but once, as kafka-storage format --add-scram does it: the password stays in the data directory, where
    /// kafka-configs changes or deletes it.
    #[arg(long = "initial-user", env = "MILENA_INITIAL_USERS", hide_env_values = true, value_name = "NAME=VALUE", value_delimiter = '\n', value_parser = name_and_password)]
    pub initial_users: Vec<(String, String)>,

    /// Mechanisms of SASL by listener: Kafka's setting sasl.enabled.mechanisms, taken out of `config`.
    #[arg(skip)]
    pub mechanisms: BTreeMap<String, Vec<Mechanism>>,

    /// Racks of the brokers, in their order: Kafka's setting broker.rack, taken out of `config`.
    #[arg(skip)]
    pub racks: Vec<String>,

    /// Address of the page for browsers, of probes (/livez, /readyz) and of Prometheus metrics (/metrics). Without it a broker
    /// outside of Kubernetes takes 127.0.0.1:8080, if that is free.
    #[arg(long, env = "MILENA_HTTP_LISTEN", value_name = "HOST:PORT", value_parser = listen_address)]
    pub http_listen: Option<SocketAddr>,

    /// Address of the schema registry. Without it a broker outside of Kubernetes takes 127.0.0.1:8081, if that is free. It has
    /// the TLS, logins and rights of the Kafka listeners.
    #[arg(long, env = "MILENA_SCHEMAS_LISTEN", value_name = "HOST:PORT", value_parser = listen_address)]
    pub schemas_listen: Option<SocketAddr>,

    /// The one Kafka listener whose clients the schema registry takes [default: all of them].
    #[arg(long, env = "MILENA_SCHEMAS_LISTENER", value_name = "NAME")]
    pub schemas_listener: Option<String>,

    /// Address for old tools that look for Kafka in ZooKeeper, such as kafka-topics.sh --zookeeper localhost:2181; none
    /// without it.
    #[arg(long, env = "MILENA_ZOOKEEPER_LISTEN", value_name = "HOST:PORT", value_parser = listen_address)]
    pub zookeeper_listen: Option<SocketAddr>,

    /// In Kubernetes: whether a client from localhost to localhost is taken for kubectl port-forward, and told that all brokers
    /// are on localhost. Set it to false where a mesh's sidecar connects that way.
    #[arg(long, env = "MILENA_PORT_FORWARDS", default_value = "true", value_name = "BOOL", action = clap::ArgAction::Set)]
    pub port_forwards: bool,

    /// Memory to stay within, such as 512Mi, if that is less than the limit of the container.
    #[arg(long, env = "MILENA_MEMORY_LIMIT", value_name = "SIZE", value_parser = memory_size)]
    pub memory_limit: Option<usize>,

    /// What to log: error, warn, info, debug, trace, or by module as in milena_broker::api=debug.
    #[arg(long, env = "MILENA_LOG", default_value = "info", value_name = "LEVELS")]
    pub log: String,

    /// How to log: lines of text or of JSON.
    #[arg(long, env = "MILENA_LOG_FORMAT", default_value = "text", value_name = "FORMAT")]
    pub log_format: LogFormat,

    /// Where the trail goes that tells of logins, refusals and changes: a file, which is appended to, or - for standard output.
    /// Without it: among what is logged, by the name audit.
    #[arg(long, env = "MILENA_AUDIT_LOG", value_name = "FILE")]
    pub audit_log: Option<PathBuf>,

    /// What a process that runs already is to do; without a command a process starts.
    #[command(subcommand)]
    pub command: Option<Command>,

    /// The cluster's bucket, and the one that it begins from.
    #[command(flatten)]
    pub archive: ObjectStorageArgs,

    /// Set by the operator: what a broker in a pod needs to know.
    #[command(flatten)]
    pub kubernetes: KubernetesArgs,
}

/// Orders for a process that runs on the same data directory.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Stops one broker of a process with several: others take over what it leads. The others go on.
    Stop {
        /// Number of the broker.
        broker: i32,
    },
    /// Starts a broker that was stopped: it catches up, and is in sync again.
    Start {
        /// Number of the broker.
        broker: i32,
    },
    /// Says which brokers run.
    Brokers,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// For people.
    Text,
    /// For log collectors.
    Json,
}

const EXAMPLES: &str = "\
Examples:
  milena-broker                                     a broker on localhost:9092
  milena-broker --brokers 3 --data-dir /tmp/three   three brokers, on ports 9092 to 9094
  milena-broker stop 1 --data-dir /tmp/three        one of them stops, the others take over; start 1 brings it back
  milena-broker --config num.partitions=3           new topics have three partitions
  milena-broker --brokers 3 --config broker.rack=a,b,c   three brokers, in a rack each
  milena-broker --config node.id=1,2,101            three brokers, with these ids
  milena-broker --apply topic.yaml                  with the topics of a file
  milena-broker --tls                               with TLS, too, on localhost:9093

Any Kafka client works; with Kafka's own tools, for instance:
  kafka-topics.sh --bootstrap-server localhost:9092 --create --topic sample --partitions 1

SIGTERM or Ctrl-C stops it cleanly.";

impl Cli {
    /// Takes Kafka's settings `log.dirs` and `log.dir`, where they are given, in the place of `--data-dir`.
    #[must_use]
    pub fn with_log_dirs(mut self) -> Cli {
        for name in ["log.dir", "log.dirs"] {
            let given = self.config.iter().rfind(|(key, value)| key == name && !value.is_empty());
            if let Some((_, value)) = given {
                self.data_dir = value.split(',').map(|path| PathBuf::from(path.trim())).collect();
            }
        }
        self.config.retain(|(key, _)| key != "log.dir" && key != "log.dirs");
        self
    }

    /// Takes Kafka's setting `broker.rack` out of the settings: one rack for all brokers of this process, or as many
    /// as there are brokers, separated by commas.
    #[must_use]
    pub fn with_racks(mut self) -> Cli {
        if let Some((_, value)) = self.config.iter().rfind(|(key, _)| key == "broker.rack") {
            self.racks = value.split(',').map(|rack| rack.trim().to_owned()).collect();
        }
        self.config.retain(|(key, _)| key != "broker.rack");
        self
    }

    /// Takes one of Kafka's settings out of `config`; what was said last counts.
    pub fn take_setting(&mut self, name: &str) -> Option<String> {
        let given = self.config.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.clone());
        self.config.retain(|(key, _)| key != name);
        given
    }

    /// The rack of the broker of that number in this process, where it has one.
    pub fn rack(&self, number: i32) -> Option<&str> {
        let rack = match self.racks.as_slice() {
            [all] => Some(all),
            each => usize::try_from(number).ok().and_then(|number| each.get(number)),
        };
        rack.map(String::as_str).filter(|rack| !rack.is_empty())
    }
}

/// `host:port`, where the host is an address or `localhost`.
fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let wrong = || format!("'{text}' is not HOST:PORT, such as 127.0.0.1:9092, 0.0.0.0:9092 or [::]:9092");
    match text.strip_prefix("localhost:") {
        Some(port) => Ok(SocketAddr::from(([127, 0, 0, 1], port.parse().map_err(|_| wrong())?))),
        None => text.parse().map_err(|_| wrong()),
    }
}

fn memory_size(text: &str) -> Result<usize, String> {
    let bytes = text.parse().ok().or_else(|| usize::try_from(milena_admin::units::parse_size(text)?).ok());
    let bytes = bytes.filter(|bytes| *bytes >= SMALLEST_LIMIT);
    bytes.ok_or_else(|| {
        format!("'{text}' is no size of at least {}Mi, such as 512Mi or 2Gi", SMALLEST_LIMIT >> 20)
    })
}

fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.trim().to_owned())),
        // What was given instead may be a line of a key.
        _ => Err("KEY=VALUE is expected, such as num.partitions=3; PEM stays in its file".to_owned()),
    }
}

fn name_and_password(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, password)) if !name.is_empty() && !password.is_empty() => {
            Ok((name.to_owned(), password.to_owned()))
        }
        _ => Err("a name and a password are expected, such as alice=secret".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_contract_has_its_defaults() {
        let cli = Cli::parse_from(["milena-broker"]);
        assert_eq!(cli.listen, SocketAddr::from(([127, 0, 0, 1], 9092)));
        assert_eq!(cli.data_dir, [PathBuf::from("./milena-data")]);
        assert_eq!((cli.brokers, cli.config.len(), cli.apply.len()), (None, 0, 0));
    }

    #[test]
    fn directories_are_named_as_here_or_as_in_kafka() {
        let paths = |args: &[&str]| {
            let cli = Cli::parse_from([&["milena-broker"], args].concat()).with_log_dirs();
            assert!(cli.config.iter().all(|(key, _)| !key.starts_with("log.dir")));
            cli.data_dir
        };
        let both = [PathBuf::from("a"), PathBuf::from("b")];
        assert_eq!(paths(&["--data-dir", "a,b"]), both);
        assert_eq!(paths(&["--data-dir", "a", "--data-dir", "b"]), both);
        assert_eq!(paths(&["--data-dir", "z", "--config", "log.dirs=a, b"]), both);
        assert_eq!(paths(&["--config", "log.dir=z", "--config", "log.dirs=a,b"]), both);
        assert_eq!(paths(&["--config", "log.dir=a"]), both[..1]);
    }

    #[test]
    fn racks_are_one_for_all_or_one_for_each() {
        let racks = |args: &[&str]| {
            let cli = Cli::parse_from([&["milena-broker"], args].concat()).with_racks();
            assert!(cli.config.is_empty());
            (0..3).map(|number| cli.rack(number).map(str::to_owned)).collect::<Vec<_>>()
        };
        let named = |names: [&str; 3]| names.map(|name| Some(name.to_owned())).to_vec();
        assert_eq!(racks(&[]), [None, None, None]);
        assert_eq!(racks(&["--config", "broker.rack=a"]), named(["a", "a", "a"]));
        assert_eq!(racks(&["--config", "broker.rack=a, b,a"]), named(["a", "b", "a"]));
        assert_eq!(racks(&["--config", "broker.rack=a,,"]), [Some("a".to_owned()), None, None]);
    }

    #[test]
    fn settings_and_addresses_are_read() {
        let args = ["milena-broker", "--listen", "localhost:19092", "--config", "a=b=c", "--config", "d="];
        let cli = Cli::parse_from(args);
        assert_eq!(cli.listen.port(), 19092);
        assert_eq!(cli.config, [("a".into(), "b=c".into()), ("d".into(), String::new())]);
        assert!(Cli::try_parse_from(["milena-broker", "--config", "novalue"]).is_err());
        assert!(Cli::try_parse_from(["milena-broker", "--listen", "9092"]).is_err());
        assert!(Cli::try_parse_from(["milena-broker", "--brokers", "0"]).is_err());
    }
}
