//! `milena topics describe`

use std::collections::HashMap;

use milena_admin::{Cluster, ConfigResource, OffsetSpec, Offsets, Partition, Setting, Source, Topic};
use serde::Serialize;

use crate::{
    CommandResult,
    args::Output,
    commands::{configs::with_readable_unit, ids},
    output::{Cell, Out, Style, Table, bytes},
};

/// A topic with its offsets, sizes and config overrides.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DescribedTopic {
    name: String,
    id: Option<String>,
    internal: bool,
    partitions: Vec<DescribedPartition>,
    /// Configs that are set on the topic itself.
    settings: Vec<Setting>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DescribedPartition {
    #[serde(flatten)]
    partition: Partition,
    first_offset: Option<i64>,
    end_offset: Option<i64>,
    /// Size on the leader, in bytes.
    size: Option<i64>,
}

pub(crate) async fn run(names: &[String], cluster: &Cluster, out: &mut Out) -> CommandResult {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let topics = cluster.topics_named(&names).await?;
    let earliest = cluster.offsets(&topics, OffsetSpec::Earliest, false).await?;
    let latest = cluster.offsets(&topics, OffsetSpec::Latest, false).await?;
    let mut sizes = HashMap::new();
    for dir in cluster.log_dirs().await.unwrap_or_default() {
        for replica in dir.replicas.into_iter().filter(|replica| !replica.moving) {
            sizes.insert((dir.broker, replica.topic, replica.partition), replica.size);
        }
    }
    let resources: Vec<_> = topics.iter().map(|topic| ConfigResource::Topic(topic.name.clone())).collect();
    // A user who may not describe configs still sees the partitions.
    let mut settings = cluster.settings(&resources, None).await.unwrap_or_default();
    let describe = |topic: Topic| {
        let mut changed = settings.remove(&ConfigResource::Topic(topic.name.clone())).unwrap_or_default();
        changed.retain(|setting| setting.source == Source::Topic);
        let offset = |offsets: &Offsets, number: i32| offsets.get(&(topic.name.clone(), number)).copied();
        let partition = |partition: Partition| DescribedPartition {
            first_offset: offset(&earliest, partition.partition),
            end_offset: offset(&latest, partition.partition),
            size: partition
                .leader
                .and_then(|leader| sizes.get(&(leader, topic.name.clone(), partition.partition)).copied()),
            partition,
        };
        DescribedTopic {
            partitions: topic.partitions.into_iter().map(partition).collect(),
            name: topic.name.clone(),
            id: topic.id.clone(),
            internal: topic.internal,
            settings: changed,
        }
    };
    let described: Vec<DescribedTopic> = topics.into_iter().map(describe).collect();
    if !matches!(out.format(), Output::Table | Output::Wide) {
        return Ok(out.show(&described, |topic| topic.name.clone(), |_, _| Table::new(&[]))?);
    }
    for (index, topic) in described.iter().enumerate() {
        if index > 0 {
            out.message("")?;
        }
        show(topic, out)?;
    }
    Ok(())
}

fn show(topic: &DescribedTopic, out: &mut Out) -> CommandResult {
    out.message(&format!("Name:      {}", topic.name))?;
    if let Some(id) = &topic.id {
        out.message(&format!("Id:        {id}"))?;
    }
    let mut title = "Configs:";
    for setting in &topic.settings {
        let value = with_readable_unit(setting, setting.value.as_deref().unwrap_or("(secret)"));
        out.message(&format!("{title:<10} {}={value}", setting.name))?;
        title = "";
    }
    out.message("")?;
    let mut table = Table::new(&[">PARTITION", ">LEADER", "REPLICAS", "ISR", ">FIRST", ">END", ">SIZE"]);
    for described in &topic.partitions {
        let partition = &described.partition;
        let in_sync = match partition.is_under_replicated() {
            true => Cell::styled(ids(&partition.isr), Style::Warn),
            false => ids(&partition.isr).into(),
        };
        table.row([
            partition.partition.into(),
            partition.leader.map_or_else(|| Cell::styled("none", Style::Bad), Cell::from),
            ids(&partition.replicas).into(),
            in_sync,
            Cell::maybe(described.first_offset),
            Cell::maybe(described.end_offset),
            Cell::maybe(described.size.map(bytes)),
        ]);
    }
    Ok(out.table(&table)?)
}
