//! Runs the broker in a container: reads what Kafka would, starts `milena-broker` with it, and says what Kafka would say.

mod guest;
mod host;
mod launch;
mod meeting;
pub mod orders;
mod peers;
pub mod sockets;
pub mod znodes;
pub mod zookeeper;

use std::{collections::BTreeMap, env, fs, future::pending, net::IpAddr, path::Path};

use milena_admin::Properties;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, oneshot},
};

use crate::{
    Done,
    plan::{
        Plan, Surroundings,
        guests::Guest,
        listeners::{Address, open_address},
        quorum::Role,
    },
    settings::Settings,
    state,
};
use meeting::Meeting;
use orders::Order;
use peers::PeerPort;

/// Files of settings that the images take up where they are mounted.
const MOUNTED_SETTINGS: [&str; 4] = [
    "/etc/kafka/kafka.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/mnt/shared/config/server.properties",
];

/// The file for `kafka-server-start` that comes with the image, and its text, which says what holds without it.
const SHIPPED_SETTINGS: (&str, &str) =
    ("/opt/kafka/config/server.properties", include_str!("../root/opt/kafka/config/server.properties"));

/// The images' own start: variables go before files, and `NAME=VALUE` behind the command before both.
pub async fn run_image(words: &[String]) -> Done {
    let mut variables = variables();
    variables.extend(
        words.iter().filter_map(|word| word.split_once('=')).map(|(name, value)| (name.into(), value.into())),
    );
    let has_listeners =
        variables.keys().any(|name| name.starts_with("KAFKA_") && name.ends_with("LISTENERS"));
    if let Some(port) = variables.get("ZOOKEEPER_CLIENT_PORT").filter(|_| !has_listeners) {
        return zookeeper::stand_in(port).await;
    }
    let mut settings = formatted_settings();
    for file in MOUNTED_SETTINGS.into_iter().filter(|file| Path::new(file).is_file()) {
        add_file(&mut settings, file)?;
    }
    settings.add_variables(&variables);
    serve(settings).await
}

/// `kafka-server-start FILE --override NAME=VALUE`. Variables go before the files that the images' scripts write them into. Any
/// other file goes before them, for Kafka would read nothing else.
pub async fn start_with_file(words: &[String]) -> Done {
    let usage = "USAGE: kafka-server-start.sh server.properties [--override property=value]*";
    let (file, overrides) = words.split_first().ok_or(usage)?;
    if file == "-daemon" {
        return launch::in_background("kafka-server-start", overrides);
    }
    let mut settings = formatted_settings();
    let (variables, (shipped, shipped_text)) = (variables(), SHIPPED_SETTINGS);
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
        say!("milena: WARNING: ignored, for {file} or --override says otherwise: {}", overridden.join(", "));
    }
    serve(settings).await
}

/// The container's variables.
pub fn variables() -> BTreeMap<String, String> {
    env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())).collect()
}

/// What `kafka-storage format` has left.
fn formatted_settings() -> Settings {
    let mut settings = Settings::default();
    settings.set("cluster.id", &state::read(state::CLUSTER_ID).unwrap_or_default());
    settings
}

fn read(file: &str) -> Result<Vec<u8>, String> {
    fs::read(file).map_err(|error| format!("{file} cannot be read: {error}"))
}

fn add_file(settings: &mut Settings, file: &str) -> Done {
    let lines = Properties::lines(&Properties::decode(&read(file)?));
    for (_, name, value) in lines.map_err(|(line, why)| format!("{file}:{line}: {why}"))? {
        settings.set(&name, &value);
    }
    Ok(())
}

/// What the container's first program attends to.
pub enum Event {
    /// The broker's process serves.
    Serves,
    /// It has ended.
    Ended,
    /// It is to end, and the container with this.
    Stop(Done),
    /// Another program of the container asks for something.
    Order(Order),
    /// Another container wants its broker to run here.
    Joins {
        /// Where it has one.
        id: Option<i32>,
        /// What its broker has of its own.
        guest: Guest,
        /// The address at which it has reached this container.
        reached: IpAddr,
        /// The broker's id, or why not.
        answer: oneshot::Sender<Result<i32, String>>,
    },
    /// The container of that broker has gone.
    Leaves(i32),
}

/// What ends a container. Its first process gets no signal that it does not ask for.
pub struct StopSignals([Signal; 2]);

impl StopSignals {
    /// From now on they are waited for.
    pub fn install() -> Done<StopSignals> {
        let of = |kind| signal(kind).map_err(|error| format!("cannot wait for signals: {error}"));
        Ok(StopSignals([of(SignalKind::terminate())?, of(SignalKind::interrupt())?]))
    }

    /// Ends at the next one.
    pub async fn wait(&mut self) {
        let [terminate, interrupt] = &mut self.0;
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    }
}

async fn serve(settings: Settings) -> Done {
    let mut signals = StopSignals::install()?;
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mounts: Vec<String> =
        mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(str::to_owned).collect();
    let exists = |file: &str| Path::new(file).try_exists().unwrap_or(true);
    let mut plan = Plan::new(settings, &Surroundings { read: &read, exists: &exists, mounts: &mounts })?;
    let formatted = state::read(state::SCRAM_USERS).unwrap_or_default();
    for (name, password) in formatted.lines().filter_map(|line| line.split_once('=')) {
        // The settings would undo a changed password at each start.
        if plan.users.remove(name).is_some_and(|other| other != password) {
            plan.notes.push(format!(
                "user {name} is given two passwords: that of --add-scram counts, at all listeners"
            ));
        }
    }
    for note in &plan.notes {
        say!("milena: {note}");
    }
    let (events, mut happened) = mpsc::unbounded_channel();
    let role = &plan.quorum.role;
    let any_port = matches!(role, Role::Member(_)).then(|| Address { host: String::new(), port: 0 });
    let address = plan.controller.clone().or(any_port);
    let peers = PeerPort::open(address.as_ref(), &plan, events.clone()).await?;
    orders::listen(events.clone());
    let until_host = async {
        match role {
            Role::Host => Ok(None),
            Role::Member(point) => {
                let mut meeting = Meeting::new(point.clone(), peers.clone());
                guest::serve_unless_host(&plan, point, &mut meeting).await.map(|()| Some(meeting))
            }
            Role::Controller => {
                say!("milena: brokers need no controller; here they only find each other");
                tell_started(&plan, plan.id);
                pending().await
            }
        }
    };
    let meeting = tokio::select! {
        biased;
        meeting = until_host => meeting?,
        () = signals.wait() => return Ok(()),
        () = answer_orders_without_broker(&plan, &mut happened) => return Ok(()),
    };
    let own_ip = meeting.as_ref().and_then(|meeting| meeting.own_ip);
    if let Some(meeting) = meeting {
        let events = events.clone();
        tokio::spawn(async move { events.send(Event::Stop(Err(meeting.stay_host().await))).is_ok() });
    }
    host::serve(&plan, (peers, own_ip), signals, (events, happened)).await
}

/// Ends with the order to stop. A container that wants to join gets no answer, and looks for the host again.
async fn answer_orders_without_broker(plan: &Plan, happened: &mut mpsc::UnboundedReceiver<Event>) {
    while let Some(event) = happened.recv().await {
        let Event::Order(order) = event else { continue };
        match order.text.as_str() {
            "stop" => {
                order.answer(Ok(String::new()));
                // The answer is on its way before the container ends.
                return tokio::task::yield_now().await;
            }
            "address" if !plan.listeners.is_empty() => order.answer(open_address(&plan.listeners)),
            _ => order.answer(Err("no broker runs in this container".to_owned())),
        }
    }
}

fn tell_as_kafka(id: i32, text: &str) {
    say!("[{}] INFO [KafkaServer id={id}] {text}", jiff::Timestamp::now().strftime("%F %T,%3f"));
}

/// The lines that Testcontainers and people's scripts wait for, in the words of Kafka's releases.
fn tell_started(plan: &Plan, id: i32) {
    for listener in &plan.listeners {
        tell_as_kafka(id, &format!("Awaiting socket connections on 0.0.0.0:{}.", listener.address.port));
    }
    if plan.has_zookeeper {
        tell_as_kafka(id, "Creating new log file: ZooKeeper needs none here");
    }
    tell_as_kafka(id, "The broker has been unfenced. Transitioning from RECOVERY to RUNNING.");
    tell_as_kafka(id, "started (kafka.server.KafkaServer)");
    tell_as_kafka(id, "Kafka Server started (kafka.server.KafkaRaftServer)");
}
