//! Converts the keys and values of a produce request to bytes, with schemas from the registry.

use bytes::Bytes;
use milena_admin::{
    Cluster, Error,
    schemas::{Part, Registry, SchemaText},
};
use milena_schemas::Schema;
use serde::Serialize;

use crate::{
    RestError,
    request::{DataRequest, DataType, SubjectStrategy, compact, parse_base64},
};

/// How a key or value was encoded.
#[derive(Clone, Default, Serialize)]
pub struct DataReport {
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
    version: Option<i32>,
}

/// Encodes either the keys or the values of one request.
pub struct DataEncoder<'a> {
    cluster: &'a Cluster,
    topic: &'a str,
    part: Part,
    /// The request for which `schema` was looked up. Consecutive records usually have the same schema.
    last: Option<&'a DataRequest<'a>>,
    schema: Option<ResolvedSchema>,
}

impl<'a> DataEncoder<'a> {
    pub fn new(cluster: &'a Cluster, topic: &'a str, part: Part) -> Self {
        DataEncoder { cluster, topic, part, last: None, schema: None }
    }

    /// Returns the bytes and their description, or `None` for a null key or value.
    pub async fn encode(
        &mut self,
        request: Option<&'a DataRequest<'a>>,
    ) -> Result<Option<(Bytes, DataReport)>, RestError> {
        let Some((request, data)) = request.and_then(|request| Some((request, request.data?))) else {
            return Ok(None);
        };
        let selector = |it: &'a DataRequest<'a>| {
            (it.kind, &it.subject, it.subject_name_strategy, it.schema_id, it.schema_version, &it.schema)
        };
        if self.last.map(selector) != Some(selector(request)) {
            self.schema = self.find_schema(request).await?;
            self.last = Some(request);
        }
        let text = || {
            serde_json::from_str::<String>(data.get())
                .map_err(|_| RestError::bad_request("data must be a string for this type"))
        };
        let mut report = DataReport { kind: request.kind.or(Some(DataType::Json)), ..DataReport::default() };
        let bytes = match (&self.schema, request.kind) {
            (Some(ResolvedSchema { schema, id, subject, version }), _) => {
                report.kind = Some(DataType::of_schema(schema.format().name()));
                (report.subject, report.schema_id, report.schema_version) =
                    (Some(subject.clone()), Some(*id), *version);
                let mismatch = |error| {
                    RestError::bad_request(format!("data does not match the schema with id {id}: {error}"))
                };
                schema.encode(*id, data.get(), None).map_err(mismatch)?.into()
            }
            (None, Some(DataType::Binary)) => parse_base64(&text()?)?,
            (None, Some(DataType::String)) => text()?.into(),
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
        let Some(registry) = self.cluster.registry().await? else {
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
                return Ok(Some(ResolvedSchema {
                    schema,
                    id: found.id,
                    subject,
                    version: Some(found.version),
                }));
            }
        };
        let schema = parse_schema(&registry, &subject, &text, schema_type).await?;
        let subject = self.subject_for(request, schema.name())?;
        let mut found = registry.look_up(&subject, &text, false).await?;
        if found.is_none() && request.schema.is_some() {
            registry.register(&subject, &text, false).await?;
            found = registry.look_up(&subject, &text, false).await?;
        }
        let id = request.schema_id.or(found.as_ref().map(|found| found.id));
        let id = id.ok_or_else(|| Error::Missing(format!("such schema in subject {subject}")))?;
        Ok(Some(ResolvedSchema { schema, id, subject, version: found.map(|found| found.version) }))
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
