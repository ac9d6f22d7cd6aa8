//! Finds the objects in concatenated JSON that arrives in pieces. Does no I/O.

use bytes::{Buf as _, Bytes};
use serde::de::IgnoredAny;

use crate::{RestError, request::NOT_AN_OBJECT};

#[derive(Default)]
pub(crate) struct Splitter {
    /// The start of an object whose end has not arrived yet.
    partial: Vec<u8>,
    depth: usize,
    is_quoted: bool,
    is_escaped: bool,
}

impl Splitter {
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.partial.len()
    }

    /// Consumes `input` up to the end of the next object, and returns the object if it is complete. After an
    /// error, the start of the next object is unknown.
    pub(crate) fn next_object(&mut self, input: &mut Bytes) -> Result<Option<String>, RestError> {
        if self.partial.is_empty() {
            skip_separators(input);
            if input.first().is_some_and(|first| *first != b'{') {
                return Err(RestError::bad_request(NOT_AN_OBJECT));
            }
        }
        let end = input.iter().position(|byte| self.ends_object(*byte));
        self.partial.extend_from_slice(&input.split_to(end.map_or(input.len(), |end| end + 1)));
        if end.is_none() {
            return Ok(None);
        }
        let text = String::from_utf8(std::mem::take(&mut self.partial)).map_err(RestError::bad_request)?;
        serde_json::from_str::<IgnoredAny>(&text).map_err(RestError::bad_request)?;
        Ok(Some(text))
    }

    fn ends_object(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' => self.is_escaped = self.is_quoted,
            b'"' => self.is_quoted = !self.is_quoted,
            b'{' if !self.is_quoted => self.depth += 1,
            b'}' if !self.is_quoted => self.depth -= 1,
            _ => {}
        }
        self.depth == 0
    }
}

/// Skips whitespace and the bytes of a byte order mark.
pub(crate) fn skip_separators(input: &mut Bytes) {
    input.advance(input.iter().take_while(|byte| " \t\r\n\u{feff}".as_bytes().contains(byte)).count());
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};
    use serde_json::json;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn chunk_boundaries_do_not_matter(texts in prop::collection::vec(r#"[ ü{}"\\]{0,6}"#, 0..4), size in 1..40_usize) {
            let objects = Vec::from_iter(texts.iter().map(|text| json!({ "a": [{ text: text }] }).to_string()));
            let (mut splitter, mut found) = (Splitter::default(), Vec::new());
            for mut chunk in objects.join("\r\n").as_bytes().chunks(size).map(Bytes::copy_from_slice) {
                found.extend(std::iter::from_fn(|| splitter.next_object(&mut chunk).unwrap()));
            }
            prop_assert_eq!((found, splitter.buffered_bytes()), (objects, 0));
        }
    }
}
