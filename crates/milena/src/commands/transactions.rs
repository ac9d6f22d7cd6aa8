//! `milena transactions`

use jiff::Timestamp;
use milena_admin::{Cluster, Resource, Transaction, units::duration};

use crate::{
    CommandResult,
    args::{ConfirmArgs, Output},
    input::confirm,
    output::{Cell, Out, Style, Table},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Abort a hanging transaction that `milena health` reports
    Abort {
        /// Topic name
        #[arg(long)]
        topic: String,
        /// Partition number
        #[arg(long)]
        partition: i32,
        /// Offset of the transaction's first record
        #[arg(long, value_name = "OFFSET")]
        start_offset: i64,
    },
    /// Abort an abandoned transaction, and fence its producer
    Terminate {
        /// Transactional ID, as `milena transactions` lists it
        id: String,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}

pub(crate) async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> CommandResult {
    match args.action {
        None => list(cluster, out).await,
        Some(Action::Abort { topic, partition, start_offset }) => {
            cluster.abort_hanging_transaction(&topic, partition, start_offset).await?;
            Ok(out.message(&format!(
                "Aborted the transaction at offset {start_offset} of {topic}-{partition}."
            ))?)
        }
        Some(Action::Terminate { id, confirmation }) => {
            if !cluster.open_transactions().await?.iter().any(|it| it.transactional_id == id) {
                return Err(milena_admin::Error::Missing(Resource::Other(format!(
                    "open transaction with the ID {id}"
                )))
                .into());
            }
            confirm(confirmation.yes, &format!("Abort the transaction of {id}, and fence its producer?"))?;
            cluster.terminate_transaction(&id).await?;
            Ok(out.message(&format!("transaction/{id} terminated"))?)
        }
    }
}

async fn list(cluster: &Cluster, out: &mut Out) -> CommandResult {
    let open = cluster.open_transactions().await?;
    if open.is_empty() && matches!(out.format(), Output::Table | Output::Wide) {
        eprintln!("No transaction is open.");
        return Ok(());
    }
    let now = Timestamp::now().as_millisecond();
    let table = |open: &[Transaction], _| {
        let mut table = Table::new(&["TRANSACTIONAL ID", "STATE", ">OPEN FOR", ">TIMEOUT", "PARTITIONS"]);
        for transaction in open {
            let age = transaction.start.map(|start| now.saturating_sub(start).max(0));
            let late = age.is_some_and(|age| age > i64::from(transaction.timeout));
            let numbers = |(topic, numbers): (&String, &Vec<i32>)| format!("{topic}:{}", super::ids(numbers));
            table.row([
                transaction.transactional_id.as_str().into(),
                transaction.state.as_str().into(),
                Cell::styled(
                    age.map_or_else(|| "-".to_owned(), duration),
                    if late { Style::Bad } else { Style::Plain },
                ),
                duration(transaction.timeout.into()).into(),
                transaction.partitions.iter().map(numbers).collect::<Vec<_>>().join(" ").into(),
            ]);
        }
        table
    };
    Ok(out.show(&open, |transaction| transaction.transactional_id.clone(), table)?)
}
