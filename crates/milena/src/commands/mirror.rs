//! `milena mirror`

mod cut;
mod describe;
pub mod problems;

use milena_admin::{Cluster, Mirror, MirrorOrder, units::duration};

use crate::{
    Done, Stop,
    args::Leave,
    output::{Cell, Out, Style, Table, escape},
};

pub const EXAMPLES: &str = "\
Examples:
  milena mirror                          which mirrors there are, and how far behind
  milena mirror describe old-kafka -w    topic by topic, anew every two seconds
  milena mirror cut old-kafka            this cluster takes the records from now on
  milena mirror back old-kafka           the source does again; or a cut that waits is called off
  milena mirror cut --without-source     the source is lost: go on with the records that are here

It asks the Milena that has the KafkaMirror, not the source. The name may be left out where there is one mirror.";

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    /// Which mirror is listed [default: all]
    #[arg(value_name = "MIRROR")]
    name: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show how far behind each topic is, and what is not well
    #[command(visible_alias = "status")]
    Describe {
        /// Which mirror [default: all]
        #[arg(value_name = "MIRROR")]
        name: Option<String>,
        /// Show it anew every two seconds
        #[arg(short, long)]
        watch: bool,
    },
    /// Have this cluster take the records, and wait until it does
    #[command(alias = "cut")]
    Cutover {
        #[command(flatten)]
        order: cut::Args,
        /// For disasters: do not wait for the records that only the source has
        #[arg(long)]
        without_source: bool,
        #[command(flatten)]
        leave: Leave,
    },
    /// Have the source take the records again, and wait until it does
    #[command(alias = "back")]
    Failback(cut::Args),
}

pub async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> Done {
    match args.action {
        None => list(args.name.as_deref(), cluster, out).await,
        Some(Action::Describe { name, watch }) => describe::run(name.as_deref(), watch, cluster, out).await,
        Some(Action::Cutover { order, without_source, leave }) => {
            let kind = if without_source { MirrorOrder::CutWithoutSource } else { MirrorOrder::Cut };
            cut::run(&order, kind, leave.yes, cluster, out).await
        }
        Some(Action::Failback(order)) => cut::run(&order, MirrorOrder::Back, true, cluster, out).await,
    }
}

const NO_MIRRORS: &str = "There is no mirror: a KafkaMirror makes one, and `milena convert` prints that.";

/// The mirror of that name, or all.
async fn find(name: Option<&str>, cluster: &Cluster) -> Result<Vec<Mirror>, Stop> {
    let all = cluster.mirrors().await?;
    let Some(name) = name else { return Ok(all) };
    match all.iter().find(|mirror| mirror.name == name) {
        Some(mirror) => Ok(vec![mirror.clone()]),
        None if all.is_empty() => Err(Stop::advise(format!("there is no mirror {name}"), NO_MIRRORS)),
        None => Err(Stop::advise(
            format!("there is no mirror {name}"),
            format!("These are there: {}.", names(&all)),
        )),
    }
}

fn names(mirrors: &[Mirror]) -> String {
    mirrors.iter().map(|mirror| mirror.name.as_str()).collect::<Vec<_>>().join(", ")
}

async fn list(name: Option<&str>, cluster: &Cluster, out: &mut Out) -> Done {
    let mirrors = find(name, cluster).await?;
    if mirrors.is_empty() && out.writes_tables() {
        eprintln!("{NO_MIRRORS}");
        return Ok(());
    }
    out.show(&mirrors, |mirror| mirror.name.clone(), table)?;
    if !out.writes_tables() {
        return Ok(());
    }
    // The table has no room for warnings, and a Ready mirror can have one that blocks its cutover.
    for mirror in &mirrors {
        for warning in
            mirror.conditions.iter().filter(|one| !matches!(one.kind.as_str(), "Ready" | "CaughtUp"))
        {
            out.say(&format!("\n{}: {}: {}", mirror.name, warning.kind, warning.message))?;
        }
        if let Some(ready) = mirror.ready().filter(|_| mirror.wanted != mirror.serving) {
            out.say(&escape::line(&format!("mirror/{} is waiting: {}", mirror.name, ready.message)))?;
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
            Cell::styled(mirror.ready().map_or("Starting", |ready| ready.reason.as_str()), style),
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
