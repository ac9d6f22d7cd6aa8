//! From a schema's text to a descriptor.

use std::collections::{BTreeSet, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost::Message;

use super::options::LIST;
use super::raw::Raw;
use crate::Error;
use crate::json::blank_comments;
use crate::limits::shorten;

/// The parser takes up to some KiB of memory for each.
const MAX_ELEMENTS: usize = 50_000;

/// A `FileDescriptorProto`, and what only the text can tell.
#[derive(Default)]
pub struct Source {
    pub descriptor: Vec<u8>,
    pub is_text: bool,
    /// A descriptor is silent about proto2, whether the text is or not.
    pub names_syntax: bool,
    /// The paths of reserved numbers, names and extension ranges that share a statement with the one before.
    pub continuations: HashSet<Vec<i32>>,
}

impl Source {
    pub fn parse(text: &str) -> Result<Self, Error> {
        // No `.proto` file is Base64: it has a brace or a semicolon.
        if let Ok(descriptor) = STANDARD_NO_PAD.decode(text.trim().trim_end_matches('='))
            && Raw::parse(&descriptor).is_ok()
        {
            return Ok(Self { descriptor, ..Self::default() });
        }
        let text = adapt_dialect(&blank_comments(text));
        if text.matches([';', ',', '{']).count() > MAX_ELEMENTS {
            return Err(Error(format!("it has more than {MAX_ELEMENTS} declarations and list items")));
        }
        let mut file = protox_parse::parse("", &text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
            Error(format!("{}{}", line.unwrap_or_default(), shorten(&error.to_string(), 300)))
        })?;
        let locations = file.source_code_info.take().unwrap_or_default().location;
        let starts: BTreeSet<_> = locations.iter().map(|at| (at.path.as_slice(), at.span.get(..2))).collect();
        let mut continuations = HashSet::new();
        let mut earlier_items = Vec::new();
        // In the order of their paths, so an item of a list comes after the one before it and all inside that.
        for (path, start) in &starts {
            let Some((index, list)) = path.split_last() else { continue };
            earlier_items.resize(path.len(), None);
            let before = earlier_items.last_mut().and_then(|last| last.replace(*start));
            if let Some(before) = before
                .filter(|before| *index > 0 && before < start && matches!(list.last(), Some(4 | 5 | 9 | 10)))
                && starts.range((list, before)..=(list, *start)).next().is_none()
            {
                continuations.insert(path.to_vec());
            }
        }
        let names_syntax = locations.iter().any(|at| at.path == [12]);
        Ok(Self { descriptor: file.encode_to_vec(), is_text: true, names_syntax, continuations })
    }
}

/// Rewrites two things that the original's parser takes and ours does not. A list as an option's value is put
/// into braces. The options of `extensions` are dropped: they mean nothing to a record, and the parser would copy
/// them for each range.
fn adapt_dialect(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    // For each open bracket: whether it was put into braces.
    let mut brackets = Vec::new();
    let (mut statement, mut last, mut quote, mut is_escaped, mut is_dropping) = (0, ' ', None, false, false);
    for character in text.chars() {
        let mut suffix = "";
        match (quote, character) {
            (Some(open), _) => {
                quote = quote.filter(|_| character != '\n' && (is_escaped || character != open));
                is_escaped = character == '\\' && !is_escaped;
            }
            (None, '"' | '\'') => quote = Some(character),
            (None, ';' | '{' | '}') if brackets.is_empty() => statement = out.len() + 1,
            (None, '[') => {
                if brackets.is_empty() {
                    is_dropping = is_extension_range(out.get(statement..).unwrap_or_default());
                    statement = out.len();
                }
                brackets.push(last == '=' && !is_dropping);
                if brackets.last() == Some(&true) {
                    out.extend(["{", LIST, ":"]);
                }
            }
            (None, ']') if brackets.pop() == Some(true) => suffix = "}",
            _ => {}
        }
        if !is_dropping || character == '\n' {
            out.push(character);
            out.push_str(suffix);
        }
        is_dropping &= !brackets.is_empty();
        last = if character.is_whitespace() { last } else { character };
    }
    out
}

fn is_extension_range(statement: &str) -> bool {
    let mut words = statement.split_whitespace();
    words.next() == Some("extensions") && words.next().is_some_and(|word| word.starts_with(char::is_numeric))
}
