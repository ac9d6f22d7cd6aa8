//! Filters records by substring. The search text is literal, never a pattern.

use bytes::Bytes;
use milena_admin::Record;
use regex::bytes::{Regex, RegexBuilder};

use crate::response::ApiError;

/// Maximum size of a compiled search text in bytes, which is enough for thousands of characters.
const MAX_PATTERN_BYTES: usize = 1 << 20;

/// Case-insensitive substrings that a record must contain.
pub(crate) struct Filter {
    key: Option<Regex>,
    value: Option<Regex>,
    header: Option<Regex>,
}

impl Filter {
    /// Creates a filter on the key, the value, and the name or value of any header.
    pub(crate) fn new(
        key: Option<&str>,
        value: Option<&str>,
        header: Option<&str>,
    ) -> Result<Filter, ApiError> {
        Ok(Filter { key: literal(key)?, value: literal(value)?, header: literal(header)? })
    }

    /// Returns whether the record matches all conditions.
    pub(crate) fn takes(&self, record: &Record) -> bool {
        let has = |wanted: &Option<Regex>, bytes: Option<&Bytes>| {
            wanted.as_ref().is_none_or(|wanted| bytes.is_some_and(|bytes| wanted.is_match(bytes)))
        };
        let header = self.header.as_ref().is_none_or(|wanted| {
            record.headers.iter().any(|header| {
                wanted.is_match(header.key.as_bytes())
                    || header.value.as_ref().is_some_and(|value| wanted.is_match(value))
            })
        });
        has(&self.key, record.key.as_ref()) && has(&self.value, record.value.as_ref()) && header
    }
}

fn literal(text: Option<&str>) -> Result<Option<Regex>, ApiError> {
    let literal = |text| {
        RegexBuilder::new(&regex::escape(text)).case_insensitive(true).size_limit(MAX_PATTERN_BYTES).build()
    };
    text.map(literal).transpose().map_err(|_| ApiError::bad_request("the search text is too long"))
}

#[cfg(test)]
mod tests {
    use milena_admin::Header;

    use super::*;

    #[test]
    fn search_text_is_matched_literally() {
        let record = Record {
            partition: 0,
            offset: 0,
            timestamp: None,
            key: Some(Bytes::from_static(b"order-1")),
            value: Some(Bytes::from("\u{0}{\"Größe\": \"a.b(c\"}")),
            headers: vec![Header { key: "Trace".to_owned(), value: Some(Bytes::from_static(b"\xff42")) }],
        };
        let takes = |key, value, header| Filter::new(key, value, header).unwrap().takes(&record);
        assert!(takes(None, None, None));
        assert!(takes(Some("ORDER"), Some("a.b(c"), Some("trace")));
        assert!(takes(None, Some("GRÖSSE"), None) || takes(None, Some("GRÖßE"), None));
        assert!(takes(None, None, Some("42")));
        assert!(!takes(None, Some("a.*c"), None));
        assert!(!takes(Some("order-2"), None, None));
    }
}
