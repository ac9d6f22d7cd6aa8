//! From a schema's text to a descriptor.

use std::collections::{BTreeSet, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost::Message;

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
        let text = blank_comments(text);
        check_size(&text)?;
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

fn check_size(text: &str) -> Result<(), Error> {
    if text.matches([';', ',', '{']).count() > MAX_ELEMENTS {
        return Err(Error(format!("it has more than {MAX_ELEMENTS} declarations and list items")));
    }
    // The parser copies the options of `extensions` for each range.
    for statement in text.split(';') {
        let ranges = statement.split_once('[').and_then(|(before, _)| before.split_once("extensions"));
        if ranges.is_some_and(|(_, ranges)| ranges.matches(',').count() >= 16) {
            return Err(Error("an \"extensions\" with options has more than 16 ranges: split it".to_owned()));
        }
    }
    Ok(())
}
