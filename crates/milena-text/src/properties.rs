//! Reads the format of `java.util.Properties`, as Kafka does.

use std::iter;

/// A key and its value.
#[non_exhaustive]
pub struct Entry {
    /// The 1-based number of the entry's first line.
    pub line: usize,
    /// The key.
    pub key: String,
    /// The value, without surrounding whitespace.
    pub value: String,
}

/// An invalid escape sequence. The message omits the entry, because it may be a secret.
#[derive(Debug, thiserror::Error)]
#[error("\\u must be followed by 4 hex digits; write a literal backslash as \\\\")]
#[non_exhaustive]
pub struct InvalidEscape {
    /// The 1-based number of the entry's first line.
    pub line: usize,
}

/// Returns the entries of `text` in order. If a key is repeated, callers must use its last value.
pub fn parse(text: &str) -> impl Iterator<Item = Result<Entry, InvalidEscape>> {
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
        Some(entry.ok_or(InvalidEscape { line }))
    })
}

/// Decodes a text file from UTF-8, UTF-16 (which Windows shells write), or Latin-1 (which Java reads).
#[must_use]
pub fn decode(bytes: &[u8]) -> String {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().map(|pair| unit(*pair)).collect();
        String::from_utf16_lossy(&units)
    };
    match bytes {
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        // Without a byte order mark, detect UTF-16 from the first character, which is ASCII.
        [1..=127, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=127, ..] => utf16(bytes, u16::from_be_bytes),
        _ => match str::from_utf8(bytes) {
            Ok(text) => text.trim_start_matches('\u{feff}').to_owned(),
            Err(_) => bytes.iter().copied().map(char::from).collect(),
        },
    }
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
