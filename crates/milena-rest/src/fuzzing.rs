//! The fuzz target for the parsers of paths, queries and bodies.

use bytes::Bytes;
use hyper::Method;
use serde_json::Value;

use crate::{
    Route,
    read::ReadQuery,
    request::{self, RecordRequest},
    splitter::Splitter,
};

/// Parses the input as a path, a query and a produce body.
///
/// # Panics
/// If removing the whitespace from JSON data changes its value.
pub fn parse(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    _ = Route::parse(&Method::GET, &text);
    _ = text.parse::<ReadQuery>();
    let (mut splitter, mut rest) = (Splitter::default(), Bytes::copy_from_slice(input));
    while let Ok(Some(_)) = splitter.next_object(&mut rest) {}
    let texts =
        request::split_batch(input).map(|(_, texts)| texts).or_else(|_| request::split_records(input));
    for record in texts.into_iter().flatten().flat_map(|text| RecordRequest::parse(text, true)) {
        _ = (request::estimate_headers(record.headers), request::parse_headers(record.headers));
        for data in record.key.iter().chain(&record.value).filter_map(|part| part.data) {
            _ = request::parse_base64(data.get().trim_matches('"'));
            _ = milena_schemas::normalize_json(data.get());
            let compact = serde_json::from_slice::<Value>(&request::compact(data));
            assert_eq!(compact.ok(), serde_json::from_str(data.get()).ok());
        }
    }
}

/// Returns the seed inputs.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "/kafka/v3/clusters/demo/topics/orders/partitions/0/records",
        "timestamp=2026-03-01T14:30:00+01:00&limit=10&format=binary",
        "timestamp=1772375400000&offset=7",
        r#"{"key": {"type": "BINARY", "data": "AAE="}} {"value": {"data": {"a \" \\": [1, 2.5e3, null]}}}"#,
        r#"{"entries": [{"id": "a", "headers": [{"name": "b", "value": "AA=="}], "key": {"data": 1.50}}]}"#,
    ];
    seeds.map(Vec::from).into()
}
