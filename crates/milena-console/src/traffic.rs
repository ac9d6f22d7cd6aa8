//! The traffic routes: bytes by application and topic, and what replication costs.

use milena_admin::{TrafficBy, TrafficRow, ZoneBytes, costs::SMALL_BATCH_ADVICE};
use serde_json::json;

use crate::{
    call::ApiRequest,
    response::{self, ApiResult},
    sessions::Session,
};

/// Handles `/api/applications`: one page of the traffic by application and topic, and the total over all rows
/// that match the search.
pub(crate) async fn by_application(session: &Session, call: &ApiRequest) -> ApiResult {
    let (from, count) = call.window()?;
    let wanted = call.get("search").unwrap_or_default().trim().to_lowercase();
    let by = match call.get("by") {
        Some("application") => TrafficBy::Application,
        Some("topic") => TrafficBy::Topic,
        _ => TrafficBy::Both,
    };
    let counts = session.cluster().await?.traffic().await?.unwrap_or_default();
    let mut rows = counts.rows(by, |row| {
        row.application.iter().chain(&row.topic).any(|name| name.to_lowercase().contains(&wanted))
    });
    // The rows arrive sorted by cross-zone bytes, descending.
    rows.reverse();
    match call.get("sort") {
        Some("application") => rows.sort_by(|one, other| one.application.cmp(&other.application)),
        Some("topic") => rows.sort_by(|one, other| one.topic.cmp(&other.topic)),
        Some("in") => rows.sort_by_key(|row| row.taken.total()),
        Some("out") => rows.sort_by_key(|row| row.given.total()),
        _ => {}
    }
    if call.get("up") != Some("1") {
        rows.reverse();
    }
    let sum = rows.iter().fold(ZoneBytes::default(), |sum, row| sum.plus(row.both_ways()));
    let visible: Vec<&TrafficRow> = rows.iter().skip(from).take(count).collect();
    response::json(&json!({ "found": rows.len(), "sum": sum, "rows": visible }))
}

/// Handles `/api/costs`: one page of the replication traffic and monthly cost by topic.
pub(crate) async fn costs(session: &Session, call: &ApiRequest) -> ApiResult {
    let (from, count) = call.window()?;
    let wanted = call.get("search").unwrap_or_default().trim().to_lowercase();
    let report = session.cluster().await?.cost_report().await?;
    let (mut rows, prices) =
        report.map(|report| (report.estimates(), Some(report.prices))).unwrap_or_default();
    rows.retain(|row| row.topic.to_lowercase().contains(&wanted));
    let visible: Vec<_> = rows.iter().skip(from).take(count).collect();
    response::json(
        &json!({ "found": rows.len(), "rows": visible, "prices": prices, "advice": SMALL_BATCH_ADVICE }),
    )
}
