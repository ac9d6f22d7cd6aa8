//! Streams a YAML text as events with line numbers.
//!
//! This module uses `granit_parser`; all other code parses YAML with `serde_yaml`. That crate does not work
//! here, because it buffers a whole document before it returns anything, and it exposes neither the position
//! of a node nor the source text of a number.

use std::borrow::Cow;

use granit_parser::{Event as Parsed, Parser, ScalarStyle, StrInput};

/// A node, or the end of a collection or of the text. Anchors are numbered from 1; 0 means that the node has no anchor.
#[derive(Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// A scalar.
    Scalar {
        /// The scalar's text, without quotes and escapes.
        text: Cow<'a, str>,
        /// Whether the scalar's quoting style or tag makes it a string, even if it looks like a number.
        is_string: bool,
        /// The number of the scalar's anchor, or 0 if it has none.
        anchor: usize,
    },
    /// The start of a sequence, with the number of its anchor, or 0 if it has none.
    SequenceStart(usize),
    /// The end of a sequence.
    SequenceEnd,
    /// The start of a mapping, with the number of its anchor, or 0 if it has none.
    MappingStart(usize),
    /// The end of a mapping.
    MappingEnd,
    /// A reference to an anchor, which is not expanded.
    Alias(usize),
    /// The end of the last document.
    StreamEnd,
}

/// Invalid YAML.
#[derive(Debug)]
pub struct SyntaxError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The parser's message.
    pub message: String,
}

/// An iterator over the events of all documents in a text, each with its line number.
pub struct Events<'a>(Parser<'a, StrInput<'a>>);

impl<'a> Events<'a> {
    /// Starts at the beginning of `text`.
    pub fn new(text: &'a str) -> Events<'a> {
        Events(Parser::new_from_str(text))
    }
}

impl<'a> Iterator for Events<'a> {
    type Item = Result<(Event<'a>, usize), SyntaxError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.find_map(|parsed| match parsed {
            Ok((event, span)) => Some(Ok((convert(event)?, span.start.line()))),
            Err(error) => Some(Err(SyntaxError { line: error.marker().line(), message: error.info() })),
        })
    }
}

/// Converts a parser event. Returns `None` for comments and document boundaries.
fn convert(event: Parsed<'_>) -> Option<Event<'_>> {
    Some(match event {
        Parsed::Scalar(text, style, anchor, tag) => {
            let is_string = style != ScalarStyle::Plain || tag.is_some_and(|tag| tag.suffix() == "str");
            Event::Scalar { text, is_string, anchor }
        }
        Parsed::SequenceStart(_, anchor, _) => Event::SequenceStart(anchor),
        Parsed::SequenceEnd => Event::SequenceEnd,
        Parsed::MappingStart(_, anchor, _) => Event::MappingStart(anchor),
        Parsed::MappingEnd => Event::MappingEnd,
        Parsed::Alias(anchor) => Event::Alias(anchor),
        Parsed::StreamEnd => Event::StreamEnd,
        _ => return None,
    })
}
