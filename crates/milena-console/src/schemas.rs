//! Routes for schema registry subjects, version diffs and usage.

use hyper::StatusCode;
use milena_admin::{
    Error,
    schemas::{Policy, Registry, SchemaText, SubjectVersion, side_by_side},
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    call::ApiRequest,
    groups::lags,
    response::{self, ApiError, ApiResult},
    sessions::Session,
};

/// Maximum number of versions listed per subject. The newest are kept.
const LISTED_VERSIONS: usize = 50;

async fn registry(session: &Session) -> Result<Registry, ApiError> {
    let text = "No schema registry is available. Enable it with `schemaRegistry: {}` in the KafkaCluster, or use \
                --schemas-listen in standalone mode if port 8081 is in use.";
    session.cluster().await?.registry().await?.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, text))
}

/// Handles `/api/subjects`: one page of the schema registry's subjects.
pub(crate) async fn subjects(session: &Session, call: &ApiRequest) -> ApiResult {
    let (from, count) = call.window()?;
    let registry = registry(session).await?;
    let mut names = registry.subject_names(false).await?;
    let (all, wanted) = (names.len(), call.get("search").unwrap_or_default().trim().to_lowercase());
    names.retain(|name| name.to_lowercase().contains(&wanted));
    let found = names.len();
    let visible: Vec<String> = names.into_iter().skip(from).take(count).collect();
    let subjects = registry.subjects(&visible).await?;
    response::json(&json!({ "all": all, "found": found, "subjects": subjects }))
}

/// Handles `/api/subject`: a subject's versions, their usage, and a diff of two versions, by default the last
/// two.
pub(crate) async fn one(session: &Session, call: &ApiRequest) -> ApiResult {
    let (name, registry) = (call.need("subject")?, registry(session).await?);
    let mut uses = registry.uses(name, LISTED_VERSIONS).await?;
    // Show the schemas even if the groups cannot be loaded.
    let (topics, groups) = (session.topics().await?, lags(session).await.unwrap_or_default());
    uses.add_topics(session.cluster().await?, &registry, &topics, &groups).await;
    let numbers = registry.version_numbers(name, false).await?;
    let new = registry.version(name, call.number("new")?).await?;
    let before = numbers.iter().copied().rfind(|number| *number < new.version);
    let old = match call.number("old")?.or(before) {
        Some(number) => Some(registry.version(name, Some(number)).await?),
        None => None,
    };
    let compatibility = registry.policy(Policy::Compatibility, Some(name)).await.ok();
    let mode = registry.policy(Policy::Mode, Some(name)).await.ok();
    let (old_text, new_text) = (old.as_ref().unwrap_or(&new).text.indented(), new.text.indented());
    let row = |it: &SubjectVersion| json!({ "version": it.version, "id": it.id, "schemaType": it.text.schema_type, "references": it.text.references() });
    response::json(&json!({
        "compatibility": compatibility,
        "mode": mode,
        "numbers": numbers,
        "versions": uses.versions.iter().map(row).collect::<Vec<Value>>(),
        "referrers": uses.referrers,
        "topics": uses.topics,
        "old": old.map(|old| old.version),
        "new": new.version,
        "text": { "schemaType": new.text.schema_type, "schema": new_text, "references": new.text.references() },
        "lines": side_by_side(&old_text, &new_text),
    }))
}

/// The body of `POST /api/subjects`.
#[derive(Deserialize)]
pub(crate) struct RegisterSchema {
    subject: String,
    #[serde(flatten)]
    text: SchemaText,
}

/// Registers a schema as the next version of a subject, unless the subject already has it.
pub(crate) async fn register(session: &Session, request: RegisterSchema) -> ApiResult {
    let (RegisterSchema { subject, text }, registry) = (request, registry(session).await?);
    // The lookup only selects the message. The registration reports any error.
    let existing = registry.look_up(&subject, &text, false).await.ok().flatten().map(|it| it.version);
    match registry.register(&subject, &text, false).await {
        Ok(id) => response::json(&json!({ "id": id, "existingVersion": existing })),
        Err(Error::Registry { status: 409, message, .. }) => {
            let reasons = registry.incompatibilities(&subject, &text, false).await.unwrap_or_default();
            let reasons = if reasons.is_empty() { message } else { reasons.join(" ") };
            let message = format!("The schema is incompatible with subject {subject}. {reasons}");
            Err(ApiError::new(StatusCode::CONFLICT, message))
        }
        Err(Error::Registry { status: 403, .. }) => {
            let referenced =
                if text.references().is_empty() { "" } else { ", and Describe on those of its references" };
            let message =
                format!("You need the Write permission on the topic of subject {subject}{referenced}.");
            Err(ApiError::new(StatusCode::FORBIDDEN, message))
        }
        Err(error @ Error::Registry { status: 400 | 413 | 422, .. }) => {
            Err(ApiError::bad_request(error.to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

/// Handles `/api/schema`: the subject and version for a schema ID, preferring the topic's own subject.
pub(crate) async fn by_id(session: &Session, call: &ApiRequest) -> ApiResult {
    let id: i32 = call.number("id")?.ok_or_else(|| ApiError::bad_request("id is missing"))?;
    let found = registry(session).await?.versions_with_id(id).await?;
    let own = found.iter().find(|it| Some(it.subject.as_str()) == call.get("subject"));
    let gone = || {
        ApiError::new(StatusCode::NOT_FOUND, format!("schema {id} is not in any subject that you can see"))
    };
    response::json(own.or(found.first()).ok_or_else(gone)?)
}
