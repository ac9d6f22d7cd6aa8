//! Decodes text files in UTF-8, or in UTF-16 as Windows tools write it.

/// An encoding error.
#[derive(Debug, PartialEq, Eq)]
pub struct EncodingError {
    /// Line number, starting at 1.
    pub line: usize,
    /// What is wrong, and what to do.
    pub message: String,
}

/// Decodes a file and strips its byte order mark. UTF-16 without one is detected from the first character,
/// which is ASCII in YAML.
///
/// # Errors
/// The file contains an invalid byte sequence.
pub fn decode(bytes: Vec<u8>) -> Result<String, EncodingError> {
    match bytes.as_slice() {
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        [first, 0, ..] if *first > 0 => utf16(&bytes, u16::from_le_bytes),
        [0, first, ..] if *first > 0 => utf16(&bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] => utf8(text.to_vec()),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, EncodingError> {
    String::from_utf8(bytes).map_err(|error| {
        let before = error.as_bytes().get(..error.utf8_error().valid_up_to()).unwrap_or_default();
        encoding_error(before.iter().filter(|byte| **byte == b'\n').count(), "UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match character {
            Ok(character) => text.push(character),
            Err(_) => return Err(encoding_error(text.matches('\n').count(), "UTF-16")),
        }
    }
    if rest.is_empty() { Ok(text) } else { Err(encoding_error(text.matches('\n').count(), "UTF-16")) }
}

fn encoding_error(lines_before: usize, encoding: &str) -> EncodingError {
    let message = format!("the text is not valid {encoding}; save the file as UTF-8");
    EncodingError { line: lines_before + 1, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two lines, the first with characters of 1, 2 and 4 bytes.
    const TEXT: &str = "# für 🦀\nkind: KafkaTopic\n";

    fn utf16(order: fn(u16) -> [u8; 2], mark: bool) -> Vec<u8> {
        let mark = if mark { "\u{feff}" } else { "" };
        format!("{mark}{TEXT}").encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn text_is_read_as_it_was_saved() {
        for mark in [true, false] {
            assert_eq!(decode(utf16(u16::to_le_bytes, mark)).as_deref(), Ok(TEXT), "little endian, {mark}");
            assert_eq!(decode(utf16(u16::to_be_bytes, mark)).as_deref(), Ok(TEXT), "big endian, {mark}");
        }
        assert_eq!(decode(TEXT.into()).as_deref(), Ok(TEXT));
        assert_eq!(decode(format!("\u{feff}{TEXT}").into()).as_deref(), Ok(TEXT));
        for short in ["", "a", "é"] {
            assert_eq!(decode(short.into()).as_deref(), Ok(short));
        }
    }

    #[test]
    fn encoding_error_names_its_line() {
        let line = |bytes: Vec<u8>| decode(bytes).unwrap_err().line;
        assert_eq!(line(b"a\n# f\xfcr\n".to_vec()), 2, "a code page of Windows");
        let whole = utf16(u16::to_le_bytes, true);
        assert_eq!(line([whole.as_slice(), b"x"].concat()), 3, "half a character");
        assert_eq!(line([whole.as_slice(), &[0x00, 0xd8]].concat()), 3, "half a pair");
    }
}
