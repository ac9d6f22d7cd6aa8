//! What stands on the command line.

mod words;

use std::{ffi::OsString, path::PathBuf};

use clap::{Parser, Subcommand, ValueEnum};
use milena_admin::{GroupWatch, units};

use crate::commands::{
    backup, consume, convert, groups, health, log_dirs, log_levels, mirror, produce, quotas, rights, schemas,
    settings, topics, traffic, users,
};

pub use words::in_order;

const EXAMPLES: &str = "\
Examples:
  milena topics                                    what topics there are, and how they fare
  milena topics create orders --partitions 6
  echo 'hello' | milena produce orders
  milena consume orders --from '10 minutes ago' -f
  milena groups describe billing --watch
  milena health                                    which partitions are not well, and why

Without --bootstrap-server it asks the broker on localhost:9092, and where there is none, the KafkaCluster
of kubectl's current context. `milena COMMAND --help` has examples of each command. kubectl's order of words
does as well: `milena get topics`, `milena delete topic orders`.";

/// A command line for Kafka clusters: Apache Kafka and Milena alike.
#[derive(Debug, Parser)]
#[command(name = "milena", version, after_help = EXAMPLES, max_term_width = 100)]
pub struct Args {
    #[command(flatten)]
    pub connect: Connect,

    /// How answers are written: table, wide, json, yaml or name
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t = Output::Table,
        value_name = "FORMAT",
        hide_possible_values = true,
        hide_default_value = true,
        help_heading = "Answers"
    )]
    pub output: Output,

    /// By which column a table is sorted: numbers from the largest, text from A on; -COLUMN turns it round
    #[arg(long, global = true, value_name = "COLUMN", allow_hyphen_values = true, help_heading = "Answers")]
    pub sort: Option<String>,

    /// When to use colours: auto, always or never
    #[arg(long, global = true, value_enum, default_value_t = Color::Auto, value_name = "WHEN", hide_possible_values = true, hide_default_value = true, help_heading = "Answers")]
    pub color: Color,

    #[command(subcommand)]
    pub command: Command,
}

/// Which cluster is meant, and how it is reached.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Cluster")]
pub struct Connect {
    /// Brokers to begin at, separated by commas; else those in MILENA_BOOTSTRAP_SERVER
    #[arg(short, long, global = true, value_name = "HOST:PORT")]
    pub bootstrap_server: Option<String>,

    /// The KafkaCluster of that name, where kubectl's current context leads
    #[arg(long, global = true, value_name = "NAME")]
    pub cluster: Option<String>,

    /// The namespace of the KafkaCluster
    #[arg(short, long, global = true)]
    pub namespace: Option<String>,

    /// The kubeconfig context to use instead of the current context
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,

    /// The kubeconfig file to use instead of KUBECONFIG or ~/.kube/config
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,

    /// A file of client settings, as Kafka's tools take it: security.protocol, sasl.jaas.config, …; else that in
    /// MILENA_COMMAND_CONFIG
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<PathBuf>,

    /// One client setting, for example -X security.protocol=SASL_SSL; goes before those in the file
    #[arg(short = 'X', long = "property", global = true, value_name = "NAME=VALUE", value_parser = pair)]
    pub properties: Vec<(String, String)>,
}

impl Connect {
    /// Returns true if a flag selects a cluster in Kubernetes.
    pub fn names_object(&self) -> bool {
        self.cluster.is_some()
            || self.namespace.is_some()
            || self.context.is_some()
            || self.kubeconfig.is_some()
    }
}

/// How answers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// For people.
    Table,
    /// The same with more columns.
    Wide,
    /// For programs.
    Json,
    /// The same as YAML.
    Yaml,
    /// Names alone, one a line.
    Name,
}

/// When colours are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// On a terminal.
    Auto,
    /// Everywhere.
    Always,
    /// Nowhere.
    Never,
}

/// What is to be done.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List, describe, create, alter and delete topics
    #[command(visible_alias = "topic", after_help = topics::EXAMPLES)]
    Topics(topics::Args),
    /// Show the records of a topic
    #[command(after_help = consume::EXAMPLES)]
    Consume(consume::Args),
    /// Write records to a topic, from standard input or files
    #[command(after_help = produce::EXAMPLES)]
    Produce(produce::Args),
    /// List, compare, check and register schemas in the cluster's registry, or in another one
    #[command(visible_alias = "schema", aliases = ["subjects", "subject"], after_help = schemas::EXAMPLES)]
    Schemas(schemas::Args),
    /// List and describe groups of consumers, with their lag; reset and delete them
    #[command(visible_alias = "group", after_help = groups::EXAMPLES)]
    Groups(groups::Args),
    /// List brokers
    #[command(visible_alias = "broker")]
    Brokers,
    /// Say whether all is well, and else which partitions and groups are not, and why
    Health(health::Args),
    /// Show and change what running brokers log, by module
    #[command(visible_alias = "log-level", after_help = log_levels::EXAMPLES)]
    LogLevels(log_levels::Args),
    /// Show where brokers keep their logs, and how much room is left
    #[command(visible_alias = "disks")]
    LogDirs(log_dirs::Args),
    /// Show and change settings of topics, brokers and groups, with their defaults
    #[command(visible_alias = "config", alias = "settings", after_help = settings::EXAMPLES)]
    Configs(settings::Args),
    /// List users that log in with a password, make and delete them
    #[command(visible_alias = "user", after_help = users::EXAMPLES)]
    Users(users::Args),
    /// List rights (ACLs), grant and remove them
    #[command(visible_alias = "acl", aliases = ["rights", "right"], after_help = rights::EXAMPLES)]
    Acls(rights::Args),
    /// List quotas of users and clients, set and remove them
    #[command(visible_alias = "quota", after_help = quotas::EXAMPLES)]
    Quotas(quotas::Args),
    /// List transactions that are open: readers of committed records wait for their end
    #[command(visible_alias = "transaction")]
    Transactions,
    /// List the clients that are connected: address, login, since when
    #[command(visible_aliases = ["client", "connections"])]
    Clients,
    /// Show who costs what: bytes in and out by application and topic, and how many crossed zones
    #[command(after_help = traffic::EXAMPLES)]
    Traffic(traffic::Args),
    /// Show how far behind mirrors of other clusters are; cut over, and go back
    #[command(visible_alias = "mirrors", after_help = mirror::EXAMPLES)]
    Mirror(mirror::Args),
    /// Print Milena's objects and a KafkaMirror for Strimzi's YAML, a server.properties or an mm2.properties
    #[command(after_help = convert::EXAMPLES)]
    Convert(convert::Args),
    /// List the moments in a cluster's bucket that it can be restored at; delete what a copy wrote
    #[command(visible_alias = "backups", after_help = backup::EXAMPLES)]
    Backup(backup::Args),
    /// Write completions for a shell
    #[command(after_help = "Example:\n  source <(milena completions bash)")]
    Completions {
        /// For which shell
        shell: clap_complete::Shell,
        /// For the shell's script: the words before the cursor, to get the names that may follow them
        #[arg(last = true, hide = true)]
        typed: Vec<OsString>,
    },
}

/// `NAME=VALUE`
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.to_owned())),
        _ => Err("NAME=VALUE is expected".to_owned()),
    }
}

/// `NAME=VALUE`, where the value may have a unit that fits the name.
pub fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = pair(text)?;
    let value = units::plain_value(&name, &value)?;
    Ok((name, value))
}

/// When a group counts as standing still.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct StillAfter {
    /// A group stands still once a record has waited so long for it [default: 1m]
    #[arg(long, alias = "still-after", value_name = "TIME", value_parser = |text: &str| units::parse_duration(text).ok_or("a time such as 30s or 10m is expected"))]
    stalled_after: Option<i64>,
}

impl StillAfter {
    /// What looks at groups with that measure.
    pub fn group_watch(self) -> GroupWatch {
        self.stalled_after.map(GroupWatch::new).unwrap_or_default()
    }
}

/// Leave to delete or move data without being asked.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Leave {
    /// Do it without being asked
    #[arg(short, long)]
    pub yes: bool,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn earlier_spellings_are_hidden_aliases() {
        let parse = |line: &str| {
            let words = std::iter::once("milena").chain(line.split(' ')).map(Into::into).collect();
            let parsed = Args::try_parse_from(in_order(words));
            format!("{:?}", parsed.unwrap_or_else(|error| panic!("{line}: {error}")))
        };
        for (old, new) in [
            ("rights", "acls"),
            ("get rights", "get acls"),
            ("right allow User:a read topic/t", "acl allow User:a read topic/t"),
            ("rights --user User:a --on topic/t", "acls --principal User:a --resource topic/t"),
            ("settings topic/t", "configs topic/t"),
            ("settings set topic/t retention.ms=1", "config set topic/t retention.ms=1"),
            ("mirror cut m --without-source", "mirror cutover m --without-source"),
            ("mirror back m", "mirror failback m"),
            ("health --still-after 5m", "health --stalled-after 5m"),
            ("groups --still-after 5m", "groups --stalled-after 5m"),
            ("groups describe g --still-after 5m", "groups describe g --stalled-after 5m"),
            ("convert --login admin", "convert --user admin"),
        ] {
            assert_eq!(parse(old), parse(new), "{old}");
        }
        let reference = crate::reference::markdown(&Args::command());
        for hidden in ["rights`", "settings`", "cut`", " back`", "`--still-after", "`--login", "`--on"] {
            assert!(!reference.contains(hidden), "{hidden}");
        }
    }
    
    #[test]
    fn the_command_line_is_consistent() {
        Args::command().debug_assert();
    }

    #[test]
    fn names_of_topics_and_of_actions_go_together() {
        let parse = |words: &[&str]| Args::try_parse_from([&["milena"], words].concat());
        assert!(matches!(parse(&["topics", "orders*"]).unwrap().command, Command::Topics(_)));
        for words in [
            &["topics", "create", "a", "--set", "retention.ms=1"][..],
            &["configs", "set", "topic/a", "retention.ms=7d"],
            &["topics", "-o", "wide", "--sort", "-size"],
            &["consume", "a", "b*", "--limit", "3"],
            &["consume", "a", "-f", "--from", "-5"],
            &["-b", "x:1", "groups", "-o", "json"],
            &["groups", "reset", "g", "--by", "-10", "--yes"],
            &["acls", "allow", "User:alice", "read", "topic/orders"],
        ] {
            if let Err(error) = parse(words) {
                panic!("{words:?}: {error}");
            }
        }
        let described = parse(&["topics", "-o", "json", "describe", "a"]).unwrap();
        assert!(format!("{described:?}").contains("Describe"), "{described:?}");
        assert!(parse(&["configs"]).is_err(), "the resource is required");
        let wrong = milena_admin::typed::without_secrets(
            parse(&["-X", "sasl.password: s3cret", "topics"]).unwrap_err(),
        )
        .to_string();
        assert!(wrong.contains("NAME=VALUE is expected") && !wrong.contains("s3cret"), "{wrong}");
    }
}
