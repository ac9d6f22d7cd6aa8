//! Which keys and values `milena produce` writes by a schema, and by which.

use bytes::Bytes;
use milena_admin::{
    Cluster, Error, NewRecord, Record,
    schemas::{Decoder, Encoder, Part, SchemaChoice},
};
use milena_schemas::wire;
use serde_json::Value;

use crate::{
    Stop,
    commands::schemas::subject_and_version,
    input::json_line::{Given, Line},
    output::escape,
};

const RAW_ADVICE: &str = "--raw writes keys and values as they are.";

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Schemas")]
pub struct SchemaArgs {
    /// The schema of values; else the latest of the subject TOPIC-value, where there is one
    #[arg(long, visible_alias = "schema", value_name = "SUBJECT[:VERSION]|ID", value_parser = choice)]
    value_schema: Option<SchemaChoice>,
    /// The schema of keys; else the latest of the subject TOPIC-key, where there is one
    #[arg(long, value_name = "SUBJECT[:VERSION]|ID", value_parser = choice)]
    key_schema: Option<SchemaChoice>,
    /// The message of a Protobuf schema that values are; else its first
    #[arg(long, value_name = "NAME")]
    value_message: Option<String>,
    /// The same of keys
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
    /// Write keys and values as they are, whatever schemas the topic has
    #[arg(long, conflicts_with_all = ["value_schema", "key_schema", "value_message", "key_message"])]
    raw: bool,
}

fn choice(text: &str) -> Result<SchemaChoice, String> {
    let (subject, version) = subject_and_version(text);
    match text.parse() {
        _ if text.is_empty() => Err("a subject or an id is expected".to_owned()),
        Ok(id) => Ok(SchemaChoice::Id(id)),
        Err(_) => Ok(SchemaChoice::Version(subject.to_owned(), version)),
    }
}

/// Encodes the records of one topic.
pub struct Encoding<'a> {
    args: &'a SchemaArgs,
    cluster: &'a Cluster,
    topic: &'a str,
    /// Whether the command line itself names a registry: then nothing is written without its answer.
    needs_registry: bool,
    decoder: Decoder,
    encoders: Vec<(Part, SchemaChoice, Option<Encoder>)>,
    has_warned: bool,
}

fn part_of(record: &mut NewRecord, part: Part) -> &mut Option<Bytes> {
    if part == Part::Key { &mut record.key } else { &mut record.value }
}

/// Whether two texts say the same, whatever a program between `consume` and `produce` has done to their layout.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    let json = |text| serde_json::from_slice::<Value>(text).ok();
    one == other || json(one).is_some_and(|one| Some(one) == json(other))
}

impl<'a> Encoding<'a> {
    pub fn new(
        args: &'a SchemaArgs,
        cluster: &'a Cluster,
        topic: &'a str,
        needs_registry: bool,
    ) -> Encoding<'a> {
        let decoder = Decoder::new(cluster, topic);
        Encoding { args, cluster, topic, needs_registry, decoder, encoders: Vec::new(), has_warned: false }
    }

    /// The record as it is written.
    pub async fn encode(&mut self, line: Line) -> Result<NewRecord, Stop> {
        let Line { mut record, key, value } = line;
        if self.args.raw {
            return Ok(record);
        }
        let args = self.args;
        for (part, given, chosen, message) in [
            (Part::Key, key, &args.key_schema, args.key_message.as_deref()),
            (Part::Value, value, &args.value_schema, args.value_message.as_deref()),
        ] {
            let mut old_payload = None;
            let schema = match given {
                Given::Bytes => continue,
                // Such bytes are encoded already, and are text only by chance.
                Given::Text(None) if names_schema(&mut record, part) => continue,
                Given::Text(schema) => schema,
                Given::Both { text, schema } => {
                    if chosen.is_none() && !self.is_edited(&mut record, part, text.as_deref()).await {
                        continue;
                    }
                    record.headers.retain(|header| header.key != part.header());
                    old_payload = std::mem::replace(part_of(&mut record, part), text);
                    schema
                }
            };
            let Some(typed) = part_of(&mut record, part).clone() else { continue };
            let choice = chosen.clone().or(schema.map(SchemaChoice::Id)).unwrap_or(SchemaChoice::OfTopic);
            let Some(encoder) = self.encoder(part, choice).await? else {
                if old_payload.is_none() {
                    continue;
                }
                let error = format!("the {} is edited, and the topic has no subject for it", part.name());
                return Err(Stop::advise(error, format!("--{}-schema names one.", part.name())));
            };
            // The first message of a file has the one index 0.
            let was_first = old_payload
                .is_none_or(|old| wire::split(&old).is_some_and(|(_, rest)| rest.starts_with(&[0])));
            if encoder.is_protobuf() && message.is_none() && !was_first {
                let error =
                    format!("the {} may be another message than the first of its schema", part.name());
                return Err(Stop::advise(error, format!("--{}-message NAME says which.", part.name())));
            }
            let encoded = encoder.encode(&typed, message);
            *part_of(&mut record, part) =
                Some(encoded.map_err(|why| Stop::advise(format!("the {} {why}", part.name()), RAW_ADVICE))?);
        }
        Ok(record)
    }

    /// Whether the JSON of a part says something else than the bytes that stand beside it.
    async fn is_edited(&mut self, record: &mut NewRecord, part: Part, text: Option<&[u8]>) -> bool {
        let read = alone(record, part);
        let decoded = self.decoder.decode(&read).await;
        if let Some(decoded) = decoded.decoded(part) {
            return !is_same(decoded.text().as_bytes(), text.unwrap_or(b"null"));
        }
        let name = part.name();
        self.warn(&format!(
            "{name}Base64 is written as it is, whatever {name} says: its schema is not to be had here"
        ));
        false
    }

    async fn encoder(&mut self, part: Part, choice: SchemaChoice) -> Result<Option<&Encoder>, Stop> {
        let is_meant = |known: &(Part, SchemaChoice, Option<Encoder>)| known.0 == part && known.1 == choice;
        if !self.encoders.iter().any(is_meant) {
            let encoder = match Encoder::find(self.cluster, self.topic, part, &choice).await {
                // Those that use no schemas need not reach the registry's port, nor have settings that fit it.
                Err(error @ (Error::Unreachable { .. } | Error::Lost { .. } | Error::Setting(_)))
                    if choice == SchemaChoice::OfTopic && !self.needs_registry =>
                {
                    self.warn(&format!("records are written as they are, by no schema: {error}"));
                    None
                }
                found => found?,
            };
            self.encoders.push((part, choice.clone(), encoder));
        }
        Ok(self.encoders.iter().find(|known| is_meant(known)).and_then(|(.., encoder)| encoder.as_ref()))
    }

    fn warn(&mut self, text: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            eprintln!("warning: {}", escape::line(text));
        }
    }
}

/// One part of a record, as if it had been read.
fn alone(record: &mut NewRecord, part: Part) -> Record {
    let bytes = part_of(record, part).clone();
    let (key, value) = if part == Part::Key { (bytes, None) } else { (None, bytes) };
    Record { partition: 0, offset: 0, timestamp: None, key, value, headers: record.headers.clone() }
}

fn names_schema(record: &mut NewRecord, part: Part) -> bool {
    record.headers.iter().any(|header| header.key == part.header())
        || part_of(record, part).as_deref().and_then(wire::split).is_some()
}
