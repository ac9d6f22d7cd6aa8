//! Templates of records: `{partition}:{offset} {key} {value.customer.name}\n`.

use std::{fmt::Write as _, io};

use jiff::{Timestamp, tz::TimeZone};
use milena_admin::Record;
use serde_json::Value;

use super::escape;

/// What stands between braces.
const TEMPLATE_FIELDS: &str = "topic, partition, offset, timestamp, time, zone, key, value, headers, header.NAME, and key.PATH and value.PATH for a field of JSON";

/// A template that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Field(Field),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Field {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Time,
    Zone,
    Key,
    Value,
    Headers,
    Header(String),
    /// Fields of JSON within each other, or places in lists.
    KeyPath(Vec<String>),
    ValuePath(Vec<String>),
}

impl Template {
    /// Reads a template. `{{` and `}}` are braces, `\n`, `\t`, `\0` and `\\` what they are elsewhere.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<Template, String> {
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut letters = text.chars().peekable();
        while let Some(letter) = letters.next() {
            match letter {
                '{' if letters.next_if_eq(&'{').is_some() => plain.push('{'),
                '}' if letters.next_if_eq(&'}').is_some() => plain.push('}'),
                '{' => {
                    let mut ends = false;
                    let name = letters.by_ref().take_while(|letter| {
                        ends = *letter == '}';
                        !ends
                    });
                    let name: String = name.collect();
                    if !ends {
                        return Err(format!("{{{name} has no }} at its end"));
                    }
                    parts.push(Part::Text(std::mem::take(&mut plain)));
                    parts.push(Part::Field(field(&name)?));
                }
                '\\' => plain.push(match letters.next() {
                    Some('n') => '\n',
                    Some('t') => '\t',
                    Some('r') => '\r',
                    Some('0') => '\0',
                    Some(other) => other,
                    None => '\\',
                }),
                letter => plain.push(letter),
            }
        }
        parts.push(Part::Text(plain));
        parts.retain(|part| *part != Part::Text(String::new()));
        Ok(Template(parts))
    }

    /// Writes a record. Where people look, its bytes are made text.
    ///
    /// # Errors
    /// They cannot be written.
    pub fn write(
        &self,
        to: &mut impl io::Write,
        topic: &str,
        record: &Record,
        people: bool,
    ) -> io::Result<()> {
        for part in &self.0 {
            let field = match part {
                Part::Text(text) => {
                    to.write_all(text.as_bytes())?;
                    continue;
                }
                Part::Field(field) => field,
            };
            let mut put = |bytes: &[u8]| match people {
                true => to.write_all(escape::bytes(bytes).as_bytes()),
                false => to.write_all(bytes),
            };
            match field {
                Field::Topic => put(topic.as_bytes())?,
                Field::Partition => put(record.partition.to_string().as_bytes())?,
                Field::Offset => put(record.offset.to_string().as_bytes())?,
                Field::Timestamp => {
                    put(record.timestamp.map(|time| time.to_string()).unwrap_or_default().as_bytes())?
                }
                Field::Time => put(time(record.timestamp).as_bytes())?,
                Field::Zone => put(zone(record.timestamp).as_bytes())?,
                Field::Key => put(record.key.as_deref().unwrap_or_default())?,
                Field::Value => put(record.value.as_deref().unwrap_or_default())?,
                Field::Headers => put(headers(record).as_bytes())?,
                Field::Header(name) => {
                    let header = record.headers.iter().find(|header| header.key == *name);
                    put(header.and_then(|header| header.value.as_deref()).unwrap_or_default())?;
                }
                Field::KeyPath(path) => put(within(record.key.as_deref(), path).as_bytes())?,
                Field::ValuePath(path) => put(within(record.value.as_deref(), path).as_bytes())?,
            }
        }
        Ok(())
    }
}

fn field(name: &str) -> Result<Field, String> {
    let path = |path: &str| path.split('.').map(ToOwned::to_owned).collect();
    Ok(match name.split_once('.') {
        Some(("header", name)) => Field::Header(name.to_owned()),
        Some(("key", names)) => Field::KeyPath(path(names)),
        Some(("value", names)) => Field::ValuePath(path(names)),
        _ => match name {
            "topic" => Field::Topic,
            "partition" => Field::Partition,
            "offset" => Field::Offset,
            "timestamp" => Field::Timestamp,
            "time" => Field::Time,
            "zone" => Field::Zone,
            "key" => Field::Key,
            "value" => Field::Value,
            "headers" => Field::Headers,
            _ => return Err(format!("{{{name}}} is no field of a record; there are {TEMPLATE_FIELDS}")),
        },
    })
}

/// A time as people write it, in the time zone of this machine.
pub fn time(milliseconds: Option<i64>) -> String {
    let Some(time) = milliseconds.and_then(|time| Timestamp::from_millisecond(time).ok()) else {
        return "-".to_owned();
    };
    time.to_zoned(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()
}

/// The offset that this machine's time zone had at a time: `+01:00`.
fn zone(milliseconds: Option<i64>) -> String {
    let time = milliseconds.and_then(|time| Timestamp::from_millisecond(time).ok());
    time.map(|time| time.to_zoned(TimeZone::system()).strftime("%:z").to_string()).unwrap_or_default()
}

/// A time with its zone's offset, so that the line means the same wherever it is pasted.
pub fn time_and_zone(milliseconds: Option<i64>) -> String {
    time(milliseconds) + &zone(milliseconds)
}

/// `a=1 b=2`
pub fn headers(record: &Record) -> String {
    let mut text = String::new();
    for header in &record.headers {
        let space = if text.is_empty() { "" } else { " " };
        let value = header.value.as_deref().map(escape::bytes).unwrap_or_default();
        let _ = write!(text, "{space}{}={value}", header.key);
    }
    text
}

/// A field within JSON: text as it is, all else as JSON; empty where there is none.
fn within(bytes: Option<&[u8]>, path: &[String]) -> String {
    let Some(whole) = bytes.and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok()) else {
        return String::new();
    };
    let mut value = &whole;
    for name in path {
        let next = match value {
            Value::Array(list) => name.parse::<usize>().ok().and_then(|place| list.get(place)),
            value => value.get(name),
        };
        match next {
            Some(next) => value = next,
            None => return String::new(),
        }
    }
    match value {
        Value::String(text) => text.clone(),
        value => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use milena_admin::Header;
    use proptest::prelude::*;

    use super::*;

    fn written(template: &str, people: bool) -> String {
        let record = Record {
            partition: 1,
            offset: 42,
            timestamp: Some(1_000),
            key: None,
            value: Some(Bytes::from_static(b"{\"a\":{\"b\":[1,\"x\\u001b\"]}}")),
            headers: vec![Header { key: "h".to_owned(), value: Some(Bytes::from_static(b"\x1bv")) }],
        };
        let mut bytes = Vec::new();
        Template::parse(template).unwrap().write(&mut bytes, "t", &record, people).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn fields_of_a_record() {
        assert_eq!(written(r"{topic} {partition}:{offset}\t{timestamp}{{}}\n", true), "t 1:42\t1000{}\n");
        assert_eq!(written("{value.a.b.0}{value.a.b.1}", true), "1x\\u{1b}");
        assert_eq!(written("{value.a.b}|{value.none}|{key}|{key.a}", false), "[1,\"x\\u001b\"]|||");
        assert_eq!(written("{header.h}", false), "\x1bv", "programs get bytes as they are");
        assert_eq!(written("{header.h}{header.none}", true), "\\u{1b}v");
        let error = Template::parse("{valu}").unwrap_err();
        assert!(error.contains("{valu}") && error.contains("header.NAME"), "{error}");
        assert!(Template::parse("{value").unwrap_err().contains("no }"));
    }

    proptest! {
        #[test]
        fn no_text_is_too_much(text in "[a-z{}.\\\\]*") {
            let _ = Template::parse(&text);
        }
    }
}
