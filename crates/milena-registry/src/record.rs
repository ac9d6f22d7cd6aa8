//! The records of `_schemas`. Compaction compares keys byte by byte, so keys are serialized exactly as Confluent's
//! registry serializes them.

use serde_json::{Value, json};

use crate::request::{number, text};

/// A record to append to `_schemas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key as JSON.
    pub key: String,
    /// The value as JSON, or `None` for a tombstone.
    pub value: Option<String>,
}

/// The parsed key of a `_schemas` record. An empty subject means the default context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key<'a> {
    Schema(&'a str, i32),
    Config(&'a str),
    Mode(&'a str),
    /// Soft-deletes the versions of a subject up to the version in the value.
    DeleteSubject(&'a str),
    /// Permanently removes a subject's soft-deleted versions.
    ClearSubject(&'a str),
    Context(&'a str),
    /// The key of a NOOP record. Milena stores the highest schema IDs ever assigned in its value, because
    /// compaction removes the records of hard-deleted schemas, and their IDs must not be reused. Other
    /// registries ignore the value.
    Noop,
}

impl<'a> Key<'a> {
    /// Parses a key. Returns `None` for an unknown key type.
    pub(crate) fn read(key: &'a Value) -> Option<Key<'a>> {
        let subject = text(key, "subject").ok()?.unwrap_or_default();
        Some(match text(key, "keytype").ok()?? {
            "SCHEMA" => Key::Schema(subject, number(key, "version").ok()??),
            "CONFIG" => Key::Config(subject),
            "MODE" => Key::Mode(subject),
            "DELETE_SUBJECT" => Key::DeleteSubject(subject),
            "CLEAR_SUBJECT" => Key::ClearSubject(subject),
            "CONTEXT" => Key::Context(text(key, "context").ok()??),
            "NOOP" => Key::Noop,
            _ => return None,
        })
    }

    /// Serializes the key for `_schemas`.
    pub(crate) fn serialize(self) -> String {
        let of_subject = |kind: &str, subject: &str| match subject {
            "" => format!(r#"{{"keytype":"{kind}","magic":0}}"#),
            _ => format!(r#"{{"keytype":"{kind}","subject":{},"magic":0}}"#, json!(subject)),
        };
        match self {
            Key::Schema(subject, version) => {
                format!(
                    r#"{{"keytype":"SCHEMA","subject":{},"version":{version},"magic":1}}"#,
                    json!(subject)
                )
            }
            Key::Config(subject) => of_subject("CONFIG", subject),
            Key::Mode(subject) => of_subject("MODE", subject),
            Key::DeleteSubject(subject) => of_subject("DELETE_SUBJECT", subject),
            Key::ClearSubject(subject) => of_subject("CLEAR_SUBJECT", subject),
            Key::Context(name) => {
                format!(r#"{{"keytype":"CONTEXT","tenant":"default","context":{},"magic":0}}"#, json!(name))
            }
            Key::Noop => of_subject("NOOP", ""),
        }
    }

    /// Returns a `_schemas` record with this key and the given JSON value.
    pub(crate) fn with(self, value: impl Into<Value>) -> Record {
        Record { key: self.serialize(), value: Some(value.into().to_string()) }
    }
}
