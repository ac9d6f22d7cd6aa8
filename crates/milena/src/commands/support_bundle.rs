//! `milena support-bundle`. It collects what it can, because it is most useful when parts of the cluster are down.

use std::{fs, path::PathBuf};

use jiff::Timestamp;
use milena_admin::{Cluster, ConfigResource};
use serde_json::json;
use tokio::net::TcpStream;

use crate::{
    CommandError, CommandResult,
    args::Connect,
    bundle::{Bundle, fetch_metrics},
    connect::{connect_with, read_properties},
    kubernetes,
    output::Out,
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The archive to create [default: milena-support-TIME.tar.gz]
    #[arg(short, long)]
    file: Option<PathBuf>,

    /// Number of recent lines to take from each pod's log
    #[arg(long, default_value_t = 10_000, value_name = "NUMBER")]
    log_lines: u32,

    /// Outside Kubernetes: a broker's HTTP address, from which to read metrics
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Vec<String>,

    /// Outside Kubernetes: a broker's log file to include
    #[arg(long, value_name = "FILE")]
    log: Vec<PathBuf>,
}

pub(crate) async fn run(args: Args, flags: &Connect, out: &mut Out) -> CommandResult {
    let properties = read_properties(flags)?;
    let now = Timestamp::now();
    let path =
        args.file.unwrap_or_else(|| now.strftime("milena-support-%Y%m%dT%H%M%SZ.tar.gz").to_string().into());
    let mut bundle =
        Bundle::create(&path).map_err(|error| CommandError::new(error).context(path.display()))?;
    let has_address = !flags.selects_kafka_cluster() && properties.get("bootstrap.servers").is_some();
    let cluster = connect_with(flags, properties).await;
    let is_local = cluster
        .as_ref()
        .is_ok_and(|cluster| cluster.config().bootstrap.iter().all(|broker| broker.host == "localhost"));
    if flags.selects_kafka_cluster() || !has_address && !is_local && kubernetes::is_configured() {
        kubernetes::support::collect(flags, args.log_lines, &mut bundle).await?;
    }
    for (index, address) in args.metrics.iter().enumerate() {
        let address = address.trim_start_matches("http://").split('/').next().unwrap_or_default();
        bundle
            .add(&format!("metrics/{index}.txt"), async {
                fetch_metrics(TcpStream::connect(address).await?).await
            })
            .await?;
    }
    for (index, file) in args.log.iter().enumerate() {
        bundle
            .add(&format!("logs/{index}.log"), async {
                fs::read(file).map_err(|error| CommandError::new(error).context(file.display()))
            })
            .await?;
    }
    match cluster {
        Ok(cluster) => collect_from_brokers(&cluster, &mut bundle).await?,
        Err(error) if bundle.is_empty() => return Err(error),
        Err(error) => bundle.report("kafka", error),
    }
    let version = json!({ "cli": env!("CARGO_PKG_VERSION"), "time": now.to_string() });
    bundle.add_json("version", async { Ok::<_, CommandError>(version) }).await?;
    bundle.finish()?;
    Ok(out.message(&format!("{} created; review it before you share it", path.display()))?)
}

async fn collect_from_brokers(cluster: &Cluster, bundle: &mut Bundle) -> CommandResult {
    bundle.add_json("kafka/cluster", cluster.overview()).await?;
    bundle
        .add_json("kafka/health", async { cluster.diagnose().await.map(|diagnosis| diagnosis.health) })
        .await?;
    bundle.add_json("kafka/topics", cluster.topics()).await?;
    // Only the list, because a group's details include the records that block it.
    bundle.add_json("kafka/groups", cluster.groups()).await?;
    bundle.add_json("kafka/log-dirs", cluster.log_dirs()).await?;
    bundle.add_json("kafka/reassignments", cluster.reassignments()).await?;
    bundle.add_json("kafka/mirrors", cluster.mirrors()).await?;
    let brokers: Vec<i32> =
        cluster.brokers().await.unwrap_or_default().iter().map(|broker| broker.id).collect();
    bundle
        .add_json("kafka/conditions", async {
            Ok::<_, CommandError>(cluster.broker_conditions(&brokers).await)
        })
        .await?;
    for id in brokers {
        let config = async {
            let settings =
                cluster.settings(&[ConfigResource::Broker(id)], None).await?.into_values().flatten();
            Ok::<serde_json::Value, CommandError>(
                settings.map(|setting| (setting.name, setting.value)).collect(),
            )
        };
        bundle.add_json(&format!("kafka/broker-{id}"), config).await?;
    }
    Ok(())
}
