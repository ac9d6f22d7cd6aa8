//! `milena mirror`

mod describe;
pub(crate) mod problems;
mod switch;

use milena_admin::{Cluster, Mirror, MirrorSwitch, units::duration};
use milena_reasons::Reason;
use milena_reasons::condition_type::{CAUGHT_UP, READY};

use crate::{
    CommandError, CommandResult,
    args::ConfirmArgs,
    output::{Cell, Out, Style, Table, escape},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  milena mirror                             list mirrors and their lag
  milena mirror describe old-kafka -w       show the lag per topic every 2 seconds
  milena mirror cutover old-kafka           make this cluster the one that accepts writes
  milena mirror failback old-kafka          return to the source, or cancel a pending cutover
  milena mirror cutover --without-source    the source is lost: continue with the records here

Connect to the Milena cluster that has the KafkaMirror, not to the source. If there is only one
mirror, you can omit its name.";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    /// Mirror to list [default: all]
    #[arg(value_name = "MIRROR")]
    name: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show a mirror's conditions and the lag of each topic
    #[command(visible_alias = "status")]
    Describe {
        /// Mirror to describe [default: all]
        #[arg(value_name = "MIRROR")]
        name: Option<String>,
        /// Refresh every 2 seconds
        #[arg(short, long)]
        watch: bool,
    },
    /// Switch writes from the source to this cluster, and wait for completion
    Cutover {
        #[command(flatten)]
        order: switch::Args,
        /// For disaster recovery: do not wait for records that only the source has
        #[arg(long)]
        without_source: bool,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
    /// Switch writes back to the source, and wait for completion
    Failback(switch::Args),
}

pub(crate) async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> CommandResult {
    match args.action {
        None => list(args.name.as_deref(), cluster, out).await,
        Some(Action::Describe { name, watch }) => describe::run(name.as_deref(), watch, cluster, out).await,
        Some(Action::Cutover { order, without_source, confirmation }) => {
            let kind = if without_source { MirrorSwitch::CutWithoutSource } else { MirrorSwitch::Cut };
            switch::run(&order, kind, confirmation.yes, cluster, out).await
        }
        Some(Action::Failback(order)) => switch::run(&order, MirrorSwitch::Back, true, cluster, out).await,
    }
}

const NO_MIRRORS: &str = "There is no mirror. Create a KafkaMirror; `milena convert` can generate one.";

/// Returns the mirror with this name, or all mirrors if `name` is `None`.
async fn find(name: Option<&str>, cluster: &Cluster) -> Result<Vec<Mirror>, CommandError> {
    let all = cluster.mirrors().await?;
    let Some(name) = name else { return Ok(all) };
    match all.iter().find(|mirror| mirror.name == name) {
        Some(mirror) => Ok(vec![mirror.clone()]),
        None if all.is_empty() => {
            Err(CommandError::new_with_advice(format!("there is no mirror {name}"), NO_MIRRORS))
        }
        None => Err(CommandError::new_with_advice(
            format!("there is no mirror {name}"),
            format!("Available mirrors: {}.", names(&all)),
        )),
    }
}

fn names(mirrors: &[Mirror]) -> String {
    mirrors.iter().map(|mirror| mirror.name.as_str()).collect::<Vec<_>>().join(", ")
}

async fn list(name: Option<&str>, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let mirrors = find(name, cluster).await?;
    if mirrors.is_empty() && out.writes_tables() {
        eprintln!("{NO_MIRRORS}");
        return Ok(());
    }
    out.show(&mirrors, |mirror| mirror.name.clone(), table)?;
    if !out.writes_tables() {
        return Ok(());
    }
    // Print each mirror's warning conditions below the table, because the messages are too long for a column.
    // Do this for Ready mirrors too, because a warning can block their cutover.
    for mirror in &mirrors {
        for warning in mirror.conditions.iter().filter(|one| !matches!(one.kind.as_str(), READY | CAUGHT_UP))
        {
            out.message(&format!("\n{}: {}: {}", mirror.name, warning.kind, warning.message))?;
        }
        if let Some(ready) = mirror.ready().filter(|_| mirror.wanted != mirror.serving) {
            out.message(&escape::line(&format!("mirror/{} is waiting: {}", mirror.name, ready.message)))?;
        }
    }
    Ok(())
}

fn table(mirrors: &[Mirror], wide: bool) -> Table {
    let mut titles = vec!["NAME", "SERVING", "STATE", ">TOPICS", ">LAG", ">BEHIND", "SOURCE"];
    titles.extend(["DESIRED", "PHASE", "MESSAGE"].iter().filter(|_| wide));
    let mut table = Table::new(&titles);
    for mirror in mirrors {
        let style = if mirror.is_ready() { Style::Good } else { Style::Warn };
        let cells = [
            mirror.name.as_str().into(),
            mirror.serving.as_str().into(),
            Cell::styled(
                mirror.ready().map_or(Reason::Starting.as_str(), |ready| ready.reason.as_str()),
                style,
            ),
            mirror.topic_count.into(),
            mirror.records_behind.into(),
            seconds(mirror.seconds_behind).into(),
            mirror.source.as_str().into(),
            mirror.wanted.as_str().into(),
            mirror.phase.as_str().into(),
            Cell::maybe(mirror.ready().map(|ready| &ready.message)),
        ];
        table.row(cells.into_iter().take(titles.len()));
    }
    table
}

fn seconds(seconds: i64) -> String {
    if seconds == 0 { "0s".to_owned() } else { duration(seconds.saturating_mul(1000)) }
}
