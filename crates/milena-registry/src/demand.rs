//! Whether a topic that demands schemas takes the one that a record names.

use std::sync::Arc;

use crate::{Registry, definition::Version, subject::DEFAULT_CONTEXT};

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaId {
    /// Before its payload.
    Id(i32),
    /// In a header.
    Guid([u8; 16]),
}

/// Which subject has to know the schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// `TOPIC-key` or `TOPIC-value`.
    TopicName,
    /// The full name of the record's type.
    RecordName,
    /// `TOPIC-`, then that name.
    TopicRecordName,
}

impl Registry {
    /// Whether the schema is a live version of the subject that `strategy` gives. `part` is `key` or `value`.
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

    /// Whether a schema is that of records of this name. A Protobuf file is that of each of its messages.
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
