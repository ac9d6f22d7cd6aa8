//! Exports complete records as JSON Lines, in the format that `milena produce --json` reads.

use std::collections::HashMap;

use hyper::{
    StatusCode,
    header::{CACHE_CONTROL, HeaderValue},
};
use milena_admin::{Record, Span, schemas::Decoder};

use super::MAX_READ_PASSES;
use crate::{
    call::ApiRequest,
    response::{self, ApiError, ApiResult},
    sessions::Session,
};

/// Maximum size of a record export, in bytes. The whole export is built in the broker's memory.
const MAX_EXPORT_BYTES: usize = 64 << 20;
/// Maximum number of records in one export, equal to the maximum page size of the record list.
const MAX_EXPORT_RECORDS: usize = 500;

/// Handles `/api/export`: the records that the `places` parameter lists, in that order. `0:17.3:5` means
/// offset 17 of partition 0 and offset 5 of partition 3.
pub(crate) async fn export(session: &Session, call: &ApiRequest, memory_bytes: usize) -> ApiResult {
    let most = memory_bytes.min(MAX_EXPORT_BYTES);
    let spans: Option<Vec<Span>> = call.need("places")?.split('.').map(span_of).collect();
    let spans = spans.filter(|spans| spans.len() <= MAX_EXPORT_RECORDS).ok_or_else(|| {
        ApiError::bad_request(format!(
            "the query parameter \"places\" must list at most {MAX_EXPORT_RECORDS} PARTITION:OFFSET pairs, \
             separated by dots"
        ))
    })?;
    let cluster = session.cluster().await?;
    let topic = cluster.topic(call.need("topic")?).await?;
    let (mut lines, mut bytes) = (HashMap::new(), 0);
    let mut decoder = Decoder::new(cluster, &topic.name);
    for reading in 1..=MAX_READ_PASSES {
        bytes = 0;
        let keep = |span: Span, record: &Record| {
            if bytes <= most
                && let Ok(line) = serde_json::to_vec(&decoder.decode_known(record))
            {
                bytes += line.len();
                lines.insert((span.partition, span.from), line);
            }
        };
        cluster.first_records(&topic, spans.clone(), true, keep).await?;
        if reading == MAX_READ_PASSES || !decoder.fetch_wanted().await {
            break;
        }
    }
    if bytes > most {
        let text = format!("the export exceeds {} MiB; use `milena consume -o json` instead", most >> 20);
        return Err(ApiError::bad_request(text));
    }
    let mut body = Vec::with_capacity(bytes + spans.len());
    for Span { partition, from, .. } in spans {
        let gone = || {
            ApiError::new(
                StatusCode::NOT_FOUND,
                format!("offset {from} of partition {partition} no longer exists; reload the list"),
            )
        };
        body.extend(lines.remove(&(partition, from)).ok_or_else(gone)?);
        body.push(b'\n');
    }
    let mut response = response::respond(StatusCode::OK, "application/x-ndjson", body.into());
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

fn span_of(place: &str) -> Option<Span> {
    let (partition, offset) = place.split_once(':')?;
    let from: i64 = offset.parse().ok()?;
    Some(Span { partition: partition.parse().ok()?, from, to: from.checked_add(1)? })
}
