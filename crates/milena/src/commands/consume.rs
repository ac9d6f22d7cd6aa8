//! `milena consume`

mod source;

use std::io::{self, IsTerminal as _, Write as _};

use milena_admin::{
    Cluster, Query, Record, Start,
    schemas::{DecodedRecord, Decoder, Part},
    typed,
};
use regex_lite::Regex;
use serde::Serialize;

use crate::{
    Done, Stop,
    args::Output,
    input::{
        filter::{Filter, HeaderFilter, header, pattern},
        glob,
    },
    output::{
        Out, Progress, Style, count, escape,
        template::{self, Template, time_and_zone},
    },
};
use source::RecordSource;

pub const EXAMPLES: &str = "\
Examples:
  milena consume orders                              all that is there
  milena consume orders --tail 10 -f                 the newest ten, and what comes
  milena consume orders --from '10 minutes ago' --to '5 minutes ago'
  milena consume orders --from 4200 -p 3 --limit 1   the record at an offset
  milena consume orders --value 'error|failed' --header source=web
  milena consume 'orders-*' returns --limit 10        the first ten records of several topics
  milena consume orders -o json > orders.json        one JSON a line, as `milena produce --json` takes it
  milena consume orders --template '{time} {key}: {value.customer.name}\\n'

A template has {topic}, {partition}, {offset}, {timestamp}, {time}, {zone}, {key}, {value}, {headers}
and {header.NAME}; {value.PATH} and {key.PATH} are fields of JSON. Filters are regular expressions.

Keys and values that name a schema (Avro, JSON Schema, Protobuf) are shown, filtered and taken apart as JSON.
The schemas are those of the cluster's registry, or of the one in -X schema.registry.url=http://HOST:8081.";

/// So many reasons are told for which records are not decoded.
const MAX_DECODING_WARNINGS: usize = 5;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Which topics; * stands for anything
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Where to begin: beginning, end, an offset or a time ('10 minutes ago'); -N is N before the end of each partition
    #[arg(long, visible_alias = "since", value_name = "PLACE", value_parser = typed::place, allow_hyphen_values = true, conflicts_with = "tail")]
    from: Option<Start>,
    /// What happens without --from, in the words of kafka-console-consumer.sh
    #[arg(long, hide = true, conflicts_with_all = ["from", "tail"])]
    from_beginning: bool,
    /// Only records from before that time
    #[arg(long, visible_alias = "until", value_name = "TIME", value_parser = typed::time, conflicts_with_all = ["follow", "tail"])]
    to: Option<i64>,
    /// The newest N records, of which filters may leave out some
    #[arg(long, value_name = "N")]
    tail: Option<usize>,
    /// Go on at the end, and show records as they come
    #[arg(short, long)]
    follow: bool,
    /// End after so many records: the oldest from there on, whatever their partitions are
    #[arg(short, long, alias = "max-messages", value_name = "N")]
    limit: Option<usize>,
    /// Only these partitions
    #[arg(short, long, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Only records whose key contains this
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    key: Option<Regex>,
    /// Only records whose value contains this
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    value: Option<Regex>,
    /// Only records with this header
    #[arg(long, value_name = "NAME[=PATTERN]", value_parser = header)]
    header: Vec<HeaderFilter>,
    /// How a record is written; \n ends a line
    #[arg(long, value_parser = Template::parse)]
    template: Option<Template>,
    /// Show records of transactions that are open or were aborted, too
    #[arg(long)]
    uncommitted: bool,
    /// Show keys and values as they are, also where they name a schema
    #[arg(long)]
    raw: bool,
}

/// How records are written, and how many are left to write.
struct Printer<'a> {
    topics: &'a [String],
    /// One for each topic; none with `--raw`.
    decoders: Vec<Decoder>,
    warnings: Vec<String>,
    filter: Filter,
    template: Option<Template>,
    left: usize,
    seen: usize,
    /// The earliest time of the records seen.
    oldest: Option<i64>,
    shown: usize,
    progress: Progress,
}

/// A record among those of other topics.
#[derive(Serialize)]
struct OfTopic<'a> {
    topic: &'a str,
    #[serde(flatten)]
    record: &'a DecodedRecord<'a>,
}

pub async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> Done {
    let topics = topics(&args.topics, cluster).await?;
    let start = args.from.filter(|_| !args.from_beginning).unwrap_or(Start::Earliest);
    let query = |topic: &String| Query {
        partitions: args.partition.clone(),
        before: args.to,
        follow: args.follow,
        committed: !args.uncommitted,
        ..Query::new(topic, start, args.tail.unwrap_or(usize::MAX))
    };
    let queries: Vec<Query> = topics.iter().map(query).collect();
    let filter = Filter { key: args.key, value: args.value, headers: args.header };
    let mut printer = Printer {
        topics: &topics,
        decoders: topics.iter().filter(|_| !args.raw).map(|topic| Decoder::new(cluster, topic)).collect(),
        warnings: Vec::new(),
        // On a terminal the records themselves show that it goes on.
        progress: Progress::new(!out.is_terminal() || !filter.is_empty()),
        filter,
        template: args.template,
        left: args.limit.unwrap_or(usize::MAX),
        seen: 0,
        oldest: None,
        shown: 0,
    };
    let mut source = match args.tail {
        Some(tail) => {
            let (newest, source) = RecordSource::behind_newest(cluster, queries, tail).await?;
            printer.print(&newest, out).await?;
            source
        }
        None => {
            RecordSource::open(cluster, queries, args.limit.is_some() || matches!(start, Start::Time(_)))
                .await?
        }
    };
    while printer.left > 0 {
        let next = tokio::select! {
            next = source.next() => next?,
            // `milena consume … -f | head -1` is not to wait for a record that nobody reads.
            () = out.closed() => return Err(Stop::Quietly),
        };
        match next {
            Some(records) => printer.print(&records, out).await?,
            None => break,
        }
    }
    drop(printer.progress);
    if printer.shown == 0 && io::stderr().is_terminal() {
        eprintln!("{}", nothing(printer.seen, printer.oldest, start, args.to));
    }
    Ok(())
}

/// The topics that are meant. One without `*` is taken as it is: its reader says that it does not exist.
async fn topics(patterns: &[String], cluster: &Cluster) -> Result<Vec<String>, Stop> {
    if !patterns.iter().any(|pattern| pattern.contains('*')) {
        return Ok(glob::select(patterns, &[]));
    }
    let known = cluster.topics().await?.into_iter().filter(|topic| !topic.internal);
    let topics = glob::select(patterns, &known.map(|topic| topic.name).collect::<Vec<_>>());
    if topics.is_empty() {
        return Err(milena_admin::Error::Missing(format!("topic {}", patterns.join(" "))).into());
    }
    Ok(topics)
}

/// What is said where no record was shown.
fn nothing(seen: usize, oldest: Option<i64>, start: Start, before: Option<i64>) -> String {
    match (seen, start) {
        (0, _) if before.is_some() => {
            format!("There are no records from there to {}.", time_and_zone(before))
        }
        (0, Start::Time(time)) => format!("There are no records from {} on.", time_and_zone(Some(time))),
        (0, Start::Latest) => "There is nothing behind the end yet: -f waits for what comes.".to_owned(),
        (0, Start::Earliest) => "There are no records.".to_owned(),
        (0, _) => "There are no records from there on.".to_owned(),
        (seen, _) => {
            format!("None of {} has that, back to {}.", count(seen, "record"), time_and_zone(oldest))
        }
    }
}

impl Printer<'_> {
    /// A record by its schemas. What keeps it from being read so is told, once for each reason.
    async fn decode<'r>(&mut self, place: usize, record: &'r Record) -> DecodedRecord<'r> {
        let Some(decoder) = self.decoders.get_mut(place) else { return DecodedRecord::raw(record) };
        let decoded = decoder.decode(record).await;
        for part in [Part::Key, Part::Value] {
            let may_need_registry =
                part == Part::Value && decoder.lacks_registry() && self.warnings.is_empty();
            let hint = may_need_registry && part.schema_of(record).is_some() && io::stderr().is_terminal();
            let hint =
                hint.then_some("it seems to name a schema: -X schema.registry.url=… says where that is");
            let Some(why) = decoded.trouble(part).or(hint) else { continue };
            if self.warnings.len() < MAX_DECODING_WARNINGS && !self.warnings.iter().any(|told| told == why) {
                let Record { partition, offset, .. } = record;
                eprintln!(
                    "warning: the {} at {partition}:{offset} is shown as it is: {}",
                    part.name(),
                    escape::line(why)
                );
                self.warnings.push(why.to_owned());
            }
        }
        decoded
    }

    async fn print(&mut self, records: &[(usize, Record)], out: &mut Out) -> Done {
        for (place, record) in records {
            if self.left == 0 {
                break;
            }
            let decoded = &self.decode(*place, record).await;
            let readable = decoded.readable();
            let record = readable.as_ref().unwrap_or(record);
            if !self.filter.passes(record) {
                continue;
            }
            self.left -= 1;
            self.shown += 1;
            let topic = self.topics.get(*place).map(String::as_str).unwrap_or_default();
            let among_others = (self.topics.len() > 1).then_some(topic);
            match (&self.template, out.format()) {
                (Some(template), _) => {
                    let people = out.is_terminal();
                    template.write(out, topic, record, people)?;
                }
                (None, Output::Json) if among_others.is_some() => {
                    out.json_line(&OfTopic { topic, record: decoded })?
                }
                (None, Output::Json) => out.json_line(decoded)?,
                (None, Output::Yaml) => {
                    out.write_all(b"---\n")?;
                    let json = match among_others {
                        Some(topic) => serde_json::to_string(&OfTopic { topic, record: decoded }),
                        None => serde_json::to_string(decoded),
                    };
                    // By way of JSON, which decoded parts are.
                    let yaml = json.and_then(|json| serde_json::from_str::<serde_yaml::Value>(&json));
                    out.value(&yaml.map_err(Stop::because)?)?
                }
                (None, Output::Table | Output::Wide) => write_line(out, among_others, record)?,
                (None, Output::Name) => {
                    let advice = "--template '{key}\\n' writes keys alone.";
                    return Err(Stop::advise("records have no names", advice));
                }
            }
        }
        out.flush()?;
        self.seen += records.len();
        self.oldest = records.iter().filter_map(|(_, record)| record.timestamp).chain(self.oldest).min();
        let seen = self.seen;
        self.progress.tell(|| format!("{seen} records read"));
        Ok(())
    }
}

/// `2026-03-01 14:30:00.000+01:00  3:4200  KEY  VALUE  (HEADERS)`, with the topic before the partition where there are several.
fn write_line(out: &mut Out, topic: Option<&str>, record: &Record) -> io::Result<()> {
    let (dim, warn, end) =
        if out.has_colors() { (Style::Dim.code(), Style::Warn.code(), "\x1b[0m") } else { ("", "", "") };
    let text = |bytes: Option<&[u8]>| match bytes {
        Some(bytes) => escape::bytes(bytes),
        None => format!("{dim}null{end}"),
    };
    let topic = topic.map(|topic| format!("{} ", escape::line(topic))).unwrap_or_default();
    let place = format!("{}:{}", record.partition, record.offset);
    write!(out, "{dim}{}  {topic}{place:<9}{end}", time_and_zone(record.timestamp))?;
    if record.key.is_some() {
        write!(out, " {warn}{}{end}", text(record.key.as_deref()))?;
    }
    write!(out, " {}", text(record.value.as_deref()))?;
    if !record.headers.is_empty() {
        write!(out, " {dim}({}){end}", escape::line(&template::headers(record)))?;
    }
    writeln!(out)
}
