//! Routes to browse, search and download records.

mod data;
mod export;
mod filter;
mod walk;

use bytes::Bytes;
use hyper::{
    StatusCode,
    header::{CONTENT_DISPOSITION, HeaderValue},
};
use milena_admin::{
    Cluster, Error, OffsetSpec, Record, Resource, Result, Span, Topic,
    schemas::{DecodedRecord, Decoder, Part},
};
use serde::Serialize;
use serde_json::json;

use crate::{
    call::ApiRequest,
    response::{self, ApiError, ApiResult},
    sessions::Session,
    topic::led,
};
use data::Data;
pub(crate) use export::export;
use filter::Filter;
use walk::{Found, PageCursor, PartitionCursor, Walk};

/// Maximum bytes of a key or value shown in the record list, enough for one line on a wide screen.
const LISTED_VALUE_BYTES: usize = 1024;
/// Maximum bytes of a key or value shown in the detail view. The rest can be downloaded.
const OPENED_VALUE_BYTES: usize = 256 << 10;
/// Number of records after which a search pauses until the user continues it.
const SEARCHED_RECORDS: usize = 50_000;
/// Bytes of keys and values after which a search pauses.
const SEARCHED_BYTES: usize = 64 << 20;
/// Maximum number of times that one request reads the same records. If records need schemas that are not
/// cached, the request fetches those schemas and reads the records again.
const MAX_READ_PASSES: usize = 3;

#[derive(Serialize)]
struct RecordRow {
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    key: Option<Data>,
    value: Option<Data>,
}

#[derive(Serialize)]
struct Records {
    /// Partition count of the topic.
    partitions: usize,
    records: Vec<RecordRow>,
    /// Number of records scanned.
    searched: usize,
    /// How far in time the search has got: the record timestamp that it has reached in all partitions.
    reached: Option<i64>,
    /// Cursor for the next page, or `None` at the end.
    more: Option<String>,
}

/// Handles `/api/records`: one page of a topic's records that match the search.
pub(crate) async fn handle(session: &Session, call: &ApiRequest) -> ApiResult {
    let count = call.count()?;
    let filter = Filter::new(call.get("key"), call.get("value"), call.get("header"))?;
    let cluster = session.cluster().await?;
    let topic = cluster.topic(call.need("topic")?).await?;
    let partitions = topic.partitions.len();
    let mut topic = led(&topic);
    if let Some(partition) = call.number::<i32>("partition")? {
        topic.partitions.retain(|known| known.partition == partition);
        if topic.partitions.is_empty() {
            let text = format!("topic {} has no partition {partition} with a leader", topic.name);
            return Err(ApiError::new(StatusCode::NOT_FOUND, text));
        }
    }
    let past: PageCursor = call.get("past").unwrap_or_default().parse()?;
    let mut walk = begin(cluster, &topic, call, &past).await?;
    let (mut searched, mut bytes) = (0, 0);
    let mut decoder = decoder_for(cluster, call);
    while searched < SEARCHED_RECORDS && bytes < SEARCHED_BYTES {
        let spans = walk.next(count);
        if spans.is_empty() {
            break;
        }
        let mut seen = Vec::new();
        for reading in 1..=MAX_READ_PASSES {
            seen.clear();
            let see = |record: Record| {
                let decoded = decoder.as_mut().and_then(|decoder| decoder.decode_known(&record).readable());
                let visible = decoded.as_ref().unwrap_or(&record);
                let place = (record.partition, record.offset, record.timestamp.unwrap_or(-1));
                seen.push((place, size(visible), filter.takes(visible).then(|| RecordRow::new(visible))));
            };
            cluster.scan(&topic, spans.clone(), see).await?;
            let Some(decoder) = decoder.as_mut().filter(|_| reading < MAX_READ_PASSES) else { break };
            if !decoder.fetch_wanted().await {
                break;
            }
        }
        for (place, size, row) in seen {
            searched += 1;
            bytes += size;
            walk.see(place, row);
        }
    }
    let reached = walk.reached();
    let (found, past) = walk.end(count, past);
    let records = found.into_iter().map(|found: Found<RecordRow>| found.what).collect();
    response::json(&Records {
        partitions,
        records,
        searched,
        reached,
        more: past.map(|past| past.to_string()),
    })
}

/// Returns a schema decoder, or `None` if the user asked for raw records.
fn decoder_for(cluster: &Cluster, call: &ApiRequest) -> Option<Decoder> {
    call.get("topic").filter(|_| call.get("raw").is_none()).map(|topic| Decoder::new(cluster, topic))
}

/// Determines the direction of the scan and its start offset in each partition.
async fn begin(
    cluster: &Cluster,
    topic: &Topic,
    call: &ApiRequest,
    past: &PageCursor,
) -> std::result::Result<Walk<RecordRow>, ApiError> {
    let topics = std::slice::from_ref(topic);
    let (earliest, latest) = futures::join!(
        cluster.offsets(topics, OffsetSpec::Earliest, true),
        cluster.offsets(topics, OffsetSpec::Latest, true)
    );
    let (earliest, latest) = (earliest?, latest?);
    let at = call.number::<i64>("at")?;
    let from = call.get("from").unwrap_or("newest");
    let times = match (from, at) {
        ("time", Some(time)) => Some(cluster.offsets(topics, OffsetSpec::Time(time), true).await?),
        ("newest" | "oldest" | "time" | "offset", _) => None,
        _ => return Err(ApiError::bad_request("from must be newest, oldest, time or offset")),
    };
    let backwards = from == "newest";
    let way = |partition: i32| {
        let place = (topic.name.clone(), partition);
        let (first, end) = (*earliest.get(&place)?, *latest.get(&place)?);
        let begin = match from {
            "newest" => end,
            "offset" => at.unwrap_or(0),
            _ => times.as_ref().and_then(|times| times.get(&place).copied()).unwrap_or(first),
        };
        let next = past.of(partition).unwrap_or(begin).clamp(first, end.max(first));
        Some(PartitionCursor::new(partition, next, if backwards { first } else { end }))
    };
    let ways = topic.partitions.iter().filter_map(|known| way(known.partition)).collect();
    Ok(Walk::new(backwards, ways))
}

fn size(record: &Record) -> usize {
    record.key.as_ref().map_or(0, Bytes::len) + record.value.as_ref().map_or(0, Bytes::len)
}

impl RecordRow {
    fn new(record: &Record) -> RecordRow {
        RecordRow {
            partition: record.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: Data::new(record.key.as_ref(), LISTED_VALUE_BYTES),
            value: Data::new(record.value.as_ref(), LISTED_VALUE_BYTES),
        }
    }
}

/// Reads the record that the request names by topic, partition and offset.
async fn find(session: &Session, call: &ApiRequest) -> std::result::Result<Record, ApiError> {
    let missing = |name| ApiError::bad_request(format!("{name} is missing"));
    let partition: i32 = call.number("partition")?.ok_or_else(|| missing("partition"))?;
    let offset: i64 = call.number("offset")?.ok_or_else(|| missing("offset"))?;
    record_at(session, call.need("topic")?, partition, offset).await
}

/// Reads one record, or fails with 404 if the offset has none.
pub(crate) async fn record_at(
    session: &Session,
    topic: &str,
    partition: i32,
    offset: i64,
) -> std::result::Result<Record, ApiError> {
    let found = read(session.cluster().await?, topic, partition, offset).await?;
    found.ok_or_else(|| {
        let text = format!(
            "partition {partition} has no record at offset {offset}: it was deleted or compacted, is not written yet, or is \
             a transaction marker"
        );
        ApiError::new(StatusCode::NOT_FOUND, text)
    })
}

async fn read(cluster: &Cluster, topic: &str, partition: i32, offset: i64) -> Result<Option<Record>> {
    let topic = cluster.topic(topic).await?;
    if !topic.partitions.iter().any(|known| known.partition == partition) {
        return Err(Error::Missing(Resource::UnknownPartition(topic.name.to_string(), partition)));
    }
    let mut found = None;
    let span = Span { partition, from: offset, to: offset.saturating_add(1) };
    cluster.scan(&topic, vec![span], |record| found = Some(record)).await?;
    Ok(found)
}

async fn decode<'a>(session: &Session, call: &ApiRequest, record: &'a Record) -> Result<DecodedRecord<'a>> {
    Ok(match decoder_for(session.cluster().await?, call) {
        Some(mut decoder) => decoder.decode(record).await,
        None => DecodedRecord::raw(record),
    })
}

/// Handles `/api/record`: one record in full.
pub(crate) async fn one(session: &Session, call: &ApiRequest) -> ApiResult {
    let record = find(session, call).await?;
    let decoded = decode(session, call, &record).await?;
    let readable = decoded.readable();
    let visible = readable.as_ref().unwrap_or(&record);
    let schema = |part, bytes: &Option<Bytes>| match decoded.decoded(part) {
        Some(it) => json!({ "id": it.schema, "format": it.format, "size": bytes.as_ref().map(Bytes::len) }),
        None => json!(decoded.trouble(part).map(|trouble| json!({ "trouble": trouble }))),
    };
    let header = |header: &milena_admin::Header| json!({ "name": header.key, "value": Data::new(header.value.as_ref(), usize::MAX) });
    response::json(&json!({
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": Data::new(visible.key.as_ref(), OPENED_VALUE_BYTES),
        "value": Data::new(visible.value.as_ref(), OPENED_VALUE_BYTES),
        "schemas": { "key": schema(Part::Key, &record.key), "value": schema(Part::Value, &record.value) },
        "headers": record.headers.iter().map(header).collect::<Vec<_>>(),
    }))
}

/// Handles `/api/bytes`: the raw key or value as a download, or with `decoded` the schema-decoded form.
pub(crate) async fn bytes(session: &Session, call: &ApiRequest) -> ApiResult {
    let mut record = find(session, call).await?;
    if call.get("decoded").is_some() {
        let readable = decode(session, call, &record).await?.readable();
        record = readable.unwrap_or(record);
    }
    let part = if call.get("part") == Some("key") { record.key } else { record.value };
    let mut response =
        response::respond(StatusCode::OK, "application/octet-stream", part.unwrap_or_default());
    response.headers_mut().insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    Ok(response)
}
