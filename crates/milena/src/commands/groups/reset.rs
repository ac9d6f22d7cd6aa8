//! `milena groups reset`

use milena_admin::{Change, Cluster, Destination, Place, Start, typed};

use crate::{
    Done, Stop,
    args::Leave,
    input::confirm,
    output::{Cell, Out, Style, Table, count},
};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Which group
    group: String,
    /// Where it is to go on: beginning, end, an offset or a time ('2 hours ago')
    #[arg(long, value_name = "PLACE", value_parser = destination, required_unless_present = "by")]
    to: Option<Destination>,
    /// So many records further; back where it is negative
    #[arg(long, value_name = "N", allow_negative_numbers = true, conflicts_with = "to")]
    by: Option<i64>,
    /// In which topics, or partitions of them; else in all of which it has committed offsets
    #[arg(long = "topic", value_name = "TOPIC[:N,N]", value_parser = part)]
    topics: Vec<Part>,
    /// Only in these partitions of one topic
    #[arg(short, long, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Make a share group, where there is no group of that name yet
    #[arg(long)]
    share: bool,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    leave: Leave,
}

/// A topic, and partitions of it, all if there are none.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Part {
    topic: String,
    partitions: Vec<i32>,
}

/// `orders`, or `orders:0,3` as in Kafka's own tool.
fn part(text: &str) -> Result<Part, String> {
    let (topic, numbers) =
        text.split_once(':').map_or((text, None), |(topic, numbers)| (topic, Some(numbers)));
    let numbers =
        numbers.into_iter().flat_map(|numbers| numbers.split(',')).map(|number| number.trim().parse());
    let partitions =
        numbers.collect::<Result<_, _>>().map_err(|_| "TOPIC or TOPIC:0,3 is expected".to_owned())?;
    Ok(Part { topic: topic.to_owned(), partitions })
}

impl Args {
    /// Leaves the partitions alone that nobody named.
    fn retain_named(&self, changes: &mut Vec<Change>) -> Done {
        let mut topics: Vec<&str> = changes.iter().map(|change| change.topic.as_str()).collect();
        topics.dedup();
        if !self.partition.is_empty() && topics.len() > 1 {
            let advice = format!(
                "--topic says of which, as in --topic {}:{}.",
                topics.first().unwrap_or(&"TOPIC"),
                self.partition.first().unwrap_or(&0)
            );
            return Err(Stop::advise("--partition is for one topic, and the group reads several", advice));
        }
        let of_topic = |part: &Part, topic: &str| part.topic == topic;
        let named = |topic: &str, partition: i32| {
            let mut parts = self.topics.iter().filter(|part| of_topic(part, topic)).peekable();
            let by_topic = parts.peek().is_none()
                || parts.any(|part| part.partitions.is_empty() || part.partitions.contains(&partition));
            by_topic && (self.partition.is_empty() || self.partition.contains(&partition))
        };
        let missing = |topic: &str, partition: &i32| {
            let there = changes.iter().any(|change| change.topic == topic && change.partition == *partition);
            (!there).then(|| {
                let error = format!("group {} has no offset in partition {partition} of topic {topic}", self.group);
                Stop::advise(error, "--to gives it one, where there is such a partition; `milena groups describe` lists them.")
            })
        };
        let wanted =
            self.topics.iter().flat_map(|part| part.partitions.iter().map(|it| (part.topic.as_str(), it)));
        let of_one =
            topics.first().into_iter().flat_map(|topic| self.partition.iter().map(|it| (*topic, it)));
        if let Some(stop) = wanted.chain(of_one).find_map(|(topic, partition)| missing(topic, partition)) {
            return Err(stop);
        }
        changes.retain(|change| named(&change.topic, change.partition));
        Ok(())
    }
}

fn destination(text: &str) -> Result<Destination, String> {
    Ok(match typed::place(text)? {
        Start::Earliest => Destination::Place(Place::Earliest),
        Start::Latest => Destination::Place(Place::Latest),
        Start::Time(time) => Destination::Place(Place::Time(time)),
        Start::Offset(offset) => Destination::Offset(offset),
        Start::Last(offsets) => return Err(format!("--by -{offsets} goes back so many records")),
    })
}

pub async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> Done {
    let Some(destination) = args.to.or(args.by.map(Destination::Shift)) else { return Ok(()) };
    let mut topics: Vec<&str> = args.topics.iter().map(|part| part.topic.as_str()).collect();
    topics.sort_unstable();
    topics.dedup();
    let mut changes = cluster.plan_reset(&args.group, &topics, destination).await?;
    if !changes.is_empty() {
        args.retain_named(&mut changes)?;
    }
    if changes.is_empty() {
        let (place, advice) = match (topics.is_empty(), args.by) {
            (true, _) => {
                ("", "`milena groups` lists the groups; --topic and --to give a new one its offsets.")
            }
            (false, Some(_)) => (" there", "--by counts from a committed offset; --to gives the group one."),
            (false, None) => {
                return Err(Stop::advise("all these partitions are offline", "`milena health` tells why."));
            }
        };
        return Err(Stop::advise(format!("group {} has committed no offsets{place}", args.group), advice));
    }
    out.show(
        &changes,
        |change| format!("{}-{}", change.topic, change.partition),
        |changes, _| table(changes),
    )?;
    out.flush()?;
    let moved = changes.iter().filter(|change| change.from != Some(change.to)).count();
    let names_partitions =
        !args.partition.is_empty() || args.topics.iter().any(|part| !part.partitions.is_empty());
    if args.by > Some(0) && moved > 1 && !names_partitions {
        eprintln!(
            "warning: this skips records in {moved} partitions; --topic TOPIC:N moves partition N alone"
        );
    }
    if args.dry_run || moved == 0 {
        let text = if args.dry_run { "\nNothing was changed." } else { "\nIt is there already." };
        return Ok(out.say(text)?);
    }
    let question = format!("Have group {} go on from there in {}?", args.group, count(moved, "partition"));
    confirm(args.leave.yes, &question)?;
    match args.share {
        true => cluster.reset_share_group(&args.group, &changes).await?,
        false => cluster.reset(&args.group, &changes).await?,
    }
    Ok(out.say(&format!("group/{} reset", args.group))?)
}

fn table(changes: &[Change]) -> Table {
    let mut table = Table::new(&["TOPIC", ">PARTITION", ">FROM", ">TO", ">BY"]);
    for change in changes {
        let by = match change.from.map(|from| change.to - from) {
            Some(by) if by < 0 => Cell::styled(by, Style::Warn),
            Some(by) => Cell::from(format!("+{by}")),
            None => Cell::maybe(None::<i64>),
        };
        table.row([
            change.topic.as_str().into(),
            change.partition.into(),
            Cell::maybe(change.from),
            change.to.into(),
            by,
        ]);
    }
    table
}
