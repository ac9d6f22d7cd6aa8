//! JSON as keys and values that name a schema.

use bytes::Bytes;
use milena_schemas::{Format, Schema};
use serde_json::Value;

use super::{Part, SubjectVersion};
use crate::{Cluster, Error, Result};

/// Which schema a part of records is written by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChoice {
    /// The latest of the topic's subject, if it has one.
    OfTopic,
    /// That version of a subject, or its latest.
    Version(String, Option<i32>),
    /// The one with this id.
    Id(i32),
}

/// Writes by one schema.
pub struct Encoder {
    schema: Schema,
    id: i32,
    /// What messages call the schema.
    name: String,
}

impl Encoder {
    /// Asks for the schema. None where the topic's own is wanted, and there is none.
    ///
    /// # Errors
    /// The registry cannot be asked, or lacks a schema that is named.
    pub async fn find(
        cluster: &Cluster,
        topic: &str,
        part: Part,
        choice: &SchemaChoice,
    ) -> Result<Option<Encoder>> {
        let is_named = *choice != SchemaChoice::OfTopic;
        let Some(registry) = cluster.find_registry(is_named).await? else {
            return if is_named { Err(Error::Missing("schema registry".to_owned())) } else { Ok(None) };
        };
        let own = part.subject(topic);
        let found = match choice {
            SchemaChoice::OfTopic => registry.find_version(&own, None).await?,
            SchemaChoice::Version(subject, version) => Some(registry.version(subject, *version).await?),
            SchemaChoice::Id(id) => {
                let text = registry.schema_by_id(*id, Some(&own)).await?;
                let schema = registry.parse(&own, &text, &[]).await?;
                return Ok(Some(Encoder { schema, id: *id, name: format!("the schema with id {id}") }));
            }
        };
        let Some(SubjectVersion { subject, version, id, text, .. }) = found else { return Ok(None) };
        let schema = registry.parse(&subject, &text, &[]).await?;
        Ok(Some(Encoder { schema, id, name: format!("version {version} of subject {subject}") }))
    }

    /// Whether it is a file of Protobuf, which may have several messages.
    #[must_use]
    pub fn is_protobuf(&self) -> bool {
        self.schema.format() == Format::Protobuf
    }

    /// Encodes JSON as a complete key or value. If the schema describes strings, the quotes may be omitted. `message` selects a
    /// message of a Protobuf file other than the first.
    ///
    /// # Errors
    /// Returns the reason if the input does not match the schema.
    pub fn encode(&self, typed: &[u8], message: Option<&str>) -> std::result::Result<Bytes, String> {
        let refused = |why: &dyn std::fmt::Display| format!("does not fit {}: {why}", self.name);
        let text = str::from_utf8(typed).map_err(|_| refused(&"it is no text, and so no JSON"))?;
        match self.schema.encode(self.id, text, message) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) if !self.schema.accepts_unquoted(text) => Err(refused(&error)),
            Err(error) => {
                let quoted = self.schema.encode(self.id, &Value::from(text).to_string(), message);
                quoted.map(Bytes::from).map_err(|_| refused(&error))
            }
        }
    }
}
