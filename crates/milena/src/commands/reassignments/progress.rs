//! Estimates the progress of reassignments from the sizes of the replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use milena_admin::{Cluster, Error};
use serde::Serialize;
use tokio::time::sleep;

use super::plan::{Move, current_partitions};
use crate::{
    CommandError, CommandResult,
    commands::ids,
    output::{Cell, Out, Table, bytes, count, escape},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Number of polls for which the cluster may be unreachable, or its metadata may lag behind a reassignment.
const MAX_UNCERTAIN_POLLS: u32 = 30;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MoveProgress<'a> {
    #[serde(flatten)]
    change: &'a Move,
    copied_bytes: i64,
    total_bytes: i64,
}

/// Returns the running reassignments.
pub(crate) async fn in_progress(cluster: &Cluster) -> Result<Vec<Move>, Error> {
    let moves = cluster.reassignments().await?.into_iter().map(|one| {
        let without =
            |excluded: &[i32]| one.replicas.iter().copied().filter(|id| !excluded.contains(id)).collect();
        Move {
            from: without(&one.adding),
            to: without(&one.removing),
            topic: one.topic,
            partition: one.partition,
        }
    });
    Ok(moves.collect())
}

async fn measure<'a>(cluster: &Cluster, moves: &'a [Move]) -> Result<Vec<MoveProgress<'a>>, Error> {
    let dirs = cluster.log_dirs().await?;
    let replicas = dirs.iter().flat_map(|dir| {
        dir.replicas
            .iter()
            .filter(|replica| !replica.moving)
            .map(|replica| ((replica.topic.as_str(), replica.partition, dir.broker), replica.size))
    });
    let sizes: BTreeMap<_, _> = replicas.collect();
    let progress = |change: &'a Move| {
        let size = |broker: &i32| {
            sizes.get(&(change.topic.as_str(), change.partition, *broker)).copied().unwrap_or(0)
        };
        let full = change.from.iter().chain(&change.to).map(size).max().unwrap_or(0);
        let added = || change.to.iter().filter(|id| !change.from.contains(id));
        MoveProgress {
            change,
            copied_bytes: added().map(size).sum(),
            total_bytes: added().map(|_| full).sum(),
        }
    };
    Ok(moves.iter().map(progress).collect())
}

/// Prints the running reassignments.
pub(crate) async fn list(cluster: &Cluster, out: &mut Out) -> CommandResult {
    let moves = in_progress(cluster).await?;
    if moves.is_empty() && out.writes_tables() {
        eprintln!("No partition is being reassigned.");
        return Ok(());
    }
    let table = |rows: &[MoveProgress<'_>], _| {
        let mut table = Table::new(&["TOPIC", ">PARTITION", "FROM", "TO", ">COPIED", ">TOTAL", ">PROGRESS"]);
        for MoveProgress { change, copied_bytes, total_bytes } in rows {
            let percent = copied_bytes
                .saturating_mul(100)
                .checked_div(*total_bytes)
                .map(|percent| format!("{percent}%"));
            table.row([
                change.topic.as_str().into(),
                change.partition.into(),
                ids(&change.from).into(),
                ids(&change.to).into(),
                bytes(*copied_bytes).into(),
                bytes(*total_bytes).into(),
                Cell::maybe(percent),
            ]);
        }
        table
    };
    Ok(out.show(
        &measure(cluster, &moves).await?,
        |row| format!("{}-{}", row.change.topic, row.change.partition),
        table,
    )?)
}

/// Reports the progress on standard error until every partition has its target replicas.
pub(crate) async fn wait(cluster: &Cluster, moves: Vec<Move>, out: &mut Out) -> CommandResult {
    let (mut last_line, mut uncertain_polls) = (String::new(), 0);
    loop {
        match poll(cluster, &moves).await {
            Ok(None) => return Ok(out.message(&format!("{} reassigned", count(moves.len(), "partition")))?),
            Ok(Some(line)) => {
                if line != last_line {
                    eprintln!("{}", escape::line(&line));
                }
                (last_line, uncertain_polls) = (line, 0);
            }
            Err(error) if uncertain_polls == MAX_UNCERTAIN_POLLS => return Err(error),
            Err(_) => uncertain_polls += 1,
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns a line that describes the progress, or `None` if all moves are complete.
async fn poll(cluster: &Cluster, moves: &[Move]) -> Result<Option<String>, CommandError> {
    let key = |one: &Move| (one.topic.clone(), one.partition);
    let running: BTreeSet<_> = in_progress(cluster).await?.iter().map(key).collect();
    let ended = moves.iter().filter(|one| !running.contains(&key(one))).count();
    if ended < moves.len() {
        let progress = measure(cluster, moves).await?;
        let (copied, total) = progress
            .iter()
            .fold((0, 0), |(copied, total), one| (copied + one.copied_bytes, total + one.total_bytes));
        return Ok(Some(format!(
            "{ended} of {} done, {} of {} copied",
            count(moves.len(), "partition"),
            bytes(copied),
            bytes(total)
        )));
    }
    let current = current_partitions(cluster, moves.iter().map(|one| one.topic.as_str())).await?;
    match moves.iter().find(|one| {
        current
            .get(&key(one))
            .is_none_or(|partition| BTreeSet::from_iter(&partition.replicas) != BTreeSet::from_iter(&one.to))
    }) {
        Some(one) => Err(CommandError::new(format!(
            "the reassignment of {}-{} was canceled or replaced",
            one.topic, one.partition
        ))),
        None => Ok(None),
    }
}
