//! Text forms of partition state. Each state has exactly one form, because compare-and-swap compares the
//! bytes.

use std::fmt;
use std::str::FromStr;

use uuid::{Uuid, fmt::Hyphenated};

use super::{Generation, MAX_REPLICAS, MAX_TEXT, Member, PartitionKey, PartitionState};

/// The error for an invalid partition state, member, generation or partition key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {text:?}")]
pub struct ParseError {
    what: &'static str,
    text: String,
}

/// Maximum number of input characters that an error quotes.
const MAX_QUOTED_CHARS: usize = 200;

pub(super) fn parse_error(what: &'static str, text: &str) -> ParseError {
    ParseError { what, text: text.chars().take(MAX_QUOTED_CHARS).collect() }
}

/// Parses a decimal number, rejecting signs and leading zeros so that each number has one form.
pub(super) fn number<T: FromStr>(text: &str) -> Option<T> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    if plain { text.parse().ok() } else { None }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Text::default().generation(self).0)
    }
}

impl FromStr for Generation {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let read = || {
            let (disk, starts) = text.split_once('-')?;
            let hex =
                disk.len() == 8 && disk.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
            let disk = if hex { u32::from_str_radix(disk, 16).ok()? } else { return None };
            Some(Self { disk, unclean_starts: number(starts)? })
        };
        read().ok_or_else(|| parse_error("not a log generation", text))
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Text::default().member(self).0)
    }
}

impl FromStr for Member {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let member = || parse_error("not an ISR or ELR entry (BROKER.GENERATION)", text);
        let (broker, generation) = text.split_once('.').ok_or_else(member)?;
        Ok(Self { broker: number(broker).ok_or_else(member)?, generation: generation.parse()? })
    }
}

impl fmt::Display for PartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic_id.as_hyphenated(), self.partition)
    }
}

impl FromStr for PartitionKey {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let read = || {
            let (id, partition) = text.split_once('/')?;
            // Accept only the lowercase hyphenated form, which is the one that is written.
            let plain = id.len() == Hyphenated::LENGTH && !id.bytes().any(|byte| byte.is_ascii_uppercase());
            let topic_id = if plain { Uuid::try_parse(id).ok()? } else { return None };
            Some(Self { topic_id, partition: number(partition)? })
        };
        read().ok_or_else(|| parse_error("not a topic id and partition", text))
    }
}

/// A fast string builder. Thousands of states are serialized at once when a broker dies.
#[derive(Default)]
struct Text(String);

impl Text {
    fn add(&mut self, text: &str) -> &mut Self {
        self.0.push_str(text);
        self
    }

    fn number(&mut self, number: impl itoa::Integer) -> &mut Self {
        self.add(itoa::Buffer::new().format(number))
    }

    /// Appends comma-separated items.
    fn list<T>(&mut self, items: &[T], add: impl Fn(&mut Self, &T)) -> &mut Self {
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                self.0.push(',');
            }
            add(self, item);
        }
        self
    }

    fn ids(&mut self, ids: &[i32]) -> &mut Self {
        self.list(ids, |text, id| {
            text.number(*id);
        })
    }

    fn members(&mut self, members: &[Member]) -> &mut Self {
        self.list(members, |text, member| {
            text.member(member);
        })
    }

    fn member(&mut self, member: &Member) -> &mut Self {
        self.number(member.broker).add(".").generation(&member.generation)
    }

    fn generation(&mut self, generation: &Generation) -> &mut Self {
        let digit = |place: u32| char::from_digit((generation.disk >> (4 * place)) & 0xf, 16);
        self.0.extend((0..8).rev().filter_map(digit));
        self.add("-").number(generation.unclean_starts)
    }
}

impl fmt::Display for PartitionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// Initial buffer size in bytes, enough for the state of a partition with 3 replicas.
        const CAPACITY: usize = 160;
        let mut text = Text(String::with_capacity(CAPACITY));
        text.add("replicas=").ids(&self.replicas).add(" leader=");
        match self.leader {
            Some(leader) => text.number(leader),
            None => text.add("none"),
        };
        text.add(" leaderEpoch=").number(self.leader_epoch);
        text.add(" partitionEpoch=").number(self.partition_epoch);
        text.add(" isr=").members(&self.isr).add(" elr=").members(&self.elr);
        if self.is_reassigning() {
            text.add(" adding=").ids(&self.adding).add(" removing=").ids(&self.removing);
        }
        if let Some(mirror) = &self.mirror {
            text.add(" mirror=").add(mirror);
        }
        f.write_str(&text.0)
    }
}

/// Returns the field values in order. The last two fields are present only during a reassignment.
fn fields(text: &str) -> Option<[&str; 8]> {
    const NAMES: [&str; 8] =
        ["replicas=", "leader=", "leaderEpoch=", "partitionEpoch=", "isr=", "elr=", "adding=", "removing="];
    /// Number of mandatory fields.
    const REQUIRED_FIELDS: usize = 6;
    let mut values = [""; 8];
    let mut parts = text.split(' ').peekable();
    for (index, (name, value)) in NAMES.iter().zip(&mut values).enumerate() {
        if index == REQUIRED_FIELDS && parts.peek().is_none() {
            return Some(values);
        }
        *value = parts.next()?.strip_prefix(name)?;
    }
    let moves = values.iter().skip(REQUIRED_FIELDS).any(|value| !value.is_empty());
    (moves && parts.next().is_none()).then_some(values)
}

/// Parses at most [`MAX_REPLICAS`] comma-separated items. Empty text is an empty list.
fn items<T>(text: &str, read: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    if text.bytes().filter(|byte| *byte == b',').count() >= MAX_REPLICAS {
        return None;
    }
    text.split(',').map(read).collect()
}

impl FromStr for PartitionState {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        if text.len() > MAX_TEXT {
            return Err(parse_error("the partition state is too long", text));
        }
        let read = || {
            let last =
                text.rsplit_once(' ').and_then(|(rest, last)| Some((rest, last.strip_prefix("mirror=")?)));
            let (text, mirror) = last.map_or((text, None), |(rest, name)| (rest, Some(name.into())));
            let [replicas, leader, leader_epoch, partition_epoch, isr, elr, adding, removing] = fields(text)?;
            Some(Self {
                replicas: items(replicas, number)?,
                leader: if leader == "none" { None } else { Some(number(leader)?) },
                leader_epoch: number(leader_epoch)?,
                partition_epoch: number(partition_epoch)?,
                isr: items(isr, |member| member.parse().ok())?,
                elr: items(elr, |member| member.parse().ok())?,
                adding: items(adding, number)?,
                removing: items(removing, number)?,
                mirror,
            })
        };
        let state: Self = read().ok_or_else(|| parse_error("not a partition state", text))?;
        state.validate().map_err(|what| parse_error(what, text))?;
        Ok(state)
    }
}
