//! `milena traffic`

mod costs;

use std::time::{Duration, Instant};

use milena_admin::{
    Cluster, TrafficBy, TrafficCounts, TrafficRow, ZoneBytes,
    costs::{CostReport, TopicCost},
    units,
};

use crate::{
    CommandError, CommandResult,
    input::glob::matches,
    output::{Cell, Out, Table, bytes},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  milena traffic                          totals since broker start, most cross-zone bytes first
  milena traffic --for 30s                measure the current traffic
  milena traffic --by application
  milena traffic --cost --for 5m          which topics would cost less with object storage
  milena traffic --topic 'orders*' -o wide";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group the rows by application or by topic
    #[arg(long, value_enum, value_name = "DIMENSION")]
    by: Option<By>,
    /// Show only this user or client id; * is a wildcard
    #[arg(long, value_name = "NAME")]
    application: Option<String>,
    /// Show only this topic; * is a wildcard
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Measure for this long, and show only that traffic
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_sample_duration)]
    time: Option<Duration>,
    /// Show only the replication traffic and monthly cost of each topic
    #[arg(long, conflicts_with_all = ["by", "application"])]
    cost: bool,
    #[command(flatten)]
    prices: costs::PriceArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum By {
    #[value(alias = "applications", alias = "app")]
    Application,
    #[value(alias = "topics")]
    Topic,
}

fn parse_sample_duration(text: &str) -> Result<Duration, &'static str> {
    let milliseconds = units::parse_duration(text).and_then(|time| u64::try_from(time).ok());
    milliseconds.map(Duration::from_millis).ok_or("expected a duration such as 30s or 10m")
}

pub(crate) async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> CommandResult {
    let mut counts = fetch_counts(cluster).await?;
    let (mut report, began) = (cluster.cost_report().await?, Instant::now());
    if let Some(time) = args.time {
        tokio::time::sleep(time).await;
        counts = fetch_counts(cluster).await?.since(&counts);
        let later = cluster.cost_report().await?;
        let elapsed_ms = i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX);
        report = later.zip(report).map(|(later, earlier)| later.since(&earlier, elapsed_ms));
    }
    if !args.cost {
        show_applications(&args, &counts, out)?;
    }
    match report {
        Some(report) => show_costs(&args, report, out),
        None if args.cost => {
            Err(CommandError::new("this cluster runs a version of Milena that has no cost estimates"))
        }
        None => Ok(()),
    }
}

fn show_costs(args: &Args, mut report: CostReport, out: &mut Out) -> CommandResult {
    report.prices = args.prices.or(report.prices);
    let mut rows = report.estimates();
    rows.retain(|row| args.topic.as_ref().is_none_or(|pattern| matches(pattern, &row.topic)));
    let is_replicated = |row: &TopicCost| row.replicated.total() > 0 || row.through_bucket > 0;
    let is_about_topics = args.application.is_none() && !matches!(args.by, Some(By::Application));
    if args.cost {
        out.show(&rows, |row| row.topic.clone(), |rows, _| costs::table(rows))?;
    } else if out.writes_tables() && is_about_topics && rows.iter().any(is_replicated) {
        out.message("")?;
        out.secondary_table(costs::table(&rows), usize::MAX)?;
    } else {
        return Ok(());
    }
    if out.writes_tables() { costs::explain(&rows, report.prices, out) } else { Ok(()) }
}

fn show_applications(args: &Args, counts: &TrafficCounts, out: &mut Out) -> CommandResult {
    let by = match args.by {
        None => TrafficBy::Both,
        Some(By::Application) => TrafficBy::Application,
        Some(By::Topic) => TrafficBy::Topic,
    };
    let fits = |pattern: &Option<String>, name: &Option<String>| {
        pattern.as_ref().zip(name.as_ref()).is_none_or(|(pattern, name)| matches(pattern, name))
    };
    let rows =
        counts.rows(by, |row| fits(&args.application, &row.application) && fits(&args.topic, &row.topic));
    if rows.is_empty() && out.writes_tables() {
        eprintln!("No matching traffic was recorded.");
        return Ok(());
    }
    out.show(&rows, |row| names(row).collect::<Vec<_>>().join(" "), |rows, wide| table(rows, by, wide))?;
    if out.writes_tables() {
        out.message(&summary(rows.iter().fold(ZoneBytes::default(), |sum, row| sum.plus(row.both_ways()))))?;
    }
    Ok(())
}

async fn fetch_counts(cluster: &Cluster) -> Result<TrafficCounts, CommandError> {
    let counts = cluster.traffic().await?;
    counts.ok_or_else(|| {
        CommandError::new(
            "this cluster does not report traffic by application: it runs Apache Kafka or an older version of Milena",
        )
    })
}

fn names(row: &TrafficRow) -> impl Iterator<Item = &str> {
    row.application.iter().chain(&row.topic).map(String::as_str)
}

fn table(rows: &[TrafficRow], by: TrafficBy, wide: bool) -> Table {
    let mut titles = match by {
        TrafficBy::Both => vec!["APPLICATION", "TOPIC"],
        TrafficBy::Application => vec!["APPLICATION"],
        TrafficBy::Topic => vec!["TOPIC"],
    };
    titles.extend([">IN", ">OUT", ">CROSS-ZONE"]);
    titles.extend([">CROSS-IN", ">CROSS-OUT", ">ZONE-UNKNOWN"].iter().filter(|_| wide));
    let mut table = Table::new(&titles);
    for row in rows {
        let both = row.both_ways();
        // If the zone is unknown for all of a row's traffic, show `-` instead of 0 in the CROSS-ZONE column,
        // because some of that traffic may have crossed zones.
        let across = (both.unknown < both.total()).then_some(both.across_zones);
        let usual = [Some(row.taken.total()), Some(row.given.total()), across];
        let more = [row.taken.across_zones, row.given.across_zones, both.unknown].map(Some);
        let figures = usual.into_iter().chain(more).map(|figure| Cell::maybe(figure.map(bytes)));
        table.row(names(row).map(Cell::from).chain(figures).take(titles.len()));
    }
    table
}

fn summary(all: ZoneBytes) -> String {
    let (total, across, unknown) = (bytes(all.total()), bytes(all.across_zones), bytes(all.unknown));
    match all.unknown {
        0 => format!("{across} of {total} crossed zones."),
        some if some == all.total() => format!("{total} in total. The zones of these clients are unknown."),
        _ => format!("{across} of {total} crossed zones; the zone is unknown for {unknown}."),
    }
}
