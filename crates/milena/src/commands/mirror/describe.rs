//! `milena mirror describe`

use std::time::Duration;

use milena_admin::{Cluster, Mirror};
use tokio::time::sleep;

use super::{NO_MIRRORS, find, seconds, table};
use crate::{
    CommandResult,
    args::Output,
    output::{Out, Table, count, escape, terminal_size},
};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// Number of terminal lines that `--watch` reserves for output other than the rows of the topic table.
const WATCH_HEAD_LINES: usize = 14;

pub(crate) async fn run(name: Option<&str>, watch: bool, cluster: &Cluster, out: &mut Out) -> CommandResult {
    loop {
        let mirrors = find(name, cluster).await?;
        if watch {
            out.clear_screen()?;
        }
        match out.format() {
            Output::Table | Output::Wide if mirrors.is_empty() => eprintln!("{NO_MIRRORS}"),
            Output::Table | Output::Wide => {
                for (index, mirror) in mirrors.iter().enumerate() {
                    if index > 0 {
                        out.message("")?;
                    }
                    show(mirror, watch, out)?;
                }
            }
            Output::Json if watch => out.json_line(&mirrors)?,
            _ => out.show(&mirrors, |mirror| mirror.name.clone(), table)?,
        }
        out.flush()?;
        if !watch {
            return Ok(());
        }
        sleep(WATCH_INTERVAL).await;
    }
}

fn show(mirror: &Mirror, watch: bool, out: &mut Out) -> CommandResult {
    let wanted = if mirror.wanted == mirror.serving {
        String::new()
    } else {
        format!(" (desired: {})", mirror.wanted)
    };
    let way_back =
        if mirror.keep_source_in_step { " (this source is kept in sync after cutover)" } else { "" };
    for (name, value) in [
        ("Name:", mirror.name.clone()),
        ("Source:", format!("{}{way_back}", mirror.source)),
        ("Serving:", format!("{}{wanted}", mirror.serving)),
        ("Phase:", mirror.phase.clone()),
        ("Lag:", count(mirror.records_behind, "record")),
        ("Behind:", seconds(mirror.seconds_behind)),
    ] {
        out.message(&format!("{name:<10}{}", escape::line(&value)))?;
    }
    // Print conditions as lines, because a table would truncate the message, which says what to do.
    out.message("Conditions:")?;
    for one in &mirror.conditions {
        let reason = if one.reason == one.kind { String::new() } else { format!(" ({})", one.reason) };
        out.message(&escape::line(&format!("  {}={}{reason}: {}", one.kind, one.status, one.message)))?;
    }
    if !mirror.topics.is_empty() {
        let mut topics = Table::new(&["TOPIC", ">LAG", ">BEHIND"]);
        for topic in &mirror.topics {
            topics.row([
                topic.name.as_str().into(),
                topic.records_behind.into(),
                seconds(topic.seconds_behind).into(),
            ]);
        }
        let rows = terminal_size()
            .filter(|_| watch && out.is_terminal())
            .map(|(_, rows)| rows.saturating_sub(WATCH_HEAD_LINES));
        out.message("")?;
        out.tables(&[topics], rows.unwrap_or(usize::MAX))?;
        if let Some(more) = topics_not_listed(mirror) {
            out.message(&format!("Not shown: {more}, with no more lag than those above."))?;
        }
    }
    show_missing(mirror, out)
}

/// Returns a text such as `12 more topics` if the status does not list every topic.
pub(crate) fn topics_not_listed(mirror: &Mirror) -> Option<String> {
    let more = usize::try_from(mirror.topic_count).ok()?.checked_sub(mirror.topics.len())?;
    (more > 0).then(|| count(more, "more topic"))
}

/// Prints the records that may be missing after a cutover with `--without-source`.
pub(crate) fn show_missing(mirror: &Mirror, out: &mut Out) -> CommandResult {
    if mirror.may_be_missing.is_empty() {
        return Ok(());
    }
    out.message("\nRecords that only the source may have:")?;
    for missing in &mirror.may_be_missing {
        let offsets = match missing.from_offsets.as_str() {
            "" => String::new(),
            offsets => format!("; first missing offset by partition: {offsets}"),
        };
        let since = missing.since.as_deref().unwrap_or("the mirror's last contact");
        let known = count(missing.records, "record");
        out.message(&escape::line(&format!(
            "  {}: {known}, plus any that the source accepted after {since}{offsets}",
            missing.topic
        )))?;
    }
    Ok(())
}
