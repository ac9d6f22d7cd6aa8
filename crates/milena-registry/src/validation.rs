//! Schema ID validation: checks that the schema of a record is registered for its topic.

use std::sync::Arc;

use crate::{Registry, definition::Version, subject::DEFAULT_CONTEXT};

/// The schema identifier of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaId {
    /// A schema ID from the prefix of the record's key or value.
    Id(i32),
    /// A schema GUID from a record header.
    Guid([u8; 16]),
}

/// The subject name strategy, which selects the subject that must contain the schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// `TOPIC-key` or `TOPIC-value`.
    TopicName,
    /// The subject is the full name of the record's type (Confluent's `RecordNameStrategy`).
    RecordName,
    /// `TOPIC-`, followed by the full name of the record's type.
    TopicRecordName,
}

impl Registry {
    /// Returns whether the schema is registered, and not soft-deleted, under the subject that `strategy`
    /// selects. `part` is `key` or `value`.
    pub fn knows(&self, schema: SchemaId, topic: &str, part: &str, strategy: Strategy) -> bool {
        let prefix = match strategy {
            Strategy::TopicName => {
                let subject = self.resolve_alias(format!("{topic}-{part}"));
                let is_it = |version: &Version| match schema {
                    SchemaId::Id(id) => version.id == id,
                    SchemaId::Guid(guid) => version.guid == u128::from_be_bytes(guid),
                };
                return self.versions(&subject).iter().rev().any(|it| !it.is_deleted && is_it(it));
            }
            Strategy::RecordName => String::new(),
            Strategy::TopicRecordName => format!("{topic}-"),
        };
        let fits = |version: &Arc<Version>| {
            let name = version.subject.strip_prefix(&prefix);
            !version.is_deleted && name.is_some_and(|name| self.defines(version, name))
        };
        match schema {
            SchemaId::Id(id) => self.with_id(DEFAULT_CONTEXT, id).any(fits),
            SchemaId::Guid(guid) => self.with_guid(u128::from_be_bytes(guid)).any(fits),
        }
    }

    /// Returns whether the schema defines the record type `name`. A Protobuf file defines each of its messages.
    fn defines(&self, version: &Version, name: &str) -> bool {
        let Some(first) = version.summary(self).and_then(|summary| summary.name.as_deref()) else {
            return false;
        };
        let package = first.trim_end_matches(|c| c != '.');
        let is_message = |path: &str| {
            path.split('.').all(|message| version.definition.text.contains(&format!("message {message} {{")))
        };
        first == name
            || (version.definition.kind == "PROTOBUF" && name.strip_prefix(package).is_some_and(is_message))
    }
}
