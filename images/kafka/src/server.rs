//! Runs the broker in a container: reads the Kafka configuration, starts `milena-broker`, and prints the
//! startup lines that Kafka would print.

pub(crate) mod control;
mod election;
mod guest;
mod host;
pub(crate) mod launch;
mod peers;
pub(crate) mod sockets;
pub(crate) mod znodes;
pub(crate) mod zookeeper;

use std::{collections::BTreeMap, env, fs, future::pending, net::IpAddr, path::Path};

use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, oneshot},
};

use crate::{
    CliResult,
    plan::{
        FileSystem, Plan, clients,
        guests::Guest,
        listeners::{Address, unauthenticated_address},
        quorum::Role,
    },
    scram,
    settings::Settings,
    state,
};
use control::ControlRequest;
use election::HostElection;
use peers::PeerPort;

/// Config files that the Kafka images load if they are mounted.
const MOUNTED_SETTINGS: [&str; 4] = [
    "/etc/kafka/kafka.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/mnt/shared/config/server.properties",
];

/// Path and content of the bundled config file for `kafka-server-start`. The content only restates the
/// defaults.
const BUNDLED_CONFIG: (&str, &str) =
    ("/opt/kafka/config/server.properties", include_str!("../root/opt/kafka/config/server.properties"));

/// Runs the image's default command. Environment variables override files, and `NAME=VALUE` arguments
/// override both.
pub(crate) async fn run_image(words: &[String]) -> CliResult {
    let mut variables = variables();
    variables.extend(
        words.iter().filter_map(|word| word.split_once('=')).map(|(name, value)| (name.into(), value.into())),
    );
    let has_listeners =
        variables.keys().any(|name| name.starts_with("KAFKA_") && name.ends_with("LISTENERS"));
    if let Some(port) = variables.get("ZOOKEEPER_CLIENT_PORT").filter(|_| !has_listeners) {
        return zookeeper::run_stub(port).await;
    }
    let mut settings = formatted_settings();
    for file in MOUNTED_SETTINGS.into_iter().filter(|file| Path::new(file).is_file()) {
        add_file(&mut settings, file)?;
    }
    settings.add_variables(&variables);
    serve(settings).await
}

/// Runs `kafka-server-start FILE --override NAME=VALUE`.
///
/// Normally the configs in FILE override the container's environment variables, because Kafka would read only
/// FILE. The exception is a FILE that the Kafka images generate from those variables: in that case the
/// variables override the file.
pub(crate) async fn start_with_file(words: &[String]) -> CliResult {
    let usage = "USAGE: kafka-server-start.sh server.properties [--override property=value]*";
    let (file, overrides) = words.split_first().ok_or(usage)?;
    if file == "-daemon" {
        return launch::in_background("kafka-server-start", overrides);
    }
    let mut settings = formatted_settings();
    let (variables, (shipped, shipped_text)) = (variables(), BUNDLED_CONFIG);
    let real = fs::canonicalize(file).unwrap_or_default();
    let is_at = |path: &str| path == file || Path::new(path) == real;
    settings.add_variables(&variables);
    if read(file)? != shipped_text.as_bytes() {
        add_file(&mut settings, file)?;
    }
    if is_at(shipped) || MOUNTED_SETTINGS.into_iter().any(is_at) {
        settings.add_variables(&variables);
    }
    for word in overrides.iter().filter(|word| *word != "--override") {
        let (name, value) = word.trim_start_matches("--override=").split_once('=').ok_or(usage)?;
        settings.set(name, value);
    }
    let overridden = settings.overridden(&variables);
    if !overridden.is_empty() {
        say!(
            "milena: WARNING: ignoring variables overridden by {file} or --override: {}",
            overridden.join(", ")
        );
    }
    serve(settings).await
}

/// Returns the container's environment variables.
pub(crate) fn variables() -> BTreeMap<String, String> {
    env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())).collect()
}

/// Returns the config saved by `kafka-storage format`.
fn formatted_settings() -> Settings {
    let mut settings = Settings::default();
    settings.set("cluster.id", &state::read(state::CLUSTER_ID).unwrap_or_default());
    settings
}

fn read(file: &str) -> Result<Vec<u8>, String> {
    fs::read(file).map_err(|error| format!("{file} cannot be read: {error}"))
}

fn add_file(settings: &mut Settings, file: &str) -> CliResult {
    let entries = milena_text::properties::read(&read(file)?);
    for entry in entries.map_err(|error| format!("{file}:{}: {}", error.line, error.cause))? {
        settings.set(&entry.key, &entry.value);
    }
    Ok(())
}

/// An event for the container's main process.
pub(crate) enum Event {
    /// The broker process is ready.
    Ready,
    /// The broker process has exited.
    Ended,
    /// The broker process must stop, and the container exits with this result.
    Stop(CliResult),
    /// Another program in the container sent a control request.
    ControlRequest(ControlRequest),
    /// Another container of the cluster (a *guest*) asks this container to run the guest's broker. One
    /// container runs all brokers of a cluster.
    Joins {
        /// The broker ID that the requesting container is configured with, if any.
        id: Option<i32>,
        /// The configuration of the broker that the other container asks this container to run.
        guest: Guest,
        /// The IP address at which the requesting container reached this container.
        reached: IpAddr,
        /// Channel for the response to the requesting container: its broker ID, or the reason for rejecting
        /// it.
        reply: oneshot::Sender<Result<i32, String>>,
    },
    /// Another container of the cluster has disconnected after it had asked this container to run its broker.
    /// Holds that broker's ID.
    Leaves(i32),
}

/// Handlers for SIGTERM and SIGINT. As PID 1, a process receives only the signals that it handles.
pub(crate) struct StopSignals([Signal; 2]);

impl StopSignals {
    /// Installs the handlers.
    pub(crate) fn install() -> CliResult<StopSignals> {
        let of = |kind| signal(kind).map_err(|error| format!("cannot install signal handlers: {error}"));
        Ok(StopSignals([of(SignalKind::terminate())?, of(SignalKind::interrupt())?]))
    }

    /// Waits for the next signal.
    pub(crate) async fn wait(&mut self) {
        let [terminate, interrupt] = &mut self.0;
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    }
}

async fn serve(settings: Settings) -> CliResult {
    let mut signals = StopSignals::install()?;
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mounts: Vec<String> =
        mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(str::to_owned).collect();
    let exists = |file: &str| Path::new(file).try_exists().unwrap_or(true);
    let mut plan = Plan::new(settings, &FileSystem { read: &read, exists: &exists, mounts: &mounts })?;
    plan.initial_credentials = scram::load();
    scram::merge_configured(&mut plan.initial_credentials, &mut plan.users, &mut plan.notes);
    write_client_files(&plan, &mounts);
    for note in &plan.notes {
        say!("milena: {note}");
    }
    let (events, mut happened) = mpsc::unbounded_channel();
    let role = &plan.quorum.role;
    let any_port = matches!(role, Role::Member(_)).then(|| Address { host: String::new(), port: 0 });
    let address = plan.controller.clone().or(any_port);
    let peers = PeerPort::open(address.as_ref(), &plan, events.clone()).await?;
    control::listen(events.clone());
    let until_host = async {
        match role {
            Role::Host => Ok(None),
            Role::Member(point) => {
                let mut election = HostElection::new(point.clone(), peers.clone());
                guest::serve_unless_host(&plan, point, &mut election).await.map(|()| Some(election))
            }
            Role::Controller => {
                say!(
                    "milena: brokers need no controller; this controller container only provides broker discovery"
                );
                log_started(&plan, plan.id);
                pending().await
            }
        }
    };
    let election = tokio::select! {
        biased;
        election = until_host => election?,
        () = signals.wait() => return Ok(()),
        () = handle_requests_without_broker(&plan, &mut happened) => return Ok(()),
    };
    let own_ip = election.as_ref().and_then(|election| election.own_ip);
    if let Some(election) = election {
        let events = events.clone();
        tokio::spawn(async move { events.send(Event::Stop(Err(election.stay_host().await))).is_ok() });
    }
    host::serve(&plan, (peers, own_ip), signals, (events, happened)).await
}

/// Updates Bitnami's `producer.properties` and `consumer.properties`. As in its image, a file in
/// `/bitnami/kafka/config` replaces the bundled file.
fn write_client_files(plan: &Plan, mounts: &[String]) {
    for name in ["producer.properties", "consumer.properties"] {
        let file = format!("/opt/bitnami/kafka/config/{name}");
        // Never write passwords into a user's own files.
        if mounts.iter().any(|mount| mount != "/" && Path::new(&file).starts_with(mount)) {
            continue;
        }
        let Ok(old) = fs::read_to_string(&file) else { continue };
        let mounted = fs::read_to_string(format!("/bitnami/kafka/config/{name}")).ok();
        let new = clients::merge(&plan.client_properties, mounted.as_ref().unwrap_or(&old));
        if new != old
            && let Err(error) = fs::write(&file, new)
        {
            say!("milena: WARNING: cannot write the client settings to {file}: {error}");
        }
    }
}

/// Handles control socket requests while no broker runs in this container, and returns after a `stop`
/// request. Requests from other containers to run their brokers here are dropped, which makes those
/// containers search again for the container that runs all brokers.
async fn handle_requests_without_broker(plan: &Plan, happened: &mut mpsc::UnboundedReceiver<Event>) {
    while let Some(event) = happened.recv().await {
        let Event::ControlRequest(order) = event else { continue };
        match order.text.as_str() {
            "stop" => {
                order.respond(Ok(String::new()));
                // Yield so that the response is sent before the container exits.
                return tokio::task::yield_now().await;
            }
            "address" if !plan.listeners.is_empty() => {
                order.respond(unauthenticated_address(&plan.listeners))
            }
            _ => order.respond(Err("no broker runs in this container".to_owned())),
        }
    }
}

fn log_as_kafka(id: i32, text: &str) {
    say!("[{}] INFO [KafkaServer id={id}] {text}", jiff::Timestamp::now().strftime("%F %T,%3f"));
}

/// Prints the log lines that Testcontainers and user scripts wait for, worded as in Kafka releases.
fn log_started(plan: &Plan, id: i32) {
    for listener in &plan.listeners {
        log_as_kafka(id, &format!("Awaiting socket connections on 0.0.0.0:{}.", listener.address.port));
    }
    if plan.has_zookeeper {
        log_as_kafka(id, "Creating new log file: ZooKeeper needs none here");
    }
    log_as_kafka(id, "The broker has been unfenced. Transitioning from RECOVERY to RUNNING.");
    log_as_kafka(id, "started (kafka.server.KafkaServer)");
    log_as_kafka(id, "Kafka Server started (kafka.server.KafkaRaftServer)");
}
