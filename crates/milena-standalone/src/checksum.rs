//! The checksum comment of an object's file, which reveals both damage and edits (safety rule 25).

use milena_records::crc32c;
use serde_json::Value;

use super::yaml;

/// Last line of an editable file, which tells a truncation from the deletion of the last entry.
pub(crate) const END: &str = "# end of file\n";

/// The text of an object's file, without its checksum comment.
pub(crate) struct ObjectText {
    /// The value in the comment. Files in JSON and those of releases up to 0.2.0 have none.
    pub checksum: Option<String>,
    pub body: String,
}

impl ObjectText {
    /// Decodes a file, with any line endings. Bytes that do not decode count as damage, even in a comment.
    pub(crate) fn parse(bytes: &[u8]) -> Result<ObjectText, String> {
        let text = milena_text::decode(bytes).strict().map_err(|error| error.to_string())?;
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let (mut checksum, mut body) = (None, String::with_capacity(text.len()));
        for line in text.split_inclusive('\n') {
            match line.strip_prefix('#').and_then(|comment| comment.trim_start().strip_prefix("crc32c:")) {
                Some(value) if checksum.is_none() => checksum = Some(value.trim().to_owned()),
                _ => body.push_str(line),
            }
        }
        match body.trim().is_empty() {
            true => Err("it is empty".to_owned()),
            false => Ok(ObjectText { checksum, body }),
        }
    }

    /// Returns whether the checksum matches the body.
    pub(crate) fn is_intact(&self) -> bool {
        self.checksum == Some(checksum(&self.body))
    }

    /// Returns the body as Milena wrote it, if only formatting and comments have changed since.
    pub(crate) fn undo_formatting(&self) -> Option<String> {
        let original = yaml::write(&yaml::read::<Value>(&self.body).ok()?).ok()?;
        [format!("{original}{END}"), original].into_iter().find(|text| self.checksum == Some(checksum(text)))
    }
}

/// Prepends the checksum comment. JSON gets none, because other programs may parse those files.
pub(crate) fn with_checksum(body: &str) -> String {
    if body.starts_with('{') { body.to_owned() } else { format!("#crc32c: {}\n{body}", checksum(body)) }
}

fn checksum(text: &str) -> String {
    format!("{:08x}", crc32c(text.as_bytes()))
}
