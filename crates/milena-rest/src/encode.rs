//! Converts the keys and values of a produce request to bytes, with schemas from the registry.

use bytes::Bytes;
use milena_admin::{
    Cluster, Error, Header,
    schemas::{Part, Registry, SchemaText},
};
use milena_schemas::{Dialect, Format, Schema, normalize_json};
use serde::Serialize;

use crate::{
    RestError,
    request::{DataRequest, DataType, SubjectStrategy, compact, parse_base64},
};

/// How a key or value was encoded.
#[derive(Clone, Default, Serialize)]
pub(crate) struct DataReport {
    #[serde(rename = "type")]
    kind: Option<DataType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_version: Option<i32>,
    pub size: usize,
}

struct ResolvedSchema {
    schema: Schema,
    id: i32,
    subject: String,
    version: i32,
}

/// Encodes either the keys or the values of one request.
pub(crate) struct DataEncoder<'a> {
    cluster: &'a Cluster,
    topic: &'a str,
    part: Part,
    /// The request for which `schema` was looked up. Consecutive records usually have the same schema.
    last: Option<DataRequest<'a>>,
    schema: Result<Option<ResolvedSchema>, RestError>,
}

impl<'a> DataEncoder<'a> {
    pub(crate) fn new(cluster: &'a Cluster, topic: &'a str, part: Part) -> Self {
        DataEncoder { cluster, topic, part, last: None, schema: Ok(None) }
    }

    /// Returns the bytes and their description, or `None` for a null key or value.
    pub(crate) async fn encode(
        &mut self,
        request: Option<DataRequest<'a>>,
        headers: &[Header],
    ) -> Result<Option<(Bytes, DataReport)>, RestError> {
        let Some(request @ DataRequest { kind, data: Some(data), .. }) = request else { return Ok(None) };
        if self.last.as_ref().map(selector) != Some(selector(&request)) {
            self.schema = self.find_schema(&request).await;
            self.last = Some(request);
        }
        // Equal keys must have equal bytes, which decide the partition and what compaction removes.
        let normalized = || normalize_json(data.get()).map_err(RestError::bad_request);
        let is_key = self.part == Part::Key;
        let text = || {
            serde_json::from_str::<String>(data.get())
                .map_err(|_| RestError::bad_request("data must be a string for this type"))
        };
        let mut report = DataReport { kind: kind.or(Some(DataType::Json)), ..DataReport::default() };
        let bytes = match (self.schema.as_ref().map_err(RestError::clone)?, kind) {
            // Deserializers prefer the header, and would take the schema id prefix for data.
            (Some(_), _) if headers.iter().any(|header| header.key == self.part.header()) => {
                return Err(RestError::bad_request(format!(
                    "data with the header {} must be sent as BINARY",
                    self.part.header()
                )));
            }
            (Some(ResolvedSchema { schema, id, subject, version }), _) => {
                report.kind = Some(DataType::of_schema(schema.format().name()));
                (report.subject, report.schema_id, report.schema_version) =
                    (Some(subject.clone()), Some(*id), Some(*version));
                let mismatch = |error| {
                    RestError::bad_request(format!("data does not match the schema with id {id}: {error}"))
                };
                let key = (is_key && schema.format() == Format::Json).then(normalized).transpose()?;
                schema
                    .encode_as(Dialect::Standard, *id, key.as_deref().unwrap_or(data.get()), None)
                    .map_err(mismatch)?
                    .into()
            }
            (None, Some(DataType::Binary)) => parse_base64(&text()?)?,
            (None, Some(DataType::String)) => text()?.into(),
            (None, _) if is_key => normalized()?.into(),
            (None, _) => compact(data),
        };
        report.size = bytes.len();
        Ok(Some((bytes, report)))
    }

    /// Returns the schema that the request selects. Without a type, that is the topic's latest schema, if it has one.
    async fn find_schema(&self, request: &DataRequest<'_>) -> Result<Option<ResolvedSchema>, RestError> {
        let selectors =
            [request.schema.is_some(), request.schema_id.is_some(), request.schema_version.is_some()];
        let names_schema =
            selectors.contains(&true) || request.subject.is_some() || request.subject_name_strategy.is_some();
        if selectors.iter().filter(|is_set| **is_set).count() > 1 {
            return Err(RestError::bad_request("set only one of schema, schema_id and schema_version"));
        }
        let schema_type = request.kind.and_then(DataType::schema_type);
        if request.kind.is_some() && schema_type.is_none() {
            return if names_schema {
                Err(RestError::bad_request("the types BINARY, STRING and JSON have no schema"))
            } else {
                Ok(None)
            };
        }
        let is_optional = !names_schema && schema_type.is_none();
        let registry = self.cluster.registry().await.map_err(|error| match RestError::from(error) {
            error if is_optional => error.context("data without a type needs the topic's schema"),
            error => error,
        });
        let Some(registry) = registry? else {
            return if is_optional {
                Ok(None)
            } else {
                Err(RestError::bad_request("this cluster has no schema registry"))
            };
        };
        let subject = request.subject.clone().unwrap_or_else(|| self.part.subject(self.topic));
        let text = match (&request.schema, request.schema_id) {
            (Some(schema), _) => {
                let schema_type =
                    schema_type.ok_or_else(|| RestError::bad_request("schema requires a type"))?.to_owned();
                SchemaText { schema_type, schema: schema.clone(), references: None }
            }
            (None, Some(id)) => registry.schema_by_id(id, Some(&subject)).await?,
            (None, None) => {
                let subject = self.subject_for(request, None)?;
                let found = match registry.version(&subject, request.schema_version).await {
                    Err(Error::Missing(_)) if is_optional => return Ok(None),
                    found => found?,
                };
                let schema = parse_schema(&registry, &subject, &found.text, schema_type).await?;
                return Ok(Some(ResolvedSchema { schema, id: found.id, subject, version: found.version }));
            }
        };
        let schema = parse_schema(&registry, &subject, &text, schema_type).await?;
        let subject = self.subject_for(request, schema.name())?;
        let mut found = registry.look_up(&subject, &text, false).await?;
        if found.is_none() && request.schema.is_some() {
            registry.register(&subject, &text, false).await?;
            found = registry.look_up(&subject, &text, false).await?;
        }
        let found = found.ok_or_else(|| {
            RestError::unprocessable(format!("the schema is not a version of the subject {subject}"))
        })?;
        Ok(Some(ResolvedSchema {
            schema,
            id: request.schema_id.unwrap_or(found.id),
            subject,
            version: found.version,
        }))
    }

    fn subject_for(&self, request: &DataRequest<'_>, record_name: Option<&str>) -> Result<String, RestError> {
        match (&request.subject, request.subject_name_strategy, record_name) {
            (Some(subject), ..) => Ok(subject.clone()),
            (_, None | Some(SubjectStrategy::Topic), _) => Ok(self.part.subject(self.topic)),
            (_, Some(SubjectStrategy::Record), Some(name)) => Ok(name.to_owned()),
            (_, Some(SubjectStrategy::TopicRecord), Some(name)) => Ok(format!("{}-{name}", self.topic)),
            _ => Err(RestError::bad_request(
                "this subject_name_strategy requires the schema or schema_id of a named record",
            )),
        }
    }
}

/// Returns the fields that select a schema.
fn selector<'a>(it: &'a DataRequest<'a>) -> impl PartialEq + 'a {
    (it.kind, &it.subject, it.subject_name_strategy, it.schema_id, it.schema_version, &it.schema)
}

async fn parse_schema(
    registry: &Registry,
    subject: &str,
    text: &SchemaText,
    expected_type: Option<&str>,
) -> Result<Schema, RestError> {
    if expected_type.is_some_and(|expected| expected != text.schema_type) {
        return Err(RestError::bad_request(format!(
            "type does not match the schema, which is {}",
            text.schema_type
        )));
    }
    Ok(registry.parse(subject, text, &[]).await?)
}
