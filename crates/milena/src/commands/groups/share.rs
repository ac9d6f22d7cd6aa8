//! The share group sections of `milena groups describe`: in-flight records and dead letters.

use milena_admin::{DeadLetters, GroupDetails};

use crate::{
    CommandResult,
    output::{Cell, Out, Style, Table, escape, template::time_and_zone},
};

/// Maximum number of rows of in-flight records. `-o wide` shows all.
const MAX_IN_FLIGHT_ROWS: usize = 20;

pub(crate) fn show(group: &GroupDetails, wide: bool, out: &mut Out) -> CommandResult {
    show_in_flight(group, wide, out)?;
    group.dead_letters.as_ref().map_or(Ok(()), |letters| show_dead_letters(letters, out))
}

/// Prints the in-flight records, highest delivery count first.
fn show_in_flight(group: &GroupDetails, wide: bool, out: &mut Out) -> CommandResult {
    let all = group.progress.iter().flat_map(|at| at.in_flight.iter().map(move |records| (at, records)));
    let mut rows: Vec<_> = all.filter(|(_, records)| wide || records.state != "acknowledged").collect();
    if rows.is_empty() {
        return Ok(());
    }
    rows.sort_by_key(|(_, records)| std::cmp::Reverse(records.deliveries));
    let mut table = Table::new(&["TOPIC", ">PARTITION", ">FIRST", ">LAST", "STATE", ">DELIVERIES", "CLIENT"]);
    for (at, records) in rows {
        let holder = group.members.iter().find(|member| Some(&member.id) == records.member.as_ref());
        table.row([
            at.topic.as_str().into(),
            at.partition.into(),
            records.first.into(),
            records.last.into(),
            records.state.as_str().into(),
            Cell::styled(records.deliveries, if records.deliveries > 1 { Style::Warn } else { Style::Plain }),
            Cell::maybe(holder.map(|member| &member.client).or(records.member.as_ref())),
        ]);
    }
    out.message("\nIn flight:")?;
    Ok(out.secondary_table(table, if wide { usize::MAX } else { MAX_IN_FLIGHT_ROWS })?)
}

fn show_dead_letters(letters: &DeadLetters, out: &mut Out) -> CommandResult {
    let head = format!("\nDead letters in topic {}", escape::line(&letters.topic));
    match &letters.problem {
        Some(problem) => {
            return Ok(out.message(&format!("{head} cannot be read: {}", escape::line(problem)))?);
        }
        None if letters.newest.is_empty() => {
            return Ok(
                out.message(&format!("{head}: none from this group among the topic's newest records"))?
            );
        }
        None => out.message(&format!("{head}, newest first:"))?,
    }
    let mut table = Table::new(&["TOPIC", ">PARTITION", ">OFFSET", ">DELIVERIES", "TIME", "REASON"]);
    for letter in &letters.newest {
        table.row([
            letter.topic.as_str().into(),
            letter.partition.into(),
            letter.offset.into(),
            Cell::maybe(letter.deliveries),
            time_and_zone(letter.time).into(),
            Cell::maybe(letter.reason.as_ref()),
        ]);
    }
    Ok(out.secondary_table(table, usize::MAX)?)
}
