//! `milena log-dirs`

use std::collections::BTreeMap;

use milena_admin::{Cluster, LogDir};
use serde::Serialize;

use crate::{
    CommandResult,
    output::{Cell, Out, Style, Table, bytes},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show the size of each topic, largest first
    #[arg(long)]
    by_topic: bool,
}

/// The disk usage of a topic, summed over all brokers.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Topic {
    name: String,
    size: i64,
    replicas: usize,
}

pub(crate) async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let dirs = cluster.log_dirs().await?;
    if args.by_topic {
        return by_topic(&dirs, out);
    }
    // Soft-deleted topics also use disk space. Apache Kafka has none.
    let deleted = cluster.deleted_topics_by_broker().await.unwrap_or_default();
    // Brokers that are down also get a row.
    let (topics, brokers) = (cluster.topics().await?, cluster.brokers().await?);
    let away = cluster.down_brokers(&topics, &brokers).await;
    let table = |dirs: &[LogDir], _| {
        let mut table =
            Table::new(&[">BROKER", "DIRECTORY", "STATE", ">REPLICAS", ">USED", ">FREE", ">TOTAL"]);
        for dir in dirs {
            let state = match &dir.error {
                None => Cell::styled("ok", Style::Good),
                Some(error) => Cell::styled(error, Style::Bad),
            };
            table.row([
                dir.broker.into(),
                dir.path.as_str().into(),
                state,
                dir.replicas.len().into(),
                bytes(dir.used()).into(),
                Cell::maybe(dir.free.map(bytes)),
                Cell::maybe(dir.total.map(bytes)),
            ]);
        }
        for (broker, topics) in &deleted {
            let used: i64 = topics.iter().map(|topic| topic.bytes).sum();
            if used > 0 {
                let none = || Cell::maybe(None::<String>);
                let state = Cell::styled("restorable", Style::Warn);
                table.row([
                    (*broker).into(),
                    "deleted topics".into(),
                    state,
                    none(),
                    bytes(used).into(),
                    none(),
                    none(),
                ]);
            }
        }
        let silent =
            brokers.iter().map(|broker| broker.id).filter(|id| dirs.iter().all(|dir| dir.broker != *id));
        for broker in silent.chain(away.iter().copied()) {
            let unknown = || Cell::maybe(None::<i32>);
            let away = Cell::styled("down", Style::Bad);
            table.row([broker.into(), unknown(), away, unknown(), unknown(), unknown(), unknown()]);
        }
        table
    };
    Ok(out.show(&dirs, |dir| format!("{}:{}", dir.broker, dir.path), table)?)
}

fn by_topic(dirs: &[LogDir], out: &mut Out) -> CommandResult {
    let mut sizes: BTreeMap<&str, (i64, usize)> = BTreeMap::new();
    for replica in dirs.iter().flat_map(|dir| &dir.replicas) {
        let (size, replicas) = sizes.entry(&replica.topic).or_default();
        *size += replica.size;
        *replicas += 1;
    }
    let topic =
        |(name, (size, replicas)): (&str, (i64, usize))| Topic { name: name.to_owned(), size, replicas };
    let mut topics: Vec<Topic> = sizes.into_iter().map(topic).collect();
    topics.sort_by_key(|topic| -topic.size);
    let table = |topics: &[Topic], _| {
        let mut table = Table::new(&["TOPIC", ">DISK USAGE", ">REPLICAS"]);
        for topic in topics {
            table.row([topic.name.as_str().into(), bytes(topic.size).into(), topic.replicas.into()]);
        }
        table
    };
    Ok(out.show(&topics, |topic| topic.name.clone(), table)?)
}
