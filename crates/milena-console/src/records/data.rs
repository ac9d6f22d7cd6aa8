//! Represents record bytes in JSON: as text if they are UTF-8, otherwise as base64.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::Serialize;

/// A key, a value or a header's value.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Data {
    /// Full size in bytes.
    size: usize,
    #[serde(flatten)]
    content: Content,
    /// Whether `content` is truncated.
    cut: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Content {
    Text(String),
    Base64(String),
}

impl Data {
    /// Keeps at most the first `most` bytes.
    pub(crate) fn new(bytes: Option<&Bytes>, most: usize) -> Option<Data> {
        let bytes = bytes?;
        let visible = bytes.get(..most).unwrap_or(bytes);
        let content = match str::from_utf8(bytes) {
            // Drop a character that the truncation splits.
            Ok(_) => Content::Text(visible.utf8_chunks().next().map_or("", |chunk| chunk.valid()).to_owned()),
            Err(_) => Content::Base64(STANDARD.encode(visible)),
        };
        Some(Data { size: bytes.len(), content, cut: visible.len() < bytes.len() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_text_and_everything_else_base64() {
        let json = |bytes: &'static [u8], most| {
            serde_json::to_string(&Data::new(Some(&Bytes::from_static(bytes)), most)).unwrap()
        };
        assert_eq!(json("a\u{0}é".as_bytes(), 9), r#"{"size":4,"text":"a\u0000é","cut":false}"#);
        assert_eq!(json("a\u{0}é".as_bytes(), 3), r#"{"size":4,"text":"a\u0000","cut":true}"#);
        assert_eq!(json(b"\xff\x00", 9), r#"{"size":2,"base64":"/wA=","cut":false}"#);
        assert_eq!(json(b"", 9), r#"{"size":0,"text":"","cut":false}"#);
        assert_eq!(Data::new(None, 9), None);
    }
}
