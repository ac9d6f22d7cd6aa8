//! Kafka's read-only scripts, such as `kafka-cluster` and `kafka-broker-api-versions`, which containers
//! mostly run as health checks.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use milena_admin::{OffsetSpec, Properties, host_and_port};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{
    DEFAULT_TIMEOUT, RETRY_PAUSE, client_settings, connect, connect_with, container_settings,
    discovery::wait_for_controller, flags::Flags, parse, topics_matching,
};
use crate::{
    CliResult, Failure,
    plan::{listeners, quorum::Role, sasl},
    server::control,
    settings::list,
};

/// Runs `kafka-broker-api-versions`. As in Kafka, it succeeds if the bootstrap server responds, because a
/// broker's advertised address is often unreachable from inside its container.
pub(crate) async fn show_api_versions(words: &[String]) -> CliResult {
    let cluster = connect(&parse(words, "")?).await?;
    let (brokers, request) = (cluster.brokers().await?, ApiVersionsRequest::default());
    let responses = join_all(brokers.iter().map(|broker| cluster.ask(broker.id, &request, 2))).await;
    for (broker, response) in brokers.iter().zip(responses) {
        let (address, rack) =
            (host_and_port(&broker.host, broker.port), broker.rack.as_deref().unwrap_or("null"));
        let node = format!("{address} (id: {} rack: {rack} isFenced: false)", broker.id);
        let versions = match response {
            Ok(response) => response.api_keys,
            Err(error) => {
                say!("{node} -> ERROR: {error}");
                continue;
            }
        };
        let lines = versions.iter().map(|api| {
            let name = ApiKey::try_from(api.api_key).map_or("UNKNOWN".to_owned(), |key| format!("{key:?}"));
            format!("\t{name}({}): {} to {2} [usable: {2}]", api.api_key, api.min_version, api.max_version)
        });
        say!("{node} -> (\n{}\n)", lines.collect::<Vec<_>>().join(",\n"));
    }
    Ok(())
}

/// Runs `kafka-cluster cluster-id`.
pub(crate) async fn show_id(words: &[String]) -> CliResult {
    let words: Vec<String> = words
        .iter()
        .map(|word| if word == "-b" { "--bootstrap-server".to_owned() } else { word.clone() })
        .collect();
    let flags = parse(&words, "c= config=")?;
    if flags.others != ["cluster-id"] {
        return Err("this image's script supports only the command cluster-id".into());
    }
    say!("Cluster ID: {}", find_quorum(&flags).await?.cluster_id);
    Ok(())
}

/// The quorum information that Kafka's controllers would report.
struct Quorum {
    cluster_id: String,
    /// Voter IDs, with the leader first.
    voters: Vec<i32>,
}

/// Returns the KRaft quorum to report. Milena has no quorum, so the brokers are reported as voters.
///
/// If no broker runs in this container, this only waits for the controller port to open, and takes the voters
/// from the environment. Waiting for a broker would deadlock if the broker containers wait for the controller
/// container's health check.
async fn find_quorum(flags: &Flags) -> CliResult<Quorum> {
    if let Some(controllers) = flags.value("bootstrap-controller")
        && control::send("address").await.is_err()
    {
        wait_for_controller(controllers, DEFAULT_TIMEOUT).await?;
        let mut settings = container_settings();
        // If this container is also a broker, wait for the broker too, because the controller port opens
        // before the broker is ready. Only wait for the broker's listener port to open, because this tool
        // cannot authenticate to that listener.
        if settings.get("process.roles").is_some_and(|roles| list(roles).any(|role| role == "broker")) {
            let (mut listeners, _) = listeners::take_from(&mut settings, &Role::Host)?;
            sasl::select_mechanisms(&mut settings, &mut listeners, &mut Vec::new())?;
            if let Some(listener) = listeners.first() {
                wait_for_controller(&format!("localhost:{}", listener.address.port), DEFAULT_TIMEOUT).await?;
            }
        }
        let voters = settings.take_first(&["controller.quorum.voters", "node.id"]).unwrap_or_default();
        let voters = list(&voters).filter_map(|voter| voter.split('@').next()?.parse().ok()).collect();
        let cluster_id = settings.take_first(&["cluster.id", "kraft.cluster.id"]).unwrap_or_default();
        return Ok(Quorum { cluster_id, voters });
    }
    let cluster = connect_with(flags, client_settings(flags, &["c", "config"], &[])?).await?;
    let mut overview = cluster.overview().await?;
    overview.brokers.sort_by_key(|broker| !broker.controller);
    let voters = overview.brokers.iter().map(|broker| broker.id).collect();
    Ok(Quorum { cluster_id: overview.cluster_id.unwrap_or_default(), voters })
}

/// Runs `kafka-metadata-quorum describe --status`.
pub(crate) async fn show_quorum(words: &[String]) -> CliResult {
    let flags = parse(words, "status")?;
    if flags.others != ["describe"] {
        return Err("this image's script supports only the command describe --status".into());
    }
    let Quorum { cluster_id, mut voters } = find_quorum(&flags).await?;
    say!("ClusterId:              {cluster_id}");
    say!("LeaderId:               {}", voters.first().unwrap_or(&-1));
    voters.sort_unstable();
    let voters: Vec<_> = voters.iter().map(|id| format!("{{\"id\": {id}}}")).collect();
    say!("CurrentVoters:          [{}]\nCurrentObservers:       []", voters.join(", "));
    Ok(())
}

/// Runs `kafka-metadata-shell --snapshot FILE ls /brokers`, which scripts use to count brokers. Queries this
/// container's broker.
pub(crate) async fn list_broker_ids(words: &[String]) -> CliResult {
    let flags = parse(words, "s= snapshot=")?;
    let command = flags.others.join(" ");
    if !["ls /brokers", "ls /image/cluster/brokers"].contains(&command.trim_end_matches('/')) {
        return Err("this image's script supports only the command ls /brokers".into());
    }
    let own = parse(&["--bootstrap-controller=".to_owned()], "")?;
    for broker in connect(&own).await?.brokers().await? {
        say!("{}", broker.id);
    }
    Ok(())
}

/// Runs `kafka-log-dirs --describe`.
pub(crate) async fn show_log_dirs(words: &[String]) -> CliResult {
    let flags = parse(words, "describe topic-list=")?;
    flags.action(&["describe"])?;
    flags.required("bootstrap-server")?;
    let is_wanted = |option, name: &str| {
        flags.value(option).is_none_or(|names| names.is_empty() || list(names).any(|one| one == name))
    };
    let cluster = connect(&flags).await?;
    say!("Querying brokers for log directories information");
    let mut brokers: BTreeMap<i32, Vec<Value>> = BTreeMap::new();
    for dir in
        cluster.log_dirs().await?.iter().filter(|dir| is_wanted("broker-list", &dir.broker.to_string()))
    {
        let replicas = dir.replicas.iter().filter(|replica| is_wanted("topic-list", &replica.topic));
        let partitions: Vec<Value> = replicas
            .map(|replica| {
                let name = format!("{}-{}", replica.topic, replica.partition);
                json!({"partition": name, "size": replica.size, "offsetLag": 0, "isFuture": replica.moving})
            })
            .collect();
        let dir_as_json = json!({"logDir": dir.path, "error": dir.error, "partitions": partitions});
        brokers.entry(dir.broker).or_default().push(dir_as_json);
    }
    say!(
        "Received log directory information from brokers {}",
        super::joined(&brokers.keys().copied().collect::<Vec<_>>())
    );
    let brokers: Vec<Value> =
        brokers.iter().map(|(id, dirs)| json!({"broker": id, "logDirs": dirs})).collect();
    say!("{}", json!({"version": 1, "brokers": brokers}));
    Ok(())
}

/// Runs `kafka-get-offsets`.
pub(crate) async fn show_offsets(words: &[String]) -> CliResult {
    let flags = parse(words, "topic= partitions= time= exclude-internal-topics")?;
    let place = match flags.value("time") {
        None | Some("-1" | "latest") => OffsetSpec::Latest,
        Some("-2" | "earliest") => OffsetSpec::Earliest,
        Some(time) => OffsetSpec::Time(
            time.parse()
                .ok()
                .filter(|time| *time >= 0)
                .ok_or("--time takes latest, earliest, or a timestamp")?,
        ),
    };
    let cluster = connect(&flags).await?;
    let mut topics = topics_matching(&cluster, flags.value("topic")).await?;
    topics.retain(|topic| !topic.internal || !flags.has("exclude-internal-topics"));
    if topics.is_empty() {
        return Err("Could not match any topic-partitions with the specified filters".into());
    }
    for ((topic, partition), offset) in cluster.offsets(&topics, place, false).await? {
        if flags.value("partitions").is_none_or(|wanted| list(wanted).any(|one| one.parse() == Ok(partition)))
        {
            say!("{topic}:{partition}:{offset}");
        }
    }
    Ok(())
}

/// Runs `cub kafka-ready -b HOST:PORT BROKERS SECONDS`.
pub(crate) async fn wait_for_brokers(words: &[String]) -> CliResult {
    let long = |word: &String| match word.as_str() {
        "-b" | "--bootstrap_broker_list" | "--bootstrap-servers" => "--bootstrap-server".to_owned(),
        "-z" | "--zookeeper_connect" => "--zookeeper".to_owned(),
        "-c" | "--config" => "--command-config".to_owned(),
        _ => word.clone(),
    };
    let flags: Flags = parse(&words.iter().map(long).collect::<Vec<_>>(), "s= security-protocol=")?;
    let numbers: Vec<u32> = flags.others.iter().filter_map(|word| word.parse().ok()).collect();
    let &[expected, seconds] = numbers.as_slice() else {
        return Err("kafka-ready requires a broker count and a timeout in seconds".into());
    };
    let mut properties: Properties = client_settings(&flags, &[], &[])?;
    properties.set("default.api.timeout.ms", (u64::from(seconds) * 1000).to_string());
    let wait = async {
        let cluster = connect_with(&flags, properties).await?;
        while u32::try_from(cluster.brokers().await?.len()).is_ok_and(|found| found < expected) {
            sleep(RETRY_PAUSE).await;
        }
        Ok::<(), Failure>(())
    };
    let waited = timeout(Duration::from_secs(seconds.into()), wait).await;
    waited.map_err(|_| format!("Expected {expected} brokers, but found fewer within {seconds} seconds"))?
}
