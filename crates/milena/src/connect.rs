//! Which cluster is meant.

use std::{
    env,
    io::{self, IsTerminal as _},
    path::PathBuf,
    sync::Arc,
};

use milena_admin::{Cluster, Config, Error, Properties, schemas::Registry};

use crate::{Stop, args::Connect, kubernetes, output::escape};

/// Where a broker is that nobody has named.
const LOCAL_BROKER: &str = "localhost:9092";

/// What helps where there is no broker at all.
pub const NO_BROKER_ADVICE: &str =
    "Name a broker with --bootstrap-server HOST:PORT, or start one: milena-broker serves on localhost:9092.";

/// Connects to the cluster that the command line, the environment or the machine means.
pub async fn connect(args: &Connect) -> Result<Cluster, Stop> {
    connect_by(args, read_properties(args)?).await
}

/// The registry that the settings name, whatever they say of brokers.
pub fn named_registry(properties: &Properties) -> Result<Option<Registry>, Stop> {
    let config = Config::from_properties(properties);
    let config =
        config.unwrap_or_else(|_| Config { properties: Arc::new(properties.clone()), ..Config::new("") });
    Ok(Registry::named_by(&config)?)
}

/// The client settings of the file, the environment and the command line.
pub fn read_properties(args: &Connect) -> Result<Properties, Stop> {
    let said = |name| env::var_os(name).filter(|value| !value.is_empty());
    let file = args.command_config.clone().or_else(|| said("MILENA_COMMAND_CONFIG").map(PathBuf::from));
    let mut properties = match file {
        Some(file) => Properties::read(&file)?,
        None => Properties::default(),
    };
    for (name, value) in &args.properties {
        properties.set(name, value);
    }
    let unknown: Vec<&str> = properties.unknown().collect();
    if !unknown.is_empty() {
        eprintln!(
            "warning: no setting of Kafka's clients, and passed over: {}",
            escape::line(&unknown.join(", "))
        );
    }
    let by_name = args.names_object();
    // What stands on the command line outranks the environment: a topic is deleted where somebody said.
    match &args.bootstrap_server {
        Some(_) if by_name => {
            let error = "--bootstrap-server says where the cluster is, and so do --cluster, --namespace, --context and --kubeconfig";
            return Err(Stop::advise(error, "Leave out one or the other."));
        }
        Some(address) => properties.set("bootstrap.servers", address),
        None if by_name => {}
        None => {
            if let Some(address) = said("MILENA_BOOTSTRAP_SERVER") {
                properties.set("bootstrap.servers", address.to_string_lossy());
            }
        }
    }
    Ok(properties)
}

/// Connects with these settings.
pub async fn connect_by(args: &Connect, properties: Properties) -> Result<Cluster, Stop> {
    let by_name = args.names_object();
    if !by_name && properties.get("bootstrap.servers").is_some() {
        return Ok(Cluster::connect(Config::from_properties(&properties)?).await?);
    }
    if !by_name {
        let mut here = properties.clone();
        here.set("bootstrap.servers", own_address().unwrap_or_else(|| LOCAL_BROKER.to_owned()));
        match Cluster::connect(Config::from_properties(&here)?).await {
            Err(Error::Unreachable { .. }) if kubernetes::is_known() => {}
            Err(error @ Error::Unreachable { .. }) => return Err(Stop::advise(error, NO_BROKER_ADVICE)),
            other => return Ok(other?),
        }
    }
    let (config, found) = kubernetes::find(properties, args).await?;
    // A person that deletes a topic is to see where.
    if io::stderr().is_terminal() {
        eprintln!("KafkaCluster {}", escape::line(&found));
    }
    Ok(Cluster::connect(config).await?)
}

/// In a pod of a broker: its own name. To a client from localhost a broker says that the others are there, too, as behind
/// port-forwards.
fn own_address() -> Option<String> {
    env::var_os("KUBERNETES_SERVICE_HOST")?;
    let host = env::var("HOSTNAME").ok().filter(|host| !host.is_empty())?;
    Some(format!("{host}:9092,{LOCAL_BROKER}"))
}
