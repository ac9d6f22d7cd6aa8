//! Subjects, their versions side by side, and what uses them.

use hyper::StatusCode;
use milena_admin::schemas::{Policy, Registry, SubjectVersion, side_by_side};
use serde_json::{Value, json};

use crate::{
    answer::{self, Answer, Refusal},
    call::Call,
    groups::lags,
    sessions::Session,
};

/// So many versions of a subject are listed, the newest ones.
const LISTED_VERSIONS: usize = 50;

async fn registry(session: &Session) -> Result<Registry, Refusal> {
    let text = "This cluster serves you no schema registry: `schemaRegistry: {}` in a KafkaCluster switches it on, and \
                --schemas-listen on a laptop whose port 8081 is taken.";
    session.cluster().await?.registry().await?.ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, text))
}

/// Answers `/api/subjects`: one page of them.
pub async fn subjects(session: &Session, call: &Call) -> Answer {
    let (from, count) = call.window()?;
    let registry = registry(session).await?;
    let mut names = registry.subject_names(false).await?;
    let (all, wanted) = (names.len(), call.get("search").unwrap_or_default().trim().to_lowercase());
    names.retain(|name| name.to_lowercase().contains(&wanted));
    let found = names.len();
    let shown: Vec<String> = names.into_iter().skip(from).take(count).collect();
    let subjects = registry.subjects(&shown).await?;
    answer::json(&json!({ "all": all, "found": found, "subjects": subjects }))
}

/// Answers `/api/subject`: its versions and their uses, and the lines of two of them, by default the last two.
pub async fn one(session: &Session, call: &Call) -> Answer {
    let (name, registry) = (call.need("subject")?, registry(session).await?);
    let mut uses = registry.uses(name, LISTED_VERSIONS).await?;
    // The schemas are worth seeing while groups cannot be.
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
    answer::json(&json!({
        "compatibility": compatibility,
        "mode": mode,
        "numbers": numbers,
        "versions": uses.versions.iter().map(row).collect::<Vec<Value>>(),
        "referrers": uses.referrers,
        "topics": uses.topics,
        "old": old.map(|old| old.version),
        "new": new.version,
        "lines": side_by_side(&old_text, &new_text),
    }))
}

/// Answers `/api/schema`: the subject and version that have an id, the topic's own before others.
pub async fn by_id(session: &Session, call: &Call) -> Answer {
    let id: i32 = call.number("id")?.ok_or_else(|| Refusal::wrong("id is missing"))?;
    let found = registry(session).await?.versions_with_id(id).await?;
    let own = found.iter().find(|it| Some(it.subject.as_str()) == call.get("subject"));
    let gone = || {
        Refusal::new(StatusCode::NOT_FOUND, format!("no subject that you may see has schema {id} any more"))
    };
    answer::json(own.or(found.first()).ok_or_else(gone)?)
}
