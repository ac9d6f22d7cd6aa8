//! Formats delivery reports.

use serde::Serialize;

use crate::{RestError, encode::DataReport};

/// The result of producing one record.
pub(crate) type Outcome = Result<DeliveryReport, RestError>;

#[derive(Serialize)]
pub(crate) struct DeliveryReport {
    pub cluster_id: String,
    pub topic_name: String,
    pub partition_id: i32,
    pub offset: i64,
    pub timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<DataReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<DataReport>,
}

#[derive(Default, Serialize)]
struct Entry {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(flatten)]
    report: Option<DeliveryReport>,
}

#[derive(Serialize)]
struct BatchResponse {
    successes: Vec<Entry>,
    failures: Vec<Entry>,
}

impl From<Outcome> for Entry {
    fn from(outcome: Outcome) -> Entry {
        match outcome {
            Ok(report) => Entry { report: Some(report), ..Entry::default() },
            Err(error) => Entry {
                error_code: Some(error.status.as_u16()),
                message: Some(error.message),
                ..Entry::default()
            },
        }
    }
}

/// Returns one line of JSON per record.
pub(crate) fn format_lines(outcomes: Vec<Outcome>) -> String {
    let line = |mut entry: Entry| {
        entry.error_code.get_or_insert(200);
        serde_json::to_string(&entry).unwrap_or_default() + "\r\n"
    };
    outcomes.into_iter().map(Entry::from).map(line).collect()
}

/// Returns the response of `records:batch`.
pub(crate) fn format_batch(ids: Vec<String>, outcomes: Vec<Outcome>) -> String {
    let entries = ids.into_iter().zip(outcomes).map(|(id, outcome)| Entry { id: Some(id), ..outcome.into() });
    let (successes, failures) = entries.partition(|entry| entry.report.is_some());
    serde_json::to_string(&BatchResponse { successes, failures }).unwrap_or_default()
}
