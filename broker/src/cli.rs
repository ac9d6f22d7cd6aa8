//! Command-line flags and their environment variables. Both are a stable interface.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    path::PathBuf,
};

use clap::Parser;
use milena_archive_io::ObjectStorageArgs;
#[cfg(feature = "kubernetes")]
use milena_control_kubernetes::KubernetesArgs;
use milena_node::memory::SMALLEST_LIMIT;

use crate::authentication::Mechanism;

/// Stand-in for the Kubernetes options in a build without Kubernetes support. If `--cluster` is set, the
/// broker was started in Kubernetes and refuses to run.
#[cfg(not(feature = "kubernetes"))]
#[derive(Clone, Debug, Default, clap::Args)]
pub struct KubernetesArgs {
    /// Name of the KafkaCluster.
    #[arg(long, env = "MILENA_CLUSTER", hide = true)]
    pub cluster: Option<String>,
}

/// Kafka for Kubernetes, in Rust: the broker.
///
/// Without arguments, it runs in standalone mode: it serves Kafka clients on localhost:9092, stores its data
/// in ./milena-data, and needs no other process. In Kubernetes, the operator starts and configures it.
#[derive(Clone, Debug, Parser)]
#[command(name = "milena-broker", version, after_help = EXAMPLES)]
pub struct Cli {
    /// Address to listen on for Kafka clients; port 0 picks a free port. With --brokers N, the other brokers
    /// use the following ports.
    #[arg(long, env = "MILENA_LISTEN", default_value = "127.0.0.1:9092", value_name = "HOST:PORT", value_parser = listen_address)]
    pub listen: SocketAddr,

    /// Data directory, created if missing; same as Kafka's log.dirs. Separate several directories (one per
    /// disk) with commas: new partitions go to the emptiest, and a failed disk affects only its own
    /// partitions. The directory listed first at the first start also holds the cluster metadata.
    #[arg(
        long,
        global = true,
        env = "MILENA_DATA_DIR",
        default_value = "./milena-data",
        value_name = "DIR",
        value_delimiter = ','
    )]
    pub data_dir: Vec<PathBuf>,

    /// Adopt a data directory of Apache Kafka even if its ACLs are dropped or its topics lack partitions, for
    /// example to rescue the last disk of a cluster. The missing partitions start empty.
    #[arg(long, env = "MILENA_FORCE_ADOPTION")]
    pub force_adoption: bool,

    /// Also serve TLS on the next port, for testing. Generates a CA in the data directory; configure clients
    /// to trust its ca.crt.
    #[arg(long, env = "MILENA_TLS")]
    pub tls: bool,

    /// Like --tls, but with your own certificate chain (PEM). The files are reloaded when they change.
    #[arg(long, env = "MILENA_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,

    /// Private key for --tls-cert (PEM).
    #[arg(long, env = "MILENA_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,

    /// Number of brokers in this process, on consecutive ports [default: that of an applied KafkaCluster
    /// or of the data directory, or 1].
    #[arg(long, env = "MILENA_BROKERS", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=100))]
    pub brokers: Option<u16>,

    /// Kafka broker config, such as num.partitions=3. Repeatable; one per line in the environment variable.
    #[arg(long = "config", env = "MILENA_CONFIG", value_name = "KEY=VALUE", value_delimiter = '\n', value_parser = key_value)]
    pub config: Vec<(String, String)>,

    /// YAML file with Milena custom resources and their Secrets, as for kubectl apply. Changes to
    /// KafkaMirrors in the file apply while running. Repeatable; one per line in the environment variable.
    #[arg(long, env = "MILENA_APPLY", value_name = "FILE", value_delimiter = '\n')]
    pub apply: Vec<PathBuf>,

    /// Standalone mode: a user and password for PLAIN or SCRAM. Pass it at every start, or the user's
    /// password is removed. Repeatable; one per line in the environment variable, which other users of the
    /// machine cannot see.
    #[arg(long = "user", env = "MILENA_USERS", hide_env_values = true, value_name = "NAME=VALUE", value_delimiter = '\n', value_parser = name_and_password)]
    pub users: Vec<(String, String)>,

    /// Like --user, but set only once, as with kafka-storage format --add-scram. The credentials stay in the
    /// data directory; change or delete them with `milena users`. Prefix the name with SCRAM-SHA-256: or
    /// SCRAM-SHA-512: to set the password for only that mechanism.
    #[arg(long = "initial-user", env = "MILENA_INITIAL_USERS", hide_env_values = true, value_name = "NAME=VALUE", value_delimiter = '\n', value_parser = name_and_password)]
    pub initial_users: Vec<(String, String)>,

    /// SASL mechanisms by listener, extracted from `sasl.enabled.mechanisms` in `config`.
    #[arg(skip)]
    pub mechanisms: BTreeMap<String, Vec<Mechanism>>,

    /// Rack of each broker, in order, extracted from `broker.rack` in `config`.
    #[arg(skip)]
    pub racks: Vec<String>,

    /// Address for the web console, probes (/livez, /readyz) and Prometheus metrics (/metrics). In standalone
    /// mode, defaults to 127.0.0.1:8080 if that port is free.
    #[arg(long, env = "MILENA_HTTP_LISTEN", value_name = "HOST:PORT", value_parser = listen_address)]
    pub http_listen: Option<SocketAddr>,

    /// Address for the schema registry, which shares the Kafka listeners' TLS, authentication and ACLs. In
    /// standalone mode, defaults to 127.0.0.1:8081 if that port is free.
    #[arg(long, env = "MILENA_SCHEMAS_LISTEN", value_name = "HOST:PORT", value_parser = listen_address)]
    pub schemas_listen: Option<SocketAddr>,

    /// Kafka listener whose TLS and authentication the schema registry uses. By default, the registry
    /// accepts a client that any listener would accept.
    #[arg(long, env = "MILENA_SCHEMAS_LISTENER", value_name = "NAME")]
    pub schemas_listener: Option<String>,

    /// Address for the REST API, which produces and reads records over HTTP. Off by default.
    #[arg(long, env = "MILENA_REST_LISTEN", value_name = "HOST:PORT", value_parser = listen_address)]
    pub rest_listen: Option<SocketAddr>,

    /// Kafka listener whose TLS and authentication the REST API uses. By default, it accepts the clients of all.
    #[arg(long, env = "MILENA_REST_LISTENER", value_name = "NAME")]
    pub rest_listener: Option<String>,

    /// Address for a ZooKeeper-compatible listener for old tools, such as kafka-topics.sh --zookeeper
    /// localhost:2181. Disabled by default.
    #[arg(long, env = "MILENA_ZOOKEEPER_LISTEN", value_name = "HOST:PORT", value_parser = listen_address)]
    pub zookeeper_listen: Option<SocketAddr>,

    /// In Kubernetes: treat loopback connections as kubectl port-forward, and advertise all brokers to them
    /// as localhost. Set to false if a service mesh sidecar connects over loopback.
    #[arg(long, env = "MILENA_PORT_FORWARDS", default_value = "true", value_name = "BOOL", action = clap::ArgAction::Set)]
    pub port_forwards: bool,

    /// Memory limit, such as 512Mi. Applies if it is lower than the container's limit.
    #[arg(long, env = "MILENA_MEMORY_LIMIT", value_name = "SIZE", value_parser = memory_size)]
    pub memory_limit: Option<usize>,

    /// Log level: error, warn, info, debug or trace, or per module as in milena_broker::api=debug.
    #[arg(long, env = "MILENA_LOG", default_value = "info", value_name = "LEVELS")]
    pub log: String,

    /// Log format.
    #[arg(long, env = "MILENA_LOG_FORMAT", default_value = "text", value_name = "FORMAT")]
    pub log_format: LogFormat,

    /// File to append the audit log to (authentications, denials and changes), or - for stdout. By default,
    /// audit events go to the main log with the target "audit".
    #[arg(long, env = "MILENA_AUDIT_LOG", value_name = "FILE")]
    pub audit_log: Option<PathBuf>,

    /// Command for a running process. Without one, a new process starts.
    #[command(subcommand)]
    pub command: Option<Command>,

    /// Object storage and restore options.
    #[command(flatten)]
    pub archive: ObjectStorageArgs,

    /// Options that the operator sets for a broker pod.
    #[command(flatten)]
    pub kubernetes: KubernetesArgs,
}

/// Commands sent to the process that runs on the same data directory.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Stop one broker of a multi-broker process; its partitions fail over to the others.
    Stop {
        /// Broker ID.
        broker: i32,
    },
    /// Start a stopped broker; it catches up and rejoins the ISR.
    Start {
        /// Broker ID.
        broker: i32,
    },
    /// List the brokers and whether they are running.
    Brokers,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

const EXAMPLES: &str = "\
Examples:
  milena-broker                                     a broker on localhost:9092
  milena-broker --brokers 3 --data-dir /tmp/three   three brokers, on ports 9092 to 9094
  milena-broker stop 1 --data-dir /tmp/three        stop broker 1 to watch a failover; start 1 restarts it
  milena-broker --config num.partitions=3           new topics have three partitions
  milena-broker --brokers 3 --config broker.rack=a,b,c   three brokers, one per rack
  milena-broker --config node.id=1,2,101            three brokers, with these IDs
  milena-broker --apply topic.yaml                  create the topics in a file
  milena-broker --tls                               also serve TLS on localhost:9093

`milena-broker cli` runs the milena command line, which this binary includes:
  milena-broker cli topics create sample
  milena-broker cli --help

Any Kafka client works. For example, with Kafka's own tools:
  kafka-topics.sh --bootstrap-server localhost:9092 --create --topic sample --partitions 1

SIGTERM or Ctrl-C stops it cleanly.";

impl Cli {
    /// Moves `log.dirs` or `log.dir` from `config` to `data_dir`, overriding `--data-dir`.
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

    /// Moves `broker.rack` from `config` to `racks`. It is one rack for all brokers, or a comma-separated
    /// rack for each.
    #[must_use]
    pub(crate) fn with_racks(mut self) -> Cli {
        if let Some((_, value)) = self.config.iter().rfind(|(key, _)| key == "broker.rack") {
            self.racks = value.split(',').map(|rack| rack.trim().to_owned()).collect();
        }
        self.config.retain(|(key, _)| key != "broker.rack");
        self
    }

    /// Returns the IDs of the additional standalone brokers that have a `broker.ID` directory.
    pub(crate) fn brokers_with_dirs(&self) -> BTreeSet<i32> {
        let entries = self.data_dir.iter().filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
        let ids = entries
            .filter_map(|entry| entry.file_name().to_str()?.strip_prefix("broker.")?.parse::<u32>().ok());
        ids.filter_map(|id| i32::try_from(id).ok()).collect()
    }

    /// Estimates the number of brokers in this process before the cluster metadata is read.
    pub fn expected_brokers(&self) -> u16 {
        self.brokers.unwrap_or_else(|| u16::try_from(self.brokers_with_dirs().len() + 1).unwrap_or(u16::MAX))
    }

    /// Removes a key from `config` and returns its last value.
    pub(crate) fn take_setting(&mut self, name: &str) -> Option<String> {
        let given = self.config.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.clone());
        self.config.retain(|(key, _)| key != name);
        given
    }

    /// Returns the rack of the broker with this index in the process, if any.
    pub(crate) fn rack(&self, number: i32) -> Option<&str> {
        let rack = match self.racks.as_slice() {
            [all] => Some(all),
            each => usize::try_from(number).ok().and_then(|number| each.get(number)),
        };
        rack.map(String::as_str).filter(|rack| !rack.is_empty())
    }
}

/// Parses `host:port`, where the host is an IP address or `localhost`.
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
        format!("'{text}' is not a size of at least {}Mi, such as 512Mi or 2Gi", SMALLEST_LIMIT >> 20)
    })
}

fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.trim().to_owned())),
        // Do not echo the input: it may be a line of a private key.
        _ => Err("expected KEY=VALUE, such as num.partitions=3; pass PEM data as a file path, not inline"
            .to_owned()),
    }
}

fn name_and_password(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, password)) if !name.is_empty() && !password.is_empty() => {
            Ok((name.to_owned(), password.to_owned()))
        }
        _ => Err("expected NAME=PASSWORD, such as alice=secret".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_flags() {
        let cli = Cli::parse_from(["milena-broker"]);
        assert_eq!(cli.listen, SocketAddr::from(([127, 0, 0, 1], 9092)));
        assert_eq!(cli.data_dir, [PathBuf::from("./milena-data")]);
        assert_eq!((cli.brokers, cli.config.len(), cli.apply.len()), (None, 0, 0));
    }

    #[test]
    fn log_dirs_config_overrides_data_dir() {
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

    #[test]
    fn restore_point_is_parsed_as_a_time() {
        let buckets = ["--object-storage", "file:///new", "--restore-from", "file:///old"];
        let args = [&["milena-broker", "--restore-point", "2026-01-01T00:00:00Z"][..], &buckets].concat();
        assert_eq!(Cli::try_parse_from(args).unwrap().archive.moment, Some(1_767_225_600_000));
    }
}
