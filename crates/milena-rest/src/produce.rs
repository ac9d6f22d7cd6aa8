//! Produces the records of one request.

use std::collections::{HashMap, VecDeque};

use hyper::StatusCode;
use jiff::Timestamp;
use milena_admin::{Header, NewRecord, Writer, Written, schemas::Part};
use serde::Serialize;

use crate::{
    RestError,
    encode::{DataEncoder, DataReport},
    request::{self, HeaderRequest, parse_base64, parse_time},
    sessions::Session,
};

#[derive(Serialize)]
struct DeliveryReport<'a> {
    error_code: u16,
    cluster_id: &'a str,
    topic_name: &'a str,
    partition_id: i32,
    offset: Option<i64>,
    timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<DataReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<DataReport>,
}

/// Returns one line of JSON per record, once all are committed. Writes nothing if a record cannot be encoded.
pub async fn produce(
    session: &Session,
    cluster_id: &str,
    topic: &str,
    body: &[u8],
    max_bytes: usize,
) -> Result<String, RestError> {
    let requests = request::parse(body)?;
    let mut writer = session.take_writer(topic).await?;
    let [mut keys, mut values] =
        [Part::Key, Part::Value].map(|part| DataEncoder::new(&session.cluster, topic, part));
    let (mut records, mut reports, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (index, request) in requests.iter().enumerate() {
        let at = |field: &'static str| {
            move |error: RestError| error.context(format_args!("record {}, {field}", index + 1))
        };
        let (key, key_report) = keys.encode(request.key.as_ref()).await.map_err(at("key"))?.unzip();
        let (value, value_report) = values.encode(request.value.as_ref()).await.map_err(at("value"))?.unzip();
        // A schema's defaults can make a record larger than its JSON.
        bytes += key_report.iter().chain(&value_report).map(|report| report.size).sum::<usize>();
        if bytes > max_bytes {
            return Err(RestError::too_large(format!("the encoded records exceed {max_bytes} bytes")));
        }
        let headers = request
            .headers
            .iter()
            .flatten()
            .map(decode_header)
            .collect::<Result<_, _>>()
            .map_err(at("headers"))?;
        let time = request.timestamp.map(|time| parse_time(time.get().trim_matches('"')));
        let time = time.transpose().map_err(at("timestamp"))?.unwrap_or_else(Timestamp::now);
        let record = NewRecord {
            partition: request.partition_id,
            timestamp: Some(time.as_millisecond()),
            key,
            value,
            headers,
        };
        let partition_id = writer.partition(&record)?;
        records.push(NewRecord { partition: Some(partition_id), ..record });
        reports.push(DeliveryReport {
            error_code: 200,
            cluster_id,
            topic_name: topic,
            partition_id,
            offset: None,
            timestamp: format!("{time:.3}"),
            key: key_report,
            value: value_report,
        });
    }
    let written = write(&mut writer, records).await.map_err(|error| match RestError::from(error) {
        // The topic and the partitions existed a moment ago, so this is usually a leader that has just stopped.
        RestError { status: StatusCode::NOT_FOUND, message } => {
            RestError::new(StatusCode::SERVICE_UNAVAILABLE, message)
        }
        error if reports.len() > 1 => error.context("some of the records may have been written"),
        error => error,
    })?;
    session.return_writer(topic, writer);
    Ok(format_reports(reports, &written))
}

fn decode_header(header: &HeaderRequest) -> Result<Header, RestError> {
    Ok(Header { key: header.name.clone(), value: header.value.as_deref().map(parse_base64).transpose()? })
}

async fn write(writer: &mut Writer, records: Vec<NewRecord>) -> milena_admin::Result<Vec<Written>> {
    for record in records {
        writer.add(&record).await?;
    }
    writer.flush().await
}

fn format_reports(reports: Vec<DeliveryReport<'_>>, batches: &[Written]) -> String {
    let mut offsets = HashMap::<i32, VecDeque<i64>>::new();
    for batch in batches {
        offsets
            .entry(batch.partition)
            .or_default()
            .extend(batch.offset..batch.offset + i64::from(batch.records));
    }
    let line = |report: DeliveryReport<'_>| {
        let offset = offsets.get_mut(&report.partition_id).and_then(VecDeque::pop_front);
        serde_json::to_string(&DeliveryReport { offset, ..report }).unwrap_or_default() + "\r\n"
    };
    reports.into_iter().map(line).collect()
}
