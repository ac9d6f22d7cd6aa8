//! Routes that modify the cluster. They require `milena.page.changes=true`.

use std::collections::BTreeMap;

use hyper::StatusCode;
use milena_admin::{
    Destination, Header, NewRecord, NewTopic, OffsetSpec, Options, Resource, Writer, parse_limit,
    schemas::{Encoder, Part, SchemaChoice},
    units::plain_value,
};
use serde::Deserialize;
use serde_json::json;
use tokio::{
    runtime::Handle,
    task::{JoinError, spawn_blocking},
};

use crate::{
    access,
    answer::{self, ApiError, ApiResult},
    call::ApiRequest,
    records::record_at,
    sessions::Session,
};

#[derive(Deserialize)]
struct CreateTopic {
    name: String,
    partitions: Option<i32>,
    replicas: Option<i16>,
    settings: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Restore {
    /// Id of the deleted topic.
    id: String,
    /// Name to restore the topic under.
    name: String,
}

#[derive(Deserialize)]
struct AddPartitions {
    topic: String,
    partitions: i32,
}

#[derive(Deserialize)]
struct ChangeSetting {
    topic: String,
    name: String,
    /// The new config value, or `None` to revert to the cluster default.
    value: Option<String>,
    /// Whether to only return the warnings about durability.
    #[serde(default)]
    preview: bool,
}

#[derive(Deserialize)]
struct Produce {
    topic: String,
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, String)>,
    /// Whether to write key and value without encoding them with the topic's schemas.
    #[serde(default)]
    raw: bool,
}

#[derive(Deserialize)]
struct SendAgain {
    topic: String,
    partition: i32,
    offset: i64,
    /// The topic that the copy of the record is produced to.
    to: String,
}

#[derive(Deserialize)]
struct SkipRecord {
    group: String,
    topic: String,
    partition: i32,
    /// The group's committed offset that the user saw. The request fails if it has changed.
    committed: i64,
    /// The offset of the record to skip.
    offset: i64,
}

#[derive(Deserialize)]
struct ChangeQuota {
    of: String,
    name: String,
    /// The new quota value, or `None` to remove the quota.
    value: Option<String>,
}

#[derive(Deserialize)]
struct ResetOffsets {
    group: String,
    /// The topic to reset, or `None` for all topics of the group.
    topic: Option<String>,
    /// The partition to reset, or `None` for all partitions of the topic.
    partition: Option<i32>,
    to: ResetTo,
    /// The timestamp or offset to reset to, depending on `to`.
    at: Option<i64>,
    /// Whether this is a dry run.
    preview: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ResetTo {
    Earliest,
    Latest,
    Time,
    Offset,
}

/// Handles a POST request, then invalidates the session's caches.
pub async fn answer(session: &Session, route: &str, call: &ApiRequest) -> ApiResult {
    let answer = match route {
        "topics" => create_topic(session, call.body()?).await,
        "deleted" => restore(session, call.body()?).await,
        "partitions" => add_partitions(session, call.body()?).await,
        "settings" => change_setting(session, call.body()?).await,
        "records" => produce(session, call.body()?).await,
        "copies" => send_again(session, call.body()?).await,
        "skip" => skip_record(session, call.body()?).await,
        "acls" => access::change_acl(session, call.body()?).await,
        "users" => access::change_password(session, call.body()?).await,
        "quotas" => change_quota(session, call.body()?).await,
        "offsets" => reset_offsets(session, call.body()?).await,
        _ => Err(ApiError::new(StatusCode::NOT_FOUND, format!("there is no POST /api/{route}"))),
    };
    session.forget().await;
    answer
}

async fn create_topic(session: &Session, asked: CreateTopic) -> ApiResult {
    let CreateTopic { name, partitions, replicas, settings: mut config } = asked;
    for (name, value) in &mut config {
        *value = plain_value(name, value).map_err(ApiError::bad_request)?;
    }
    let topic = NewTopic { name, partitions, replicas, config };
    let cluster = session.cluster().await?.clone();
    let make = async move || {
        let outcomes = cluster.create_topics(&[topic], false).await?;
        outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
    };
    aside(make).await?;
    answer::json(&json!({}))
}

async fn restore(session: &Session, asked: Restore) -> ApiResult {
    let deleted = session.deleted().await?;
    let topic = deleted.iter().find(|topic| topic.id == asked.id).cloned();
    let gone = || {
        ApiError::new(
            StatusCode::NOT_FOUND,
            "this topic can no longer be restored: it was already restored or permanently deleted",
        )
    };
    let (topic, cluster) = (topic.ok_or_else(gone)?, session.cluster().await?.clone());
    aside(async move || cluster.restore_topic(&topic, &asked.name).await).await?;
    answer::json(&json!({}))
}

async fn add_partitions(session: &Session, asked: AddPartitions) -> ApiResult {
    let cluster = session.cluster().await?.clone();
    aside(async move || cluster.grow_topic(&asked.topic, asked.partitions).await).await?;
    answer::json(&json!({}))
}

/// Runs a future on a blocking thread, for admin calls whose futures the compiler cannot prove to be `Send`.
async fn aside<F>(act: impl FnOnce() -> F + Send + 'static) -> Result<(), ApiError>
where
    F: Future<Output = milena_admin::Result<()>>,
{
    let runtime = Handle::current();
    let done = spawn_blocking(move || runtime.block_on(act())).await;
    let ended = |error: JoinError| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    Ok(done.map_err(ended)??)
}

async fn change_setting(session: &Session, asked: ChangeSetting) -> ApiResult {
    let value = asked
        .value
        .map(|value| plain_value(&asked.name, &value))
        .transpose()
        .map_err(ApiError::bad_request)?;
    let changes = BTreeMap::from([(asked.name, value)]);
    let (cluster, topic) = (session.cluster().await?, Resource::Topic(asked.topic));
    if asked.preview {
        return answer::json(&json!({ "warnings": cluster.durability_warnings(&topic, &changes).await? }));
    }
    cluster.change_settings(&topic, &changes).await?;
    answer::json(&json!({}))
}

async fn produce(session: &Session, asked: Produce) -> ApiResult {
    let header = |(key, value): (String, String)| Header { key, value: Some(value.into()) };
    let mut record = NewRecord {
        partition: asked.partition,
        timestamp: None,
        key: asked.key.map(Into::into),
        value: asked.value.map(Into::into),
        headers: asked.headers.into_iter().map(header).collect(),
    };
    let cluster = session.cluster().await?;
    for (part, typed) in [(Part::Key, &mut record.key), (Part::Value, &mut record.value)] {
        let Some(typed) = typed.as_mut().filter(|_| !asked.raw) else { continue };
        if let Some(encoder) = Encoder::find(cluster, &asked.topic, part, &SchemaChoice::OfTopic).await? {
            *typed = encoder
                .encode(typed, None)
                .map_err(|why| ApiError::bad_request(format!("The {} {why}", part.name())))?;
        }
    }
    write_record(session, &asked.topic, &record).await
}

/// Produces a copy of an existing record, byte for byte. The request names the record by offset and the
/// console reads it from the topic, because the browser may have only a truncated version.
async fn send_again(session: &Session, asked: SendAgain) -> ApiResult {
    let old = record_at(session, &asked.topic, asked.partition, asked.offset).await?;
    // A copy to the same topic stays in the original's partition. The console's partitioner might choose a
    // different partition than the original producer's did.
    let partition = (asked.to == asked.topic).then_some(asked.partition);
    let record =
        NewRecord { partition, timestamp: None, key: old.key, value: old.value, headers: old.headers };
    write_record(session, &asked.to, &record).await
}

async fn write_record(session: &Session, topic: &str, record: &NewRecord) -> ApiResult {
    let mut writer = Writer::new(session.cluster().await?, topic, Options::default()).await?;
    writer.add(record).await?;
    let written = writer.flush().await?;
    let place =
        written.first().map(|written| json!({ "partition": written.partition, "offset": written.offset }));
    answer::json(&place)
}

async fn reset_offsets(session: &Session, asked: ResetOffsets) -> ApiResult {
    let at = || asked.at.ok_or_else(|| ApiError::bad_request("at is missing"));
    let destination = match asked.to {
        ResetTo::Earliest => Destination::Place(OffsetSpec::Earliest),
        ResetTo::Latest => Destination::Place(OffsetSpec::Latest),
        ResetTo::Time => Destination::Place(OffsetSpec::Time(at()?)),
        ResetTo::Offset => Destination::Offset(at()?),
    };
    let cluster = session.cluster().await?;
    let topics: Vec<&str> = asked.topic.as_deref().into_iter().collect();
    let mut changes = cluster.plan_reset(&asked.group, &topics, destination).await?;
    if let Some(partition) = asked.partition {
        let topic = asked
            .topic
            .as_ref()
            .ok_or_else(|| ApiError::bad_request("select a topic to reset a single partition"))?;
        changes.retain(|change| change.partition == partition);
        if changes.is_empty() {
            return Err(ApiError::bad_request(format!(
                "topic {topic} has no partition {partition} with a leader"
            )));
        }
    }
    if !asked.preview {
        cluster.reset(&asked.group, &changes).await?;
    }
    answer::json(&json!({ "partitions": changes }))
}

async fn skip_record(session: &Session, asked: SkipRecord) -> ApiResult {
    let cluster = session.cluster().await?;
    let behind = Destination::Offset(asked.offset.saturating_add(1));
    let mut changes = cluster.plan_reset(&asked.group, &[&asked.topic], behind).await?;
    changes.retain(|change| change.partition == asked.partition && change.from == Some(asked.committed));
    if changes.is_empty() {
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            "the group's committed offset has changed since it was displayed; nothing was skipped",
        ));
    }
    cluster.reset(&asked.group, &changes).await?;
    answer::json(&json!({ "partitions": changes }))
}

async fn change_quota(session: &Session, asked: ChangeQuota) -> ApiResult {
    let owner = asked.of.parse().map_err(ApiError::bad_request)?;
    let limit = asked
        .value
        .map(|value| parse_limit(&asked.name, &value))
        .transpose()
        .map_err(ApiError::bad_request)?;
    session.cluster().await?.change_quotas(&owner, &BTreeMap::from([(asked.name, limit)])).await?;
    answer::json(&json!({}))
}
