//! Converts a schema text to a descriptor.

use std::collections::{BTreeSet, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost::Message;

use super::options::LIST;
use super::raw::Raw;
use crate::Error;
use crate::json::blank_comments;
use crate::limits::shorten;

/// Maximum number of declarations and list items. The parser uses up to a few KiB for each.
const MAX_ELEMENTS: usize = 50_000;

/// Temporary replacement for a hyphen in a package or type name, because the parser rejects hyphens.
const HYPHEN_MARK: &str = "__x2d__";
/// Temporary prefix for a part of a package or type name that starts with a digit, which the parser would
/// reject.
const DIGIT_MARK: &str = "__x30__";

/// A `FileDescriptorProto`, and the details of the text that it does not preserve.
#[derive(Default)]
pub(crate) struct Source {
    pub descriptor: Vec<u8>,
    pub is_text: bool,
    /// Whether the `.proto` text has a `syntax` statement. The descriptor does not show this for proto2,
    /// because it omits the syntax even if the text states it.
    pub names_syntax: bool,
    /// The descriptor paths of the items that continue a `reserved` or `extensions` statement, such as the
    /// `2` in `reserved 1, 2;`. The descriptor itself does not record which items were in the same statement.
    pub continuations: HashSet<Vec<i32>>,
}

impl Source {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        // A `.proto` file is never valid Base64, because it contains a brace or a semicolon.
        if let Ok(descriptor) = STANDARD_NO_PAD.decode(text.trim().trim_end_matches('='))
            && Raw::parse(&descriptor).is_ok()
        {
            return Ok(Self { descriptor, ..Self::default() });
        }
        let text = adapt_dialect(&blank_comments(text));
        if text.matches([';', ',', '{']).count() > MAX_ELEMENTS {
            return Err(Error(format!(
                "the schema has more than {MAX_ELEMENTS} declarations and list items"
            )));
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
        // Find the items of `reserved` and `extensions` lists that are in the same statement as the item
        // before them. `starts` is sorted by descriptor path, so the loop visits the items of each list in
        // order, with each item's children in between.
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

/// Rewrites syntax that Confluent's parser accepts and `protox-parse` rejects.
///
/// - A list as an option value is wrapped in braces.
/// - Options of `extensions` are dropped. They do not affect records, and the parser would copy them for each range.
/// - Package and type names are escaped with [`escape_name`].
fn adapt_dialect(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    // One entry per `[` that is still open: whether it starts a list value that was wrapped in braces.
    let mut brackets = Vec::new();
    let (mut statement, mut last, mut quote, mut is_escaped, mut is_dropping) = (0, ' ', None, false, false);
    let (mut word_start, mut follows_package) = (0, false);
    for character in text.chars() {
        let is_in_word = quote.is_none() && (character.is_ascii_alphanumeric() || "_.-".contains(character));
        if !is_in_word && word_start < out.len() {
            let word = out.split_off(word_start);
            out +=
                &if follows_package || is_qualified_name(&word) { escape_name(&word) } else { word.clone() };
            follows_package = word == "package";
        }
        follows_package &= is_in_word || character.is_whitespace();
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
        word_start = if is_in_word { word_start } else { out.len() };
        is_dropping &= !brackets.is_empty();
        last = if character.is_whitespace() { last } else { character };
    }
    out
}

/// Returns whether `word` is a name with dots, as opposed to a number such as `-1.e5`.
fn is_qualified_name(word: &str) -> bool {
    word.contains('.') && word.trim_end_matches(['f', 'F']).parse::<f64>().is_err()
}

/// Escapes hyphens and leading digits in the parts of a name. Kafka Connect derives packages such as `my-db.2024_orders` from
/// topic names.
fn escape_name(name: &str) -> String {
    let escape = |part: &str| {
        let prefix = if part.starts_with(char::is_numeric) { DIGIT_MARK } else { "" };
        prefix.to_owned() + &part.replace('-', HYPHEN_MARK)
    };
    name.split('.').map(escape).collect::<Vec<_>>().join(".")
}

/// Reverses [`escape_name`].
pub(crate) fn unescape_name(name: String) -> String {
    if name.contains("__x") { name.replace(HYPHEN_MARK, "-").replace(DIGIT_MARK, "") } else { name }
}

fn is_extension_range(statement: &str) -> bool {
    let mut words = statement.split_whitespace();
    words.next() == Some("extensions") && words.next().is_some_and(|word| word.starts_with(char::is_numeric))
}
