//! A JSON tree that preserves member order and the digits of numbers, because both are part of a stored schema text.
//! `serde_json` can do this only with features that would affect the whole program.

use std::collections::HashMap;
use std::fmt::{self, Write};
use std::str::FromStr;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::{Map, RawValue, Value};

use crate::Error;
use crate::decimal::Decimal;
use crate::limits::{check_depth, shorten};

pub(crate) type Members = Vec<(String, Json)>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    Number(String),
    String(String),
    Array(Vec<Json>),
    Object(Members),
}

struct RawMembers<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Deserialize<'a> for RawMembers<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for RawMembers<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        // A duplicate name keeps its first position and its last value, as in Java.
        let mut places = HashMap::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            let place = *places.entry(name.clone()).or_insert(self.0.len());
            match self.0.get_mut(place) {
                Some(member) => member.1 = value,
                None => self.0.push((name, value)),
            }
        }
        Ok(self)
    }
}

fn read<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, Error> {
    serde_json::from_str(text).map_err(|error| Error(error.to_string()))
}

impl Json {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        Self::from_checked(read::<&RawValue>(text)?.get(), 0)
    }

    fn from_checked(text: &str, depth: usize) -> Result<Self, Error> {
        check_depth(depth)?;
        Ok(match text.as_bytes().first() {
            Some(b'{') => {
                let mut members = Vec::new();
                for (name, value) in read::<RawMembers<'_>>(text)?.0 {
                    members.push((name, Self::from_checked(value.get(), depth + 1)?));
                }
                Self::Object(members)
            }
            Some(b'[') => {
                let mut items = Vec::new();
                for item in read::<Vec<&RawValue>>(text)? {
                    items.push(Self::from_checked(item.get(), depth + 1)?);
                }
                Self::Array(items)
            }
            Some(b'"') => Self::String(read(text)?),
            Some(b'n') => Self::Null,
            Some(b't') => Self::Bool(true),
            Some(b'f') => Self::Bool(false),
            _ => Self::Number(text.to_owned()),
        })
    }

    pub(crate) fn text(text: &str) -> Self {
        Self::String(text.to_owned())
    }

    /// Returns the members of an object, or an empty slice for other values.
    pub(crate) fn members(&self) -> &[(String, Self)] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    /// Returns the items of an array, or an empty slice for other values.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        find(self.members(), name)
    }

    pub(crate) fn get_str(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn as_f64(&self) -> Option<f64> {
        if let Self::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// Returns the value as an integer, even if it is written as `1.0` or `1e3`.
    pub(crate) fn as_integer(&self) -> Option<i128> {
        if let Self::Number(digits) = self { parse_integer(digits) } else { None }
    }

    pub(crate) fn as_i64(&self) -> Option<i64> {
        self.as_integer()?.try_into().ok()
    }

    /// Returns the text of a JSON number or string, for parsing as a number. Strings are accepted because
    /// values such as `NaN` cannot be written as JSON numbers.
    pub(crate) fn as_digits(&self) -> Option<&str> {
        if let Self::Number(text) | Self::String(text) = self { Some(text) } else { None }
    }

    /// Returns a copy with the members of every object sorted by name.
    pub(crate) fn sorted(&self) -> Self {
        match self {
            Self::Array(items) => Self::Array(items.iter().map(Self::sorted).collect()),
            Self::Object(members) => Self::Object(sort_members(members)),
            other => other.clone(),
        }
    }

    /// Returns a canonical JSON text for comparing values. Equal values have the same text, regardless of
    /// member order and number format.
    pub(crate) fn to_identity(&self) -> String {
        self.sorted().reformat_numbers(&format_canonically).to_line()
    }

    /// Returns the text that Jackson's `writeValueAsBytes` prints, which escapes surrogate pairs.
    pub(crate) fn into_normalized(self) -> String {
        let mut out = String::new();
        for character in self.reformat_numbers(&normalize_number).to_line().chars() {
            match character.encode_utf16(&mut [0; 2]) {
                [high, low] => put(&mut out, format_args!("\\u{high:04X}\\u{low:04X}")),
                _ => out.push(character),
            }
        }
        out
    }

    pub(crate) fn reformat_numbers(mut self, reformat: &dyn Fn(&str) -> Option<String>) -> Self {
        let visit =
            |value: &mut Self| *value = std::mem::replace(value, Self::Null).reformat_numbers(reformat);
        match &mut self {
            Self::Number(digits) => *digits = reformat(digits).unwrap_or_else(|| std::mem::take(digits)),
            Self::Array(items) => items.iter_mut().for_each(visit),
            Self::Object(members) => members.iter_mut().map(|(_, value)| value).for_each(visit),
            _ => {}
        }
        self
    }

    /// Converts to a `serde_json::Value`, which other crates take as input. Numbers that do not fit in 64
    /// bits are rounded.
    pub(crate) fn to_value(&self) -> Result<Value, Error> {
        Ok(match self {
            Self::Null => Value::Null,
            Self::Bool(flag) => (*flag).into(),
            Self::Number(digits) => read(digits)
                .map_err(|_| Error(format!("the number {} is out of range", shorten(digits, 60))))?,
            Self::String(text) => text.as_str().into(),
            Self::Array(items) => items.iter().map(Self::to_value).collect::<Result<_, _>>()?,
            Self::Object(members) => {
                let mut object = Map::new();
                for (name, value) in members {
                    object.insert(name.clone(), value.to_value()?);
                }
                object.into()
            }
        })
    }

    pub(crate) fn to_line(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, None);
        out
    }

    pub(crate) fn to_indented(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, Some(0));
        out
    }

    fn write(&self, out: &mut String, level: Option<usize>) {
        let inner = level.map(|level| level + 1);
        let begin_line = |out: &mut String, comma: bool, level: Option<usize>| {
            out.extend(comma.then_some(','));
            out.extend(level.map(|level| "\n".to_owned() + &"  ".repeat(level)));
        };
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(digits) => out.push_str(digits),
            Self::String(text) => put_string(out, text),
            Self::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    begin_line(out, index > 0, inner);
                    item.write(out, inner);
                }
                begin_line(out, false, level.filter(|_| !items.is_empty()));
                out.push(']');
            }
            Self::Object(members) => {
                out.push('{');
                for (index, (name, value)) in members.iter().enumerate() {
                    begin_line(out, index > 0, inner);
                    put_string(out, name);
                    out.push_str(if level.is_some() { ": " } else { ":" });
                    value.write(out, inner);
                }
                begin_line(out, false, level.filter(|_| !members.is_empty()));
                out.push('}');
            }
        }
    }
}

/// Formats a number that has a fraction or an exponent like Java's `Double.toString`.
pub(crate) fn format_like_java(digits: &str) -> Option<String> {
    let value =
        digits.parse::<f64>().ok().filter(|value| value.is_finite() && digits.contains(['.', 'e', 'E']))?;
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return Some(format!("{value:?}"));
    }
    let text = format!("{value:E}");
    Some(if text.contains('.') { text } else { text.replace('E', ".0E") })
}

fn normalize_number(digits: &str) -> Option<String> {
    if digits == "-0" {
        return Some("0".to_owned());
    }
    let (text, exact) = (format_like_java(digits)?, Decimal::parse(digits)?);
    (Decimal::parse(&text)?.rescale(exact.scale)?.unscaled == exact.unscaled).then_some(text)
}

/// Parses an `f32` or `f64`. Returns `None` for a number that would overflow to infinity.
pub(crate) fn parse_float<F: FromStr + Into<f64> + Copy>(text: &str) -> Option<F> {
    let number: F = text.parse().ok()?;
    (number.into().is_finite() || !text.bytes().any(|byte| byte.is_ascii_digit())).then_some(number)
}

fn format_canonically(digits: &str) -> Option<String> {
    parse_integer(digits)
        .map(|whole| whole.to_string())
        .or_else(|| Some(format!("{:e}", digits.parse::<f64>().ok()?)))
}

/// Returns the JSON Schema name of the type of a valid JSON text.
pub(crate) fn type_of(text: &str) -> &'static str {
    match text.trim_start().as_bytes().first() {
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b'"') => "string",
        Some(b'n') => "null",
        Some(b't' | b'f') => "boolean",
        _ => "number",
    }
}

pub(crate) fn parse_integer(digits: &str) -> Option<i128> {
    digits.parse().ok().or_else(|| Decimal::parse(digits)?.rescale(0)?.unscaled.try_into().ok())
}

#[cfg(test)]
thread_local! {
    /// Total number of members in the objects that [`find`] has searched.
    pub(crate) static SEARCHED_MEMBERS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

pub(crate) fn find<'a>(members: &'a [(String, Json)], name: &str) -> Option<&'a Json> {
    #[cfg(test)]
    SEARCHED_MEMBERS.set(SEARCHED_MEMBERS.get() + members.len());
    members.iter().find(|(candidate, _)| candidate == name).map(|(_, value)| value)
}

pub(crate) fn sort_members(members: &[(String, Json)]) -> Members {
    let mut sorted: Members = members.iter().map(|(name, value)| (name.clone(), value.sorted())).collect();
    sorted.sort_by(|a, b| a.0.cmp(&b.0));
    sorted
}

/// Writes a string with the same escapes as Java's Jackson.
pub(crate) fn put_string(out: &mut String, text: &str) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            ..' ' => put(out, format_args!("\\u{:04X}", u32::from(character))),
            _ => out.push(character),
        }
    }
    out.push('"');
}

pub(crate) fn put(out: &mut String, text: fmt::Arguments<'_>) {
    // Writing to a `String` cannot fail.
    let _ = out.write_fmt(text);
}

/// Writes a comma, unless the next item or member is the first.
pub(crate) fn put_comma(out: &mut String) {
    if !out.ends_with(['[', '{']) {
        out.push(',');
    }
}

pub(crate) fn put_name(out: &mut String, name: &str) {
    put_comma(out);
    put_string(out, name);
    out.push(':');
}

/// Writes an `f32` or `f64` in its shortest exact form. NaN and infinities are written as strings.
pub(crate) fn put_float(out: &mut String, value: &dyn fmt::Debug) {
    let digits = format!("{value:?}");
    out.push_str(match digits.as_str() {
        "NaN" => "\"NaN\"",
        "inf" => "\"Infinity\"",
        "-inf" => "\"-Infinity\"",
        digits => digits,
    });
}

/// Blanks out the comments in `text`, so that line and column numbers in errors stay correct.
pub(crate) fn blank_comments(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    while let Some(character) = rest.next() {
        match (character, rest.peek()) {
            ('"' | '\'', _) => {
                out.push(character);
                while let Some(inner) = rest.next() {
                    out.push(inner);
                    if inner == character || inner == '\n' {
                        break;
                    }
                    out.extend(rest.next_if(|next| inner == '\\' && *next != '\n'));
                }
            }
            ('/', Some('/')) | ('#', _) => while rest.next_if(|next| *next != '\n').is_some() {},
            ('/', Some('*')) => {
                rest.next();
                out.push_str("   ");
                loop {
                    match rest.next() {
                        Some('*') if rest.next_if_eq(&'/').is_some() => break out.push(' '),
                        Some(inner) => out.push(if inner == '\n' { inner } else { ' ' }),
                        // Keep an unterminated comment, so that the parser rejects it.
                        None => break out.push_str("/*"),
                    }
                }
            }
            _ => out.push(character),
        }
    }
    out
}
