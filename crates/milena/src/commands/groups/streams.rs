//! The Streams group sections of `milena groups describe`: tasks and missing topics.

use milena_admin::StreamsDetails;

use crate::{
    CommandResult,
    output::{Cell, Out, Table, escape},
};

pub(crate) fn show(streams: &StreamsDetails, out: &mut Out) -> CommandResult {
    if !streams.missing_topics.is_empty() {
        let names = streams.missing_topics.join(", ");
        out.message(&format!("\nNo task is assigned until these topics exist: {}", escape::line(&names)))?;
    }
    if streams.tasks.is_empty() {
        return Ok(());
    }
    let list = |names: &[String]| Cell::maybe((!names.is_empty()).then(|| names.join(",")));
    let mut table = Table::new(&["TASK", "TOPICS", "ACTIVE", "STANDBY", "WARM-UP"]);
    for task in &streams.tasks {
        let active = Cell::maybe(task.active.as_ref());
        table.row([
            task.id.as_str().into(),
            list(&task.topics),
            active,
            list(&task.standby),
            list(&task.warmup),
        ]);
    }
    out.message("\nTasks:")?;
    Ok(out.secondary_table(table, usize::MAX)?)
}
