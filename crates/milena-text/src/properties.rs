//! Reads the format of `java.util.Properties`, as Kafka does.

use std::iter;

use crate::{Cause, Error};

/// A key and its value.
pub struct Entry {
    /// The 1-based number of the entry's first line.
    pub line: usize,
    /// The key.
    pub key: String,
    /// The value, without surrounding whitespace.
    pub value: String,
}

/// Decodes a file and returns its entries, as [`parse`] does.
///
/// # Errors
/// An entry does not decode, or has an invalid escape sequence.
pub fn read(bytes: &[u8]) -> Result<Vec<Entry>, Error> {
    let text = crate::decode(bytes);
    let checked = parse(text.lossy()).map(|entry| {
        let entry = entry?;
        text.check(&entry.key, entry.line)?;
        text.check(&entry.value, entry.line)?;
        Ok(entry)
    });
    checked.collect()
}

/// Returns the entries of `text` in order. If a key is repeated, callers must use its last value.
pub fn parse(text: &str) -> impl Iterator<Item = Result<Entry, Error>> {
    let mut lines = text.lines().flat_map(|line| line.split('\r')).map(str::trim_start).zip(1..);
    iter::from_fn(move || {
        let (first, line) = lines.find(|(text, _)| !text.is_empty() && !text.starts_with(['#', '!']))?;
        let (mut entry, mut last) = (first.to_owned(), first);
        // An odd number of trailing backslashes continues the line.
        while last.chars().rev().take_while(|letter| *letter == '\\').count() % 2 == 1 {
            entry.pop();
            last = lines.next().map_or("", |(next, _)| next);
            entry.push_str(last);
        }
        let (key, value) = split(&entry);
        // Kafka trims whitespace around a value, even escaped whitespace.
        let value = unescaped(value).map(|value| value.trim_matches(|letter| letter <= ' ').to_owned());
        let entry = unescaped(key).zip(value).map(|(key, value)| Entry { line, key, value });
        Some(entry.ok_or(Error { line, cause: Cause::InvalidEscape }))
    })
}

/// Splits a line into name and value at `=`, `:` or whitespace.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|letter: char| {
        let ends = !escaped && (matches!(letter, '=' | ':') || letter.is_whitespace());
        escaped = letter == '\\' && !escaped;
        ends
    });
    let (name, rest) = end.and_then(|end| line.split_at_checked(end)).unwrap_or((line, ""));
    let rest = rest.trim_start();
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start())
}

/// Resolves escape sequences. Returns `None` if one is invalid.
fn unescaped(text: &str) -> Option<String> {
    let mut letters = text.chars();
    // Java's `\u` escapes are UTF-16 code units, and some characters need two.
    let mut plain: Vec<u16> = Vec::with_capacity(text.len());
    while let Some(letter) = letters.next() {
        let letter = match letter {
            '\\' => match letters.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    let digits: String = letters.by_ref().take(4).collect();
                    plain.push(u16::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 4)?);
                    continue;
                }
                Some(other) => other,
                None => break,
            },
            other => other,
        };
        plain.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&plain).ok()
}
