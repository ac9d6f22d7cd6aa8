//! `milena transactions`

use jiff::Timestamp;
use milena_admin::{Cluster, Transaction, units::duration};

use crate::{
    CommandResult,
    args::Output,
    output::{Cell, Out, Style, Table},
};

pub async fn run(cluster: &Cluster, out: &mut Out) -> CommandResult {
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
