//! `milena topics delete-records`

use clap::ArgGroup;
use milena_admin::{Cluster, DeleteBefore, PartitionDeletion, RecordDeletion, user_input};
use serde::Serialize;

use crate::{
    CommandError, CommandResult,
    args::ConfirmArgs,
    input::{confirm, print_warnings},
    output::{Out, Table, count, escape, template::time_and_zone},
};

#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("position").required(true))]
pub(crate) struct Args {
    /// Topic whose records to delete
    topic: String,
    /// Delete the records before this offset. The record at the offset stays
    #[arg(long, group = "position", alias = "offset", value_name = "OFFSET", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Delete the records before this time ('7 days ago'), up to each partition's first newer record
    #[arg(long, group = "position", value_name = "TIME", value_parser = user_input::time)]
    before_time: Option<i64>,
    /// Delete all existing records
    #[arg(long, group = "position")]
    all: bool,
    /// Only these partitions [default: all]
    #[arg(short, long, alias = "partitions", value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Show the number of records without deleting them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: ConfirmArgs,
}

#[derive(Serialize)]
struct DeletionRow<'a> {
    topic: &'a str,
    #[serde(flatten)]
    offsets: PartitionDeletion,
    records: i64,
}

pub(crate) async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let before = args.before_offset.map(DeleteBefore::Offset).or(args.before_time.map(DeleteBefore::Time));
    let Some(before) = before.or(args.all.then_some(DeleteBefore::End)) else { return Ok(()) };
    let plan = cluster.plan_record_deletion(&args.topic, &args.partition, before).await?;
    let row =
        |it: &PartitionDeletion| DeletionRow { topic: &plan.topic, offsets: *it, records: it.records() };
    let rows: Vec<DeletionRow<'_>> = plan.partitions.iter().map(row).collect();
    // A closed pipe is a failure here, because exit code 0 would mean that the records were deleted.
    out.show(&rows, |row| format!("{}-{}", row.topic, row.offsets.partition), |rows, _| table(rows))
        .and_then(|()| out.flush())
        .map_err(|error| CommandError::new(error).context("nothing was deleted"))?;
    print_warnings(&plan.warnings);
    let time = args.before_time.map(|time| format!(" from before {}", time_and_zone(Some(time))));
    let amount = format!("{} of topic {}{}", records(plan.records()), plan.topic, time.unwrap_or_default());
    if args.dry_run {
        return Ok(out.message(&format!("\nThis would delete {amount}. Nothing was changed."))?);
    }
    confirm(args.confirmation.yes, &format!("Permanently delete {amount}?"))?;
    apply(&plan, cluster, out).await
}

async fn apply(plan: &RecordDeletion, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let outcomes = cluster.delete_records(plan).await?;
    let total = outcomes.len();
    let (failed, errors): (Vec<i32>, Vec<_>) =
        outcomes.into_iter().filter_map(|(partition, outcome)| Some((partition, outcome.err()?))).unzip();
    let done = plan.partitions.iter().filter(|it| !failed.contains(&it.partition));
    let deleted = records(done.map(PartitionDeletion::records).fold(0, i64::saturating_add));
    let Some((last, others)) = errors.split_last() else {
        out.message(&format!("topic/{}: {deleted} deleted", plan.topic))?;
        // Without this, a user with a full disk would go on deleting.
        if plan.records() > 0 {
            out.message("Brokers free the disk space of closed segments without remaining records, by default within 6 minutes.\n\
                 Each partition's active segment keeps its space (up to segment.bytes) until it rolls or expires.")?;
        }
        return Ok(());
    };
    if failed.len() < total {
        let ids = crate::commands::ids(&failed);
        eprintln!(
            "Deleted {deleted} in {} of {total} partitions. These failed: {ids}.",
            total - failed.len()
        );
    }
    others.iter().for_each(|error| eprintln!("error: {}", escape::line(&error.to_string())));
    Err(last.clone().into())
}

fn records(number: i64) -> String {
    count(usize::try_from(number).unwrap_or(usize::MAX), "record")
}

fn table(rows: &[DeletionRow<'_>]) -> Table {
    let mut table = Table::new(&[">PARTITION", ">START", ">NEW START", ">TO DELETE", ">TO KEEP"]);
    for DeletionRow { offsets, records, .. } in rows {
        let new_start = offsets.before.max(offsets.start);
        let kept = offsets.end.saturating_sub(new_start);
        table.row([
            offsets.partition.into(),
            offsets.start.into(),
            new_start.into(),
            (*records).into(),
            kept.into(),
        ]);
    }
    table
}
