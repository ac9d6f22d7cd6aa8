//! Checks that a YAML text fits in memory before `serde_yaml` deserializes it, and streams YAML with line numbers. No I/O.
//!
//! `serde_yaml` limits how often aliases are followed but not how much they expand to, so a few kilobytes can stand for
//! gigabytes. It also buffers all events of a document, which takes a hundred times the length of a dense text.
//!
//! - [`decode`] turns a file into text.
//! - [`check`] checks a whole file, and [`Budget`] checks the documents of a file one by one. Call either before
//!   `serde_yaml`. Neither builds the document's tree.
//! - [`limit_memory`] sets the limit for the process. [`Budget::for_stored_file`] ignores it, so that files that Milena has
//!   stored stay readable under a lower limit.
//! - [`Events`] streams each [`Event`] with its line number, and does not expand aliases.

mod events;
mod expansion;

use std::sync::OnceLock;

use serde::de::{Error as _, IgnoredAny};
use serde_yaml::Error;

pub use events::{Event, Events, SyntaxError};

/// Bytes of memory that any YAML file may expand to, regardless of its length.
const BASE_ALLOWANCE: usize = 32 << 20;
/// Bytes of memory that parsing may use per byte of YAML text, in addition to `BASE_ALLOWANCE`. This is
/// enough for any YAML without aliases.
const ALLOWANCE_PER_BYTE: usize = 256;
/// Estimated bytes per node for the parser's events and the deserialized value.
const BYTES_PER_NODE: usize = 256;

static LIMIT: OnceLock<usize> = OnceLock::new();

/// Sets the memory that one document may take in this process. Only the first call has an effect.
pub fn limit_memory(bytes: usize) {
    LIMIT.get_or_init(|| bytes);
}

/// Returns the limit that [`limit_memory`] has set in bytes, or `usize::MAX`.
pub fn memory_limit() -> usize {
    LIMIT.get().copied().unwrap_or(usize::MAX)
}

/// Decodes a YAML file.
///
/// # Errors
/// Text outside the comments does not decode, or the file contains NUL.
pub fn decode(bytes: &[u8]) -> Result<String, crate::Error> {
    let text = crate::decode(bytes);
    if text.is_lossless() || text.lossy().contains('\0') {
        return text.strict();
    }
    let mut last_line = 1;
    for event in Events::new(text.lossy()) {
        let Ok((event, line)) = event else {
            // After a syntax error, values cannot be told from comments.
            let mut rest = text.lossy().lines().zip(1..).filter(|(_, line)| *line >= last_line);
            rest.try_for_each(|(value, line)| text.check(value, line))?;
            break;
        };
        if let Event::Scalar { text: value, .. } = event {
            text.check(&value, line)?;
        }
        last_line = line;
    }
    Ok(text.text)
}

/// Checks that a whole YAML file can be deserialized within its memory budget.
///
/// # Errors
/// As [`Budget::check`].
pub fn check(text: &str) -> Result<(), Error> {
    Budget::for_file(text).check(text)
}

/// The memory that parsing the documents of one YAML file may use.
#[derive(Debug)]
pub struct Budget {
    /// The memory limit in bytes. Each document's parsed tree must fit in it. Separately, the keys and values
    /// of all documents that use YAML aliases (`content`) must fit in it together.
    limit: usize,
    /// Total bytes of the YAML keys and values checked so far. The total spans all documents of the file,
    /// because the deserialized objects keep these strings after each document's parsed tree is dropped.
    content: usize,
}

impl Budget {
    /// Creates the budget for a file, within the memory limit of the process.
    pub fn for_file(text: &str) -> Budget {
        Budget::within(text, memory_limit())
    }

    /// Creates a memory budget that depends only on the file's length and ignores [`limit_memory`]. Use it
    /// for files that Milena has already stored, because they must stay readable even if the memory limit is
    /// lowered.
    pub fn for_stored_file(text: &str) -> Budget {
        Budget::within(text, usize::MAX)
    }

    fn within(text: &str, memory: usize) -> Budget {
        let allowance = text.len().saturating_mul(ALLOWANCE_PER_BYTE).saturating_add(BASE_ALLOWANCE);
        Budget { limit: allowance.min(memory), content: 0 }
    }

    /// Checks one or more documents of the file, without building their trees.
    ///
    /// # Errors
    /// Fails if the documents exceed the memory budget, or if they have aliases and are not valid YAML.
    pub fn check(&mut self, text: &str) -> Result<(), Error> {
        let is_json = || serde_json::from_str::<IgnoredAny>(text).is_ok();
        if !self.fits_without_aliases(text) {
            return Err(Error::custom(format_args!(
                "the document is too large: parsing it needs more than the memory limit of {} MiB for YAML; \
                 split it into several documents with `---`",
                self.limit >> 20
            )));
        }
        if text.contains('*') && !is_json() { expansion::check(text, self) } else { Ok(()) }
    }

    fn fits_without_aliases(&self, text: &str) -> bool {
        // Subtract the worst-case memory of YAML tags (`!name`) from the limit. A `%TAG` directive defines a
        // prefix, which the parser may copy into every tag.
        let prefix = text.split("%TAG").skip(1).filter_map(|rest| rest.lines().next()).map(str::len).max();
        let tags = prefix.map_or(0, |length| length.saturating_mul(text.matches('!').count()));
        let max_nodes = self.limit.saturating_sub(tags).saturating_sub(text.len()) / BYTES_PER_NODE;
        // Each YAML indicator character starts up to three nodes: a mapping, its key and its value.
        let indicators = text.bytes().filter(|byte| b":,-?[{".contains(byte)).count();
        if indicators.saturating_mul(3) < max_nodes {
            return true;
        }
        // Counting indicator characters overestimates the nodes if strings contain such characters, as an
        // embedded schema does. Count the nodes exactly with a streaming parser.
        let mut nodes = 0;
        Events::new(text).all(|event| {
            match event {
                Ok((Event::MappingStart(..), _)) => nodes += 3,
                Ok((Event::Scalar { .. } | Event::SequenceStart(_) | Event::Alias(_), _)) => nodes += 1,
                Ok(_) => {}
                Err(_) => return false,
            }
            nodes < max_nodes
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(item: &str, count: usize) -> String {
        format!("[{}]", vec![item; count].join(","))
    }

    fn refusal(text: &str, memory: usize) -> String {
        Budget::within(text, memory).check(text).unwrap_err().to_string()
    }

    #[test]
    fn aliases_that_expand_too_far_are_refused() {
        let long_string = format!("a: &a {}\nb: {}", "x".repeat(25_000), list("*a", 10_000));
        let long_list = format!("a: &a {}\nb: {}", list("0", 10_000), list("*a", 10_000));
        let tagged = format!("a: &a !t {{k: {}}}\nb: {}", "x".repeat(25_000), list("*a", 10_000));
        for text in [long_string, long_list, tagged] {
            let message = refusal(&text, usize::MAX);
            assert!(message.contains("aliases expand") && message.contains(" MiB"), "{message}");
        }
    }

    #[test]
    fn documents_of_a_file_share_the_budget() {
        let document = format!("a: &a {}\nb: {}\n", "x".repeat(10_000), list("*a", 100));
        let mut budget = Budget::within(&document, 8 << 20);
        assert_eq!((0..20).take_while(|_| budget.check(&document).is_ok()).count(), 8);
    }

    #[test]
    fn dense_documents_and_tag_prefixes_are_refused() {
        assert!(refusal(&list("0", 100_000), 8 << 20).contains("memory limit of 8 MiB"));
        let tags = format!("%TAG !e! tag:{}\n---\n{}", "x".repeat(20_000), list("!e!a 0", 1_000));
        assert!(refusal(&tags, 8 << 20).contains("too large"));
    }

    #[test]
    fn ordinary_anchors_and_embedded_schemas_pass() {
        let topics: String = (0..2_000).map(|n| format!("- {{name: t{n}, config: {{<<: *d}}}}\n")).collect();
        check(&format!("defaults: &d {{retention.ms: 1, cleanup.policy: compact}}\nitems:\n{topics}"))
            .unwrap();
        let schema = format!("topics: ['*']\nschema: |\n  {}\n", list("{\"a\":1}", 50_000));
        Budget::within(&schema, 8 << 20).check(&schema).unwrap();
        check("{\n\t\"topics\": [\"*\"]\n}").unwrap();
        check("# only a comment with *\n").unwrap();
    }
}
