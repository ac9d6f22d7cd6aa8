//! Standalone mode: one process with one or more brokers and an embedded control plane.

mod banner;
mod certificates;
mod fleet;
mod identity;
mod kafka_listeners;
mod listeners;
mod mirrors;
mod rest;
mod schema_objects;
mod schemas;
mod users;

use std::{
    collections::BTreeSet,
    fs,
    io::{self, IsTerminal as _, Write as _},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures::future::LocalBoxFuture;
use milena_config::{BrokerConfig, Values};
use milena_control::{
    ControlPlane as _,
    cluster::{BrokerInfo, Features, Settings},
    embedded::{Embedded, files::ObjectFiles, kafka::Adoption, manifest::Manifest},
};
use milena_crds::{cluster::ZooKeeper, partition::Member, settings::Config};
use milena_internal::{Endpoint, KeyPair};
use milena_net::Listener;
use milena_node::{advertised::Advertised, peers::Identity};
use milena_storage::{LogDir, LogDirs, OpenMode, Owner, node_id};
use tracing::{info, warn};
use uuid::Uuid;

use super::{
    DEFAULT_CONSOLE_ADDRESS, Running, StopSignals, announce_schemas, control,
    legacy_throttles::LegacyThrottles, listen_http, listen_zookeeper, serve_http, settings::StartupConfig,
};
use crate::{
    api,
    broker::Broker,
    cli::Cli,
    connections::{serve_rest, serve_schemas},
    disks::generation,
    zookeeper,
};
use banner::{ADDRESSES_FILE, Addresses, Banner, display_address};
use fleet::Fleet;
use identity::NewIds;
use kafka_listeners::KafkaListeners;
use listeners::Listeners;
use mirrors::AppliedFile;

/// Describes a process whose brokers have started serving.
pub struct Serving {
    /// Address of the first broker.
    pub address: SocketAddr,
    /// Address of the schema registry, or `None` if it is not listening.
    pub schemas: Option<SocketAddr>,
    /// The startup banner.
    pub banner: String,
}

/// Runs until SIGTERM or Ctrl-C.
pub async fn run(cli: Cli) -> Result<(), String> {
    let mut signals = StopSignals::install()?;
    let on_serving = |serving: Serving| print_line(&serving.banner);
    serve(cli, &on_serving, Box::pin(signals.wait())).await
}

/// Runs until `stop` completes with the reason for stopping.
pub fn serve<'a>(
    cli: Cli,
    on_serving: &'a dyn Fn(Serving),
    stop: LocalBoxFuture<'a, &'static str>,
) -> LocalBoxFuture<'a, Result<(), String>> {
    // Boxed, so that the callers share one compiled copy.
    Box::pin(serve_until(cli, on_serving, stop))
}

async fn serve_until(
    cli: Cli,
    on_serving: &dyn Fn(Serving),
    stop: LocalBoxFuture<'_, &'static str>,
) -> Result<(), String> {
    let mut cli = cli.with_racks();
    let from_kafka = KafkaListeners::take_from(&mut cli)?;
    let new_ids = NewIds::take_from(&mut cli)?;
    let authorizer = users::Authorizer::take_from(&mut cli)?;
    let (files, manifests) = read_manifests(&cli)?;
    let given: Config =
        cli.config.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
    let given = Values::new(given).map_err(|error| format!("--config: {error}"))?;
    let mut lowest = Listener::bind(cli.listen, "--listen").await?;
    cli.listen.set_port(lowest.address().port());
    // Open the first broker's log directories before the cluster metadata. The metadata is stored in one of
    // these directories, and that directory's lock protects it too. If a directory already has a node ID, for
    // example because Apache Kafka wrote it, the broker keeps that ID.
    let main_path = &main_dir(&cli)?.to_owned();
    let elsewhere = || cli.data_dir.iter().find_map(|dir| node_id(dir).ok().flatten());
    let (first_id, cluster_id) =
        new_ids.unless_known(node_id(main_path).map_err(|error| error.to_string())?.or_else(elsewhere));
    let first = open_dirs(&cli.data_dir, first_id, cluster_id)?;
    let main = first.at(main_path).ok_or_else(|| {
        let trouble = first.out_of_service().find(|(path, _)| *path == main_path).map(|(_, why)| why);
        format!("{}; this log directory holds the cluster metadata", trouble.unwrap_or_default())
    })?;
    if first.has_missing_dirs() && !has_objects(main_path) {
        return Err(format!(
            "the log directory with the cluster metadata is missing; list all directories in --data-dir. \
             If its disk is lost, create the empty directory {} and start again: the topics in the other log \
             directories then get the default configuration",
            main_path.join(OBJECTS).display()
        ));
    }
    // A killed process leaves this file behind.
    let addresses_file = main_path.join(ADDRESSES_FILE);
    let _ = fs::remove_file(&addresses_file);
    let embedded = Arc::new(open_cluster(main_path, main)?);
    embedded.set_broker_ids(&[first_id]);
    let secrets = listeners::secrets(&manifests);
    let schema_objects = schema_objects::among(&manifests);
    let has_cluster = manifests.iter().any(|manifest| matches!(manifest, Manifest::Cluster(_)));
    let adopted = prepare_objects(&embedded, &first, manifests)?;
    authorizer.apply(&embedded, has_cluster)?;
    users::set_passwords(&embedded, &main_path.join(OBJECTS), &cli).await?;
    let brokers = number_of_brokers(&cli, &embedded, new_ids.named_brokers())?;
    let ids = new_ids.of_brokers(first_id, brokers)?;
    embedded.set_broker_ids(&ids);
    check_racks(&cli, brokers)?;
    // Ignore `spec.objectStorage`. The manifest may have been written for a cluster in Kubernetes, and a
    // standalone broker must not write to that cluster's bucket.
    if embedded.cluster().spec.object_storage.is_some() && cli.archive.object_storage.is_none() {
        warn!(
            "spec.objectStorage, restoreFrom and copyOf are ignored in standalone mode; use --object-storage instead"
        );
    }
    if let (None, Some(requested)) = (cli.zookeeper_listen, &embedded.cluster().spec.zookeeper) {
        cli.zookeeper_listen = Some((cli.listen.ip(), requested.port).into());
    }
    if cli.zookeeper_listen.is_some() && embedded.cluster().spec.authorization.is_some() {
        return Err("--zookeeper-listen (or spec.zookeeper) cannot be combined with spec.authorization of the KafkaCluster: \
                    ZooKeeper clients do not authenticate"
            .to_owned());
    }
    let values = settings(&cli, &embedded, &given)?;
    embedded.set_brokers(brokers, values.all().clone()).map_err(|error| error.to_string())?;
    let values = Arc::new(values);
    let served = Listeners::of(&cli, from_kafka, &embedded, secrets, ids.clone())?;
    let mut addresses = Addresses { pid: std::process::id(), ..Addresses::default() };
    if cli.zookeeper_listen.is_some()
        && let Some(served) = &served
        && let Some(why) = ZooKeeper::refused(embedded.cluster().spec.zookeeper.as_ref(), &served.listeners())
    {
        warn!("{why}");
        cli.zookeeper_listen = None;
    }
    if let Some(port) = served.as_ref().map(Listeners::first_port).filter(|port| *port != cli.listen.port()) {
        cli.listen.set_port(port);
        lowest = Listener::bind(cli.listen, "spec.listeners of the KafkaCluster").await?;
    }
    let (mut dirs, mut listeners) = (vec![first], vec![vec![lowest]]);
    for (number, &id) in (0..).zip(&ids).skip(1) {
        listeners.push(vec![Listener::bind(address(&cli, number)?, "--listen").await?]);
        let paths: Vec<PathBuf> = cli.data_dir.iter().map(|dir| dir.join(format!("broker.{id}"))).collect();
        dirs.push(open_dirs(&paths, id, Some(embedded.cluster_id().to_string()))?);
    }
    if let Some(served) = served {
        for (number, ports) in (0..).zip(&mut listeners) {
            ports.extend(served.bind_remaining_ports(number, cli.listen.ip()).await?);
        }
        served.start(&embedded, &mut addresses)?;
    }
    // Bind the control socket before serving clients, so that a broker can be stopped as soon as it is
    // reachable. Commands that arrive during startup wait until it is complete.
    let mut orders = control::orders(main_path);
    // Bind the HTTP port before serving clients, so that metrics are available as soon as a broker is
    // reachable.
    let http = listen_console(&cli).await?;
    addresses.bootstrap_servers = display_address(cli.listen);
    addresses.web_console = http.as_ref().map(|http| format!("http://{}", display_address(http.address())));
    let for_zookeeper = listen_zookeeper(&cli).await?;
    addresses.zookeeper = for_zookeeper.as_ref().map(Listener::address);
    let for_schemas = schemas::listen(&mut cli, &embedded, first_id).await?;
    addresses.schema_registry = schemas::url(&cli, &embedded, first_id);
    let for_rest = rest::listen(&mut cli, &embedded, first_id).await?;
    addresses.rest_api = for_rest.as_ref().map(Listener::address);
    let running = start_all(&cli, &embedded, &values, dirs, listeners, adopted).await?;
    let mut fleet = Fleet::new(cli.clone(), embedded.clone(), values, running);
    serve_http(http, fleet.probed());
    if let Err(refusal) = schema_objects::register(schema_objects, &fleet.probed()).await {
        fleet.stop_all().await;
        return Err(refusal);
    }
    if let Some(listener) = for_rest {
        let brokers = fleet.probed();
        tokio::spawn(serve_rest(listener, cli.rest_listener.clone(), Box::new(move || brokers.first())));
    }
    if let Some(listener) = for_schemas {
        let brokers = fleet.probed();
        tokio::spawn(serve_schemas(listener, Box::new(move || brokers.first())));
    }
    if let Err(error) = addresses.write(&addresses_file) {
        warn!(path = %addresses_file.display(), %error, "cannot write the addresses");
    }
    let banner = Banner {
        addresses: &addresses,
        first_port: cli.listen.port(),
        broker_ids: &ids,
        data_dirs: &cli.data_dir,
        topics: embedded.topics(),
    };
    let banner = banner.render(io::stdout().is_terminal());
    on_serving(Serving { address: cli.listen, schemas: cli.schemas_listen, banner });
    if let Some(listener) = for_zookeeper {
        let serving = fleet.serving();
        tokio::spawn(zookeeper::serve(listener, embedded.clone(), Advertised::AsRegistered, serving));
    }
    let mut mirrors = mirrors::start(&embedded, fleet.probed(), files);
    let mut stop = std::pin::pin!(stop);
    let outcome = loop {
        tokio::select! {
            signal = &mut stop => {
                info!("{signal}: stopping");
                break Ok(());
            }
            (id, reason) = fleet.failed() => if let Err(reason) = fleet.stop_failed(id, reason).await {
                break Err(reason);
            },
            Some(request) = orders.recv() => {
                // A failed send is ignored, because the process that sent the command may have exited.
                let _ = request.reply.send(fleet.execute(request.order).await);
            }
            () = embedded.until_due() => fleet.decide(),
        }
    };
    let _ = fs::remove_file(&addresses_file);
    mirrors.shutdown().await;
    fleet.stop_all().await;
    outcome
}

/// Binds the configured HTTP address, or else the default. A busy default port is not an error, because a
/// machine may run several brokers.
async fn listen_console(cli: &Cli) -> Result<Option<Listener>, String> {
    match listen_http(cli).await? {
        Some(listener) => Ok(Some(listener)),
        None => Ok(Listener::bind(DEFAULT_CONSOLE_ADDRESS, "--http-listen").await.ok()),
    }
}

/// The state adopted from data directories that Apache Kafka wrote, and the IDs of the newly adopted topics.
/// `None` if there is no such data.
type Adopted = Option<(Adoption, BTreeSet<Uuid>)>;

/// Adopts any data that Apache Kafka left in the directories, and applies the manifests. The KafkaCluster
/// manifest is applied before the adoption, because it names the cluster. The other manifests are applied
/// afterward, because they may refer to adopted topics.
fn prepare_objects(embedded: &Embedded, dirs: &LogDirs, manifests: Vec<Manifest>) -> Result<Adopted, String> {
    let Some(adoption) = embedded.look_for_kafka(dirs)? else {
        return apply(embedded, &manifests).map(|()| None);
    };
    let (clusters, topics): (Vec<_>, Vec<_>) =
        manifests.into_iter().partition(|manifest| matches!(manifest, Manifest::Cluster(_)));
    apply(embedded, &clusters)?;
    let new = embedded.adopt(&adoption, dirs)?;
    apply(embedded, &topics)?;
    Ok(Some((adoption, new)))
}

fn apply(embedded: &Embedded, manifests: &[Manifest]) -> Result<(), String> {
    for change in embedded.apply(manifests)? {
        print_line(&change);
    }
    Ok(())
}

/// Prints a line to stdout. Errors are ignored, because the reader may have exited.
fn print_line(change: &str) {
    let _ = writeln!(io::stdout(), "{change}");
}

fn read_manifests(cli: &Cli) -> Result<(Vec<AppliedFile>, Vec<Manifest>), String> {
    let (mut files, mut all) = (Vec::new(), Vec::new());
    for path in &cli.apply {
        let (file, manifests) = AppliedFile::read(path)?;
        files.push(file);
        all.extend(manifests);
    }
    Ok((files, all))
}

/// Returns the data directory that holds the metadata, or else the first one. Directories may be listed in
/// any order.
pub fn main_dir(cli: &Cli) -> Result<&Path, String> {
    let mut dirs = cli.data_dir.iter().map(PathBuf::as_path);
    let first = cli.data_dir.first().ok_or("--data-dir names no directory")?;
    Ok(dirs.find(|dir| has_objects(dir)).unwrap_or(first))
}

fn has_objects(dir: &Path) -> bool {
    dir.join(OBJECTS).is_dir()
}

fn open_dirs(paths: &[PathBuf], id: i32, cluster_id: Option<String>) -> Result<Arc<LogDirs>, String> {
    let owner = Owner { cluster_id: cluster_id.as_deref(), node_id: id };
    LogDirs::open(paths, owner).map(Arc::new).map_err(|error| error.to_string())
}

/// Removes a broker's witness files, and starts new ones if it is about to replicate. After a crash, they keep a
/// leader whose log has lost its end from truncating its followers (safety rule 3).
fn reset_witnesses(dirs: &LogDirs, will_replicate: bool) {
    for dir in dirs.opened() {
        match dir.remove_witness() {
            Ok(()) if will_replicate => dir.start_witness(false),
            Ok(()) => {}
            Err(error) => warn!(%error, "cannot remove the witness file that records the log end offsets"),
        }
    }
}

/// Name of the subdirectory that holds the cluster metadata in standalone mode. The name was chosen because
/// Apache Kafka ignores it. A subdirectory with any other name would keep Kafka from starting on the same
/// data directory.
const OBJECTS: &str = "__cluster_metadata-1";

fn open_cluster(data_dir: &Path, first: &LogDir) -> Result<Embedded, String> {
    let id = milena_storage::ids::decode(first.cluster_id()).ok_or_else(|| {
        format!(
            "{}: cluster.id {} is not a valid ID",
            data_dir.join("meta.properties").display(),
            first.cluster_id()
        )
    })?;
    let files = ObjectFiles::open(data_dir.join(OBJECTS)).map_err(|error| error.to_string())?;
    Embedded::open(files, id).map_err(|error| error.to_string())
}

/// Returns the number of brokers to run. `--brokers` takes precedence, then the KafkaCluster's
/// `spec.brokers`, then `named`, which is the number of IDs listed in `--config node.id`.
fn number_of_brokers(cli: &Cli, embedded: &Embedded, named: Option<i32>) -> Result<i32, String> {
    let wanted = embedded.cluster().spec.brokers;
    match cli.brokers.map(i32::from) {
        Some(given) if embedded.is_applied() && given != wanted => Err(format!(
            "--brokers {given} contradicts spec.brokers {wanted} of KafkaCluster '{}'; leave one of them out",
            embedded.cluster().metadata.name.unwrap_or_default()
        )),
        Some(given) => Ok(given),
        None if embedded.is_applied() => Ok(wanted.max(1)),
        None => Ok(named.unwrap_or(1)),
    }
}

fn check_racks(cli: &Cli, brokers: i32) -> Result<(), String> {
    match cli.racks.len() {
        0 | 1 => Ok(()),
        racks if i32::try_from(racks) == Ok(brokers) => Ok(()),
        racks => Err(format!(
            "--config broker.rack={} names {racks} racks, and there are {brokers} broker(s); give either one \
             rack for all brokers or one rack per broker",
            cli.racks.join(",")
        )),
    }
}

/// Config defaults for standalone mode. A new consumer group rebalances at once instead of waiting for more
/// members.
const STANDALONE_DEFAULTS: [(&str, &str); 1] = [("group.initial.rebalance.delay.ms", "0")];

/// Returns the KafkaCluster's configuration, overridden by the command line.
fn settings(cli: &Cli, embedded: &Embedded, given: &Values) -> Result<Values, String> {
    let mut defaults: Config =
        STANDALONE_DEFAULTS.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
    // Allow changes through the web console by default only if it listens on a loopback address, so that
    // other machines cannot reach it.
    if cli.http_listen.is_none_or(|address| address.ip().is_loopback()) {
        defaults.insert("milena.page.changes".to_owned(), "true".into());
    }
    let defaults = Values::new(defaults).map_err(|error| error.to_string())?;
    let cluster =
        Values::new(embedded.cluster().spec.config).map_err(|error| format!("KafkaCluster: {error}"))?;
    Ok(defaults.with(&cluster).with(given))
}

fn address(cli: &Cli, index: i32) -> Result<std::net::SocketAddr, String> {
    let port = u16::try_from(index).ok().and_then(|index| cli.listen.port().checked_add(index));
    let port = port.ok_or_else(|| {
        format!(
            "--listen {}: each broker takes the next port, and this port plus {index} would exceed 65535",
            cli.listen
        )
    })?;
    Ok(std::net::SocketAddr::new(cli.listen.ip(), port))
}

async fn start_all(
    cli: &Cli,
    embedded: &Arc<Embedded>,
    values: &Values,
    all_dirs: Vec<Arc<LogDirs>>,
    listeners: Vec<Vec<Listener>>,
    adopted: Adopted,
) -> Result<Vec<Running>, String> {
    let alone = all_dirs.len() == 1;
    let mut starting: Vec<(Arc<Broker>, StartupConfig, Vec<_>, Option<_>)> = Vec::new();
    for (number, (dirs, ports)) in (0..).zip(all_dirs.into_iter().zip(listeners)) {
        let Some((dir, lowest)) = dirs.opened().first().zip(ports.first()) else { continue };
        let id = dir.node_id();
        let InternalPort { identity, listener: internal, endpoint } = InternalPort::open(alone).await?;
        let info = broker_info(cli, number, lowest, endpoint);
        reset_witnesses(&dirs, !alone);
        // When a broker restarts, the partitions that it leads normally get new leader epochs. After a clean
        // shutdown, they may keep their epochs in two cases:
        // - It is the only broker, so no other broker has led or followed meanwhile.
        // - It shares its directory with Apache Kafka, and Kafka continues with higher epochs anyway.
        let in_order = dirs.opened().iter().all(|dir| dir.open_mode() == OpenMode::Clean);
        // If the data directory is a copy of another broker's, always use new leader epochs. The epochs then
        // distinguish the records that the two brokers upload to the bucket (safety rule 20).
        let same_life = in_order
            && (alone || dirs.kafka_metadata().is_some())
            && !milena_archive_io::is_copy_of_bucket_owner(&dirs);
        let epoch = embedded.register(id, info, generation(&dirs), same_life);
        let (broker, started) = broker(id, values, embedded, dirs, identity);
        broker.node.set_epoch(epoch);
        broker.logins.mechanisms.get_or_init(|| cli.mechanisms.clone());
        announce_schemas(&broker, cli);
        let sibling = starting.first().map(|(first, ..)| &*first.node);
        milena_archive_io::open_with_sibling(&broker.node, &cli.archive, None, sibling).await?;
        starting.push((broker, started, ports, internal));
    }
    let decided = match (adopted, starting.first()) {
        (Some((adoption, new)), Some((broker, ..))) => {
            let me = Member { broker: broker.node.id, generation: generation(&broker.node.dirs) };
            embedded.decide_adopted(&adoption, &new, me, broker.node.epoch())
        }
        _ => embedded.decide(),
    };
    if let Err(error) = decided {
        warn!(%error, "cannot update partition states; keeping the previous ones and retrying at the next change");
    }
    let mut running = Vec::new();
    for (broker, started, ports, internal) in starting {
        running.push(Running::start(broker, started, ports, internal).await);
    }
    Ok(running)
}

/// A broker's identity toward other brokers, and the listener that they connect to. There is no listener if
/// the cluster has only one broker.
struct InternalPort {
    identity: Identity,
    listener: Option<Listener>,
    endpoint: Option<Endpoint>,
}

impl InternalPort {
    async fn open(alone: bool) -> Result<InternalPort, String> {
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let identity = Identity::new(&key)?;
        if alone {
            return Ok(InternalPort { identity, listener: None, endpoint: None });
        }
        // Bind to port 0, so that the operating system picks a free port.
        let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), "--brokers").await?;
        let endpoint = Endpoint { port: listener.address().port(), key: key.public() };
        Ok(InternalPort { identity, listener: Some(listener), endpoint: Some(endpoint) })
    }
}

/// Returns the registration of a broker.
fn broker_info(cli: &Cli, number: i32, listener: &Listener, internal: Option<Endpoint>) -> BrokerInfo {
    BrokerInfo {
        host: advertised_host(cli),
        port: listener.address().port(),
        rack: cli.rack(number).map(Arc::from),
        pod_ip: None,
        alive: true,
        offline: Arc::default(),
        features: Features::own(),
        internal,
        operator: None,
    }
}

/// Creates a broker and its startup configuration: the shared values plus the KafkaCluster's overrides for
/// this broker.
fn broker(
    id: i32,
    values: &Values,
    embedded: &Arc<Embedded>,
    dirs: Arc<LogDirs>,
    identity: Identity,
) -> (Arc<Broker>, StartupConfig) {
    let own = Settings::of(&embedded.cluster().spec).own.remove(&id).unwrap_or_default();
    let values = values.with(&Values::lenient(&own).0);
    let former = dirs.opened().first().map(|dir| LegacyThrottles::load(dir.path())).unwrap_or_default();
    let started = StartupConfig::new(Values::default(), values, former);
    let config = Arc::new(BrokerConfig::layered(started.layers(id, &embedded.image().borrow())));
    let broker =
        Broker::new(id, Advertised::AsRegistered, config, embedded.clone(), dirs, identity, api::names());
    (Arc::new(broker), started)
}

/// Returns the host to advertise. `None`, for a wildcard address, advertises the address that each client
/// connected to.
fn advertised_host(cli: &Cli) -> Option<Arc<str>> {
    match cli.listen.ip() {
        ip if ip.is_unspecified() => None,
        ip if ip.is_loopback() && ip.is_ipv4() => Some(Arc::from("localhost")),
        ip => Some(Arc::from(ip.to_string())),
    }
}
