//! Selects the cluster and connects to it.

use std::{
    env,
    io::{self, IsTerminal as _},
    path::PathBuf,
    sync::Arc,
};

use milena_admin::{Cluster, Config, Error, Properties, schemas::Registry};

use crate::{CommandError, args::Connect, kubernetes, output::escape};

/// The default broker address.
const LOCAL_BROKER: &str = "localhost:9092";

/// The hint shown when no broker is found.
pub(crate) const NO_BROKER_ADVICE: &str =
    "Pass a broker with --bootstrap-server HOST:PORT, or run milena-broker to start one on localhost:9092.";

/// Connects to the cluster that the flags, the environment or the defaults select.
pub(crate) async fn connect(args: &Connect) -> Result<Cluster, CommandError> {
    connect_with(args, read_properties(args)?).await
}

/// Returns a client for the schema registry that `schema.registry.url` names, if it is set. This works even
/// if the properties for connecting to Kafka are invalid.
pub(crate) fn configured_registry(properties: &Properties) -> Result<Option<Registry>, CommandError> {
    let config = Config::from_properties(properties);
    let config =
        config.unwrap_or_else(|_| Config { properties: Arc::new(properties.clone()), ..Config::new("") });
    Ok(Registry::named_by(&config)?)
}

/// Merges the client properties from the config file, the environment and the command line.
pub(crate) fn read_properties(args: &Connect) -> Result<Properties, CommandError> {
    // A profile replaces the environment variables.
    let said = |name| env::var_os(name).filter(|value| !value.is_empty() && args.profile.is_none());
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
        eprintln!("warning: ignoring unknown Kafka client properties: {}", escape::line(&unknown.join(", ")));
    }
    let by_name = args.selects_kafka_cluster();
    // Flags that select a cluster take precedence over MILENA_BOOTSTRAP_SERVER, so that a destructive command
    // acts on the cluster that the user named.
    match &args.bootstrap_server {
        Some(_) if by_name => {
            let error = "--bootstrap-server cannot be combined with --cluster, --namespace, --context or --kubeconfig";
            return Err(CommandError::new_with_advice(
                error,
                "Select the cluster either by address or through Kubernetes.",
            ));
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

/// Connects with the given client properties.
pub(crate) async fn connect_with(args: &Connect, properties: Properties) -> Result<Cluster, CommandError> {
    let by_name = args.selects_kafka_cluster();
    if !by_name && properties.get("bootstrap.servers").is_some() {
        return Ok(Cluster::connect(Config::from_properties(&properties)?).await?);
    }
    if !by_name {
        let mut here = properties.clone();
        here.set("bootstrap.servers", pod_address().unwrap_or_else(|| LOCAL_BROKER.to_owned()));
        match Cluster::connect(Config::from_properties(&here)?).await {
            Err(Error::Connect { .. }) if kubernetes::is_configured() => {}
            Err(error @ Error::Connect { .. }) => {
                return Err(CommandError::new_with_advice(error, NO_BROKER_ADVICE));
            }
            other => return Ok(other?),
        }
    }
    let (config, found) = kubernetes::find(properties, args).await?;
    // Tell the user which KafkaCluster was found in Kubernetes, because the command may be destructive.
    if io::stderr().is_terminal() {
        eprintln!("KafkaCluster {}", escape::line(&found));
    }
    match Cluster::connect(config).await {
        // A port-forward to a stopped container closes just like a port that expects TLS.
        Err(error @ Error::Connect { .. }) => match kubernetes::pod_problems(args).await.as_slice() {
            [] => Err(error.into()),
            problems => Err(CommandError::new_with_advice(error, problems.join("\n"))),
        },
        result => Ok(result?),
    }
}

/// Returns whether `cluster` was selected by Kubernetes flags, or is reached through port-forwards.
pub(crate) fn uses_kubernetes(args: &Connect, cluster: &Cluster) -> bool {
    args.selects_kafka_cluster()
        || cluster.config().bootstrap.iter().any(|endpoint| endpoint.broker.is_some())
}

/// Returns the pod's hostname as the bootstrap address when running in a pod. If the client connected to
/// localhost, the broker would assume a port-forward and advertise all brokers on localhost.
fn pod_address() -> Option<String> {
    env::var_os("KUBERNETES_SERVICE_HOST")?;
    let host = env::var("HOSTNAME").ok().filter(|host| !host.is_empty())?;
    Some(format!("{host}:9092,{LOCAL_BROKER}"))
}
