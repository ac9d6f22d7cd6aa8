//! `milena topics verify`, `milena topics skip-damaged` and `milena topics skip-bucket`

use std::{
    collections::BTreeSet,
    io::{IsTerminal as _, stderr},
    time::Duration,
};

use milena_admin::{Cluster, DamagedRange, ReplicaIntegrity, Resource};
use tokio::time::sleep;

use crate::{
    CommandError, CommandResult,
    args::ConfirmArgs,
    input::confirm,
    output::{Cell, Out, Progress, Style, Table, bytes, escape},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of polls for which `verify` waits for a blocked repair. Its source may be busy with its own repair.
const MAX_BLOCKED_POLLS: usize = 20;
/// Maximum number of comparisons. Each can repair one segment per replica.
const MAX_COMPARISONS: usize = 10;
/// Number of polls for which `skip-damaged` waits.
const MAX_SKIP_POLLS: usize = 600;

/// Parses `FIRST-LAST`.
pub(crate) fn offset_range(text: &str) -> Result<(i64, i64), String> {
    let range =
        text.split_once('-').and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
    range.ok_or_else(|| "expected FIRST-LAST, such as 1200-1219".to_owned())
}

/// Verifies and compares all replicas of a topic, and waits for their repairs. Fails if one stays damaged,
/// different or unverified.
pub(crate) async fn verify(topic: &str, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let partitions = cluster.topic(topic).await?.partitions;
    let all = || partitions.iter().flat_map(|partition| partition.replicas.iter().copied());
    let (mut brokers, mut before) = (Vec::new(), Vec::new());
    for broker in all().collect::<BTreeSet<i32>>() {
        match cluster.integrity(broker, topic).await {
            Ok(replicas) => {
                cluster.start_verification(broker, topic).await?;
                before.extend(replicas);
                brokers.push(broker);
            }
            Err(error) if error.kafka().is_some_and(|error| !error.is_retriable()) => {
                return Err(error.into());
            }
            Err(error) => {
                eprintln!("warning: skipping broker {broker}: {}", escape::line(&error.to_string()))
            }
        }
    }
    let mut replicas = wait_for_verification(topic, &brokers, cluster, true).await?;
    if replicas.len() > partitions.len() && replicas.iter().all(|replica| replica.damage.is_empty()) {
        replicas = compare(topic, &brokers, cluster, replicas).await?;
    } else {
        replicas.iter_mut().for_each(|replica| replica.differences.clear());
    }
    let key = |replica: &ReplicaIntegrity| (replica.partition, replica.broker);
    replicas.sort_by_key(key);
    for old in before.iter().filter(|old| old.repairs > 0) {
        if let Some(new) = replicas.iter_mut().find(|new| key(new) == key(old)) {
            new.repairs = new.repairs.saturating_sub(old.repairs);
        }
    }
    out.show(&replicas, |replica| format!("{topic}-{}", replica.partition), |replicas, _| table(replicas))?;
    out.flush()?;
    let mut damage: BTreeSet<_> =
        replicas.iter().flat_map(|replica| &replica.damage).map(|range| &range.message).collect();
    damage.extend(replicas.iter().flat_map(|replica| &replica.differences));
    damage.iter().for_each(|message| eprintln!("{}", escape::line(message)));
    match all().count() {
        total if replicas.len() < total => {
            Err(CommandError::new(format!("only {} of {total} replicas were verified", replicas.len())))
        }
        _ if damage.is_empty() => Ok(()),
        _ => Err(CommandError::CheckFailed),
    }
}

/// Compares the replicas, and repeats that as long as it leads to repairs.
async fn compare(
    topic: &str,
    brokers: &[i32],
    cluster: &Cluster,
    mut replicas: Vec<ReplicaIntegrity>,
) -> Result<Vec<ReplicaIntegrity>, CommandError> {
    let repairs = |replicas: &[ReplicaIntegrity]| replicas.iter().map(|replica| replica.repairs).sum::<u64>();
    for _ in 0..MAX_COMPARISONS {
        eprintln!("comparing the replicas");
        for &broker in brokers {
            if !cluster.start_comparison(broker, topic).await? {
                eprintln!("warning: broker {broker} must be upgraded before it can compare replicas");
            }
        }
        let before = repairs(&replicas);
        replicas = wait_for_verification(topic, brokers, cluster, false).await?;
        if repairs(&replicas) == before {
            break;
        }
    }
    Ok(replicas)
}

async fn poll(
    topic: &str,
    brokers: &[i32],
    cluster: &Cluster,
) -> Result<Vec<ReplicaIntegrity>, CommandError> {
    let mut replicas = Vec::new();
    for broker in brokers {
        replicas.extend(cluster.integrity(*broker, topic).await?);
    }
    Ok(replicas)
}

async fn wait_for_verification(
    topic: &str,
    brokers: &[i32],
    cluster: &Cluster,
    shows_progress: bool,
) -> Result<Vec<ReplicaIntegrity>, CommandError> {
    let mut blocked_polls = 0;
    let (mut progress, mut printed) = (Progress::new(shows_progress), None);
    loop {
        let replicas = poll(topic, brokers, cluster).await?;
        let total: u64 = replicas.iter().map(|replica| replica.bytes).sum();
        let done = total.saturating_sub(replicas.iter().map(|replica| replica.pending_bytes).sum());
        let percent = done.saturating_mul(100).checked_div(total).unwrap_or(100);
        let line = || format!("{} of {} verified ({percent}%)", size(done), size(total));
        progress.update(line);
        if shows_progress && !stderr().is_terminal() && printed.replace(percent / 10) != Some(percent / 10) {
            eprintln!("{}", line());
        }
        let has = |reason: &str| {
            replicas.iter().flat_map(|replica| &replica.damage).any(|range| range.reason == reason)
        };
        let is_busy = has(DamagedRange::REPAIRING)
            || replicas.iter().any(|replica| replica.pending_segments > 0 || replica.comparing);
        blocked_polls = if is_busy { 0 } else { blocked_polls + 1 };
        if !is_busy && (!has(DamagedRange::BLOCKED) || blocked_polls > MAX_BLOCKED_POLLS) {
            return Ok(replicas);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn size(count: u64) -> String {
    bytes(i64::try_from(count).unwrap_or(i64::MAX))
}

fn table(replicas: &[ReplicaIntegrity]) -> Table {
    let mut table = Table::new(&[">PARTITION", ">BROKER", ">SIZE", "STATE"]);
    for replica in replicas {
        let ranges: Vec<_> =
            replica.damage.iter().map(|range| format!("{}-{}", range.first, range.last)).collect();
        let state = match replica.repairs {
            _ if !ranges.is_empty() => Cell::styled(format!("damaged at {}", ranges.join(", ")), Style::Bad),
            _ if !replica.differences.is_empty() => Cell::styled("differs", Style::Bad),
            0 => Cell::styled("ok", Style::Good),
            _ => Cell::styled("repaired", Style::Warn),
        };
        table.row([replica.partition.into(), replica.broker.into(), size(replica.bytes).into(), state]);
    }
    table
}

/// Gives up a range of records that has no good copy, and waits until all replicas have skipped it.
pub(crate) async fn skip(
    topic: &str,
    partition: i32,
    (first, last): (i64, i64),
    confirmation: ConfirmArgs,
    cluster: &Cluster,
    out: &mut Out,
) -> CommandResult {
    let subject = format!("offsets {first}-{last} of {topic}-{partition}");
    let found = cluster.topic(topic).await?.partitions.into_iter().find(|it| it.partition == partition);
    let brokers = found
        .ok_or_else(|| {
            milena_admin::Error::Missing(Resource::Other(format!("partition {topic}-{partition}")))
        })?
        .replicas;
    let range_of = |replica: &ReplicaIntegrity| {
        replica
            .damage
            .iter()
            .find(|range| (replica.partition, range.first, range.last) == (partition, first, last))
            .cloned()
    };
    let replicas = poll(topic, &brokers, cluster).await?;
    let mut damaged = replicas.iter().filter_map(|replica| Some((replica, range_of(replica)?)));
    let Some((replica, range)) =
        damaged.find(|(_, range)| range.skippable || range.reason == DamagedRange::NO_GOOD_COPY)
    else {
        return Err(CommandError::new_with_advice(
            format!("{subject} are not reported as having no good copy"),
            "Run `milena health` to see the exact offsets.",
        ));
    };
    let (question, outcome) = match range.reason == DamagedRange::NO_GOOD_COPY {
        true => (format!("Permanently give up the records at {subject}?"), "skipped"),
        false => (format!("Replace {subject}, although deleted or aborted records may return?"), "replaced"),
    };
    confirm(confirmation.yes, &question)?;
    cluster.skip_damaged(topic, replica, &range).await?;
    for _ in 0..MAX_SKIP_POLLS {
        sleep(POLL_INTERVAL).await;
        if poll(topic, &brokers, cluster).await?.iter().all(|replica| range_of(replica).is_none()) {
            return Ok(out.message(&format!("{subject} {outcome}"))?);
        }
    }
    Err(CommandError::new_with_advice(
        format!("{subject} are not {outcome} yet"),
        "Run `milena health` to see the cause.",
    ))
}

/// Makes the leaders that are waiting for the bucket continue with their own logs. `None` selects all topics.
pub(crate) async fn skip_bucket(
    names: Option<&[String]>,
    only: Option<i32>,
    confirmation: ConfirmArgs,
    cluster: &Cluster,
    out: &mut Out,
) -> CommandResult {
    let mut topics = if names.is_none() { cluster.topics().await? } else { Vec::new() };
    for name in names.unwrap_or_default() {
        topics.push(cluster.topic(name).await?);
    }
    let subject = names.map_or_else(|| "any topic".to_owned(), |names| names.join(", "));
    let subject = only.map(|index| format!("partition {index} of {subject}")).unwrap_or(subject);
    let question = format!(
        "Give up the bucket's records beyond the log of each waiting leader of {subject}? If a log is empty, that \
         is ALL of the partition's records."
    );
    confirm(confirmation.yes, &question)?;
    let mut was_waiting = false;
    for topic in &topics {
        for it in topic.partitions.iter().filter(|it| only.is_none_or(|index| index == it.partition)) {
            if let Some(leader) = it.leader
                && cluster.skip_bucket(leader, &topic.name, it.partition).await?
            {
                out.message(&format!("{}-{} continues without the bucket", topic.name, it.partition))?;
                was_waiting = true;
            }
        }
    }
    if was_waiting {
        return Ok(());
    }
    Err(CommandError::new_with_advice(
        format!("no leader of {subject} is waiting for the bucket"),
        "Run `milena health` to see the state of its partitions.",
    ))
}
