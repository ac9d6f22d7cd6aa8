//! `milena reassignments`

mod durability;
mod plan;
mod progress;

use std::path::PathBuf;

use clap::ArgGroup;
use milena_admin::{Assignment, Cluster};

use super::{ids, report_outcomes};
use crate::{
    CommandError, CommandResult,
    args::ConfirmArgs,
    input::{confirm, print_warnings},
    output::{Out, Table, count},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  milena reassignments start orders --brokers 3,4,5       spread a topic over these brokers
  milena reassignments start orders -p 0 --replicas 2,1   set the replicas of one partition
  milena reassignments start --file plan.json             use a plan of kafka-reassign-partitions.sh
  milena reassignments --watch
  milena reassignments cancel orders";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Report the progress until all reassignments have ended
    #[arg(short, long)]
    watch: bool,

    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Move replicas, and report the progress until they have moved
    Start(StartArgs),
    /// Cancel a topic's reassignments, which restores the previous replicas
    Cancel {
        /// Name of the topic
        topic: String,
    },
}

#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("target").required(true))]
struct StartArgs {
    /// Name of the topic
    #[arg(required_unless_present = "file")]
    topic: Option<String>,

    /// Only these partitions [default: all]
    #[arg(short, long, value_delimiter = ',', value_name = "NUMBERS")]
    partition: Vec<i32>,

    /// Spread the replicas over these brokers and their racks, keeping the replication factor
    #[arg(long, group = "target", value_delimiter = ',', value_name = "IDS")]
    brokers: Vec<i32>,

    /// The broker IDs, not the number, of each partition's replicas. The first is the preferred leader
    #[arg(long, group = "target", value_delimiter = ',', value_name = "IDS")]
    replicas: Vec<i32>,

    /// A plan in the JSON format of kafka-reassign-partitions.sh
    #[arg(short, long, group = "target", conflicts_with_all = ["topic", "partition"])]
    file: Option<PathBuf>,

    /// Only show the changes
    #[arg(long)]
    dry_run: bool,

    /// Return as soon as the reassignments have started
    #[arg(long)]
    no_wait: bool,

    #[command(flatten)]
    confirmation: ConfirmArgs,
}

pub(crate) async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> CommandResult {
    match args.action {
        None if args.watch => progress::wait(cluster, progress::in_progress(cluster).await?, out).await,
        None => progress::list(cluster, out).await,
        Some(Action::Start(args)) => start(args, cluster, out).await,
        Some(Action::Cancel { topic }) => {
            let running = cluster.reassignments().await?.into_iter().filter(|running| running.topic == topic);
            let cancellations: Vec<_> = running
                .map(|running| Assignment {
                    topic: running.topic,
                    partition: running.partition,
                    replicas: None,
                })
                .collect();
            if cancellations.is_empty() {
                return Err(CommandError::new(format!("no partition of topic {topic} is being reassigned")));
            }
            report_outcomes(out, cluster.reassign(&cancellations).await?, "reassignment", "canceled")
        }
    }
}

async fn start(args: StartArgs, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let moves = plan::plan(&args, cluster).await?;
    let table = |moves: &[plan::Move], _| {
        let mut table = Table::new(&["TOPIC", ">PARTITION", "FROM", "TO"]);
        for one in moves {
            table.row([
                one.topic.as_str().into(),
                one.partition.into(),
                ids(&one.from).into(),
                ids(&one.to).into(),
            ]);
        }
        table
    };
    if moves.is_empty() && out.writes_tables() {
        return Ok(out.message("The partitions already have these replicas.")?);
    }
    out.show(&moves, |one| format!("{}-{}", one.topic, one.partition), table)?;
    out.flush()?;
    let warnings = durability::warnings(&moves, !args.replicas.is_empty(), cluster).await?;
    print_warnings(&warnings);
    if args.dry_run || moves.is_empty() {
        return Ok(());
    }
    confirm(args.confirmation.yes, &format!("Reassign {}?", count(moves.len(), "partition")))?;
    let assignments: Vec<_> = moves
        .iter()
        .map(|one| Assignment {
            topic: one.topic.clone(),
            partition: one.partition,
            replicas: Some(one.to.clone()),
        })
        .collect();
    report_outcomes(out, cluster.reassign(&assignments).await?, "reassignment", "started")?;
    out.flush()?;
    if args.no_wait { Ok(()) } else { progress::wait(cluster, moves, out).await }
}
