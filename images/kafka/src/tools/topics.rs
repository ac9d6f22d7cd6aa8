//! `kafka-topics`

use kafka_protocol::ResponseError;
use milena_admin::{Cluster, ConfigResource, Error, NewTopic, Partition, Source, Topic};

use super::{assignment::Assignment, connect, flags::Flags, joined, parse, topics_matching};
use crate::CliResult;

const OPTIONS: &str = "list describe create alter delete topic= partitions= replication-factor= config= if-exists if-not-exists \
                       exclude-internal under-replicated-partitions unavailable-partitions under-min-isr-partitions \
                       at-min-isr-partitions topics-with-overrides replica-assignment= force disable-rack-aware";

/// A predicate on a partition and its topic's `min.insync.replicas`.
type PartitionFilter = fn(&Partition, usize) -> bool;

/// Options that filter partitions by their state.
const PARTITION_FILTERS: [(&str, PartitionFilter); 4] = [
    ("under-replicated-partitions", |partition, _| partition.is_under_replicated()),
    ("unavailable-partitions", |partition, _| partition.leader.is_none()),
    ("under-min-isr-partitions", |partition, least| partition.isr.len() < least),
    ("at-min-isr-partitions", |partition, least| partition.isr.len() == least),
];

/// Runs the tool with these arguments.
pub(crate) async fn run(words: &[String]) -> CliResult {
    let flags = parse(words, OPTIONS)?;
    let action = flags.action(&["list", "describe", "create", "alter", "delete"])?;
    let named = if ["list", "describe"].contains(&action) {
        flags.value("topic")
    } else {
        Some(flags.required("topic")?)
    };
    let assignment = flags.value("replica-assignment").map(Assignment::parse).transpose()?;
    let conflicts: &[&str] = match action {
        "create" => &["partitions", "replication-factor"],
        "alter" => &[],
        _ => &[action],
    };
    if let Some(option) = conflicts.iter().find(|option| assignment.is_some() && flags.has(option)) {
        return Err(
            format!("Option \"[replica-assignment]\" can't be used with option \"[{option}]\"").into()
        );
    }
    let cluster = connect(&flags).await?;
    if action == "create" {
        return create(&cluster, &flags, assignment).await;
    }
    let mut topics = topics_matching(&cluster, named).await?;
    topics.retain(|topic| !topic.internal || !flags.has("exclude-internal"));
    if let Some(name) = named.filter(|_| topics.is_empty() && action != "list" && !flags.has("if-exists")) {
        say!("Error while executing topic command : Topic '{name}' does not exist as expected");
        return Err(
            format!("java.lang.IllegalArgumentException: Topic '{name}' does not exist as expected").into()
        );
    }
    for topic in &topics {
        match action {
            "list" => say!("{}", topic.name),
            "describe" => describe(&cluster, topic, &flags).await?,
            "alter" if flags.has("config") => {
                return Err("use kafka-configs to change a topic's config".into());
            }
            "alter" => {
                let count =
                    flags.number("partitions")?.ok_or("Missing required argument \"[partitions]\"")?;
                let grown = match &assignment {
                    Some(assignment) => assignment.grow_topic(&cluster, topic, count).await,
                    None => cluster.grow_topic(&topic.name, count).await,
                };
                grown.inspect_err(print_error)?;
            }
            _ => {
                for (_, deleted) in cluster.delete_topics(std::slice::from_ref(&topic.name)).await? {
                    deleted.inspect_err(print_error)?;
                }
            }
        }
    }
    Ok(())
}

/// Prints the error to stdout, as Kafka's tool does in addition to stderr.
fn print_error(error: &Error) {
    let said = error.kafka().and_then(|kafka| kafka.message.clone());
    say!("Error while executing topic command : {}", said.unwrap_or_else(|| error.to_string()));
}

async fn create(cluster: &Cluster, flags: &Flags, assignment: Option<Assignment>) -> CliResult {
    let topic = NewTopic {
        name: flags.required("topic")?.to_owned(),
        partitions: flags.number("partitions")?,
        replicas: flags.number("replication-factor")?,
        config: flags.pairs("config")?,
    };
    let exists =
        |error: &Error| error.kafka().is_some_and(|kafka| kafka.is(ResponseError::TopicAlreadyExists));
    let outcomes = match assignment {
        Some(assignment) => vec![(topic.name.clone(), assignment.create_topic(cluster, &topic).await)],
        None => cluster.create_topics(&[topic], false).await?,
    };
    for (name, created) in outcomes {
        if !created.as_ref().is_err_and(|error| exists(error) && flags.has("if-not-exists")) {
            created.inspect_err(print_error)?;
            say!("Created topic {name}.");
        }
    }
    Ok(())
}

async fn describe(cluster: &Cluster, topic: &Topic, flags: &Flags) -> CliResult {
    let settings = cluster.settings(&[ConfigResource::Topic(topic.name.clone())], None).await?;
    let settings: Vec<_> = settings.into_values().flatten().collect();
    let least = settings.iter().find(|setting| setting.name == "min.insync.replicas");
    let least = least.and_then(|setting| setting.value.as_ref()?.parse().ok()).unwrap_or(1);
    let changed = settings.iter().filter(|setting| setting.source != Source::Default);
    let changed: Vec<_> = changed
        .map(|setting| format!("{}={}", setting.name, setting.value.as_deref().unwrap_or("null")))
        .collect();
    let filters: Vec<PartitionFilter> = PARTITION_FILTERS
        .into_iter()
        .filter(|(option, _)| flags.has(option))
        .map(|(_, is_in)| is_in)
        .collect();
    let (name, only_overrides) = (&topic.name, flags.has("topics-with-overrides"));
    if filters.is_empty() && !(only_overrides && changed.is_empty()) {
        say!(
            "Topic: {name}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
            topic.id.as_deref().unwrap_or_default(),
            topic.partitions.len(),
            topic.replication_factor(),
            changed.join(",")
        );
    }
    for partition in topic.partitions.iter().filter(|_| !only_overrides) {
        if filters.is_empty() || filters.iter().any(|is_in| is_in(partition, least)) {
            say!(
                "\tTopic: {name}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}",
                partition.partition,
                partition.leader.map_or("none".to_owned(), |leader| leader.to_string()),
                joined(&partition.replicas),
                joined(&partition.isr)
            );
        }
    }
    Ok(())
}
