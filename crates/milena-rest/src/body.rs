//! Reads request bodies, and reserves memory as their bytes arrive.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::{
    StatusCode,
    body::{Body as _, Incoming},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    RestError,
    memory::Reservation,
    splitter::{Splitter, skip_separators},
};

/// Time limit for receiving a whole body, or one record of a stream. It excludes the wait for memory.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a record of a stream waits for more records, like a producer's `linger.ms`.
const LINGER: Duration = Duration::from_millis(5);
/// Maximum number of records of a stream that are produced together.
const GROUP_RECORDS: usize = 500;
/// Size in bytes at which the records of a stream are produced without waiting for more.
const GROUP_BYTES: usize = 256 << 10;

/// Reads a whole body.
pub(crate) async fn read_all(
    mut body: Incoming,
    max_bytes: usize,
    memory: &mut Reservation,
) -> Result<Vec<u8>, RestError> {
    let (mut bytes, mut deadline) = (Vec::new(), Instant::now() + RECEIVE_TIMEOUT);
    check_size("the request body", body.size_hint().lower().try_into().unwrap_or(usize::MAX), max_bytes)?;
    while let Some(chunk) =
        timeout_at(deadline, next_chunk(&mut body)).await.map_err(|_| timed_out("the request body"))??
    {
        check_size("the request body", bytes.len() + chunk.len(), max_bytes)?;
        deadline += reserve(memory, chunk.len()).await?;
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// The body of a request in streaming mode.
pub(crate) struct RecordStream {
    body: Incoming,
    /// The unread part of the latest chunk.
    chunk: Bytes,
    splitter: Splitter,
    max_bytes: usize,
}

impl RecordStream {
    pub(crate) fn new(body: Incoming, max_bytes: usize) -> RecordStream {
        RecordStream { body, chunk: Bytes::new(), splitter: Splitter::default(), max_bytes }
    }

    /// Waits until another record starts or the body ends. It is cancel safe.
    pub(crate) async fn has_more(&mut self) -> Result<bool, RestError> {
        while self.splitter.buffered_bytes() == 0 {
            skip_separators(&mut self.chunk);
            if !self.chunk.is_empty() {
                break;
            }
            let Some(chunk) = next_chunk(&mut self.body).await? else { return Ok(false) };
            self.chunk = chunk;
        }
        Ok(true)
    }

    /// Adds the record that has started, and the records that follow closely, to `records`. An error concerns
    /// the record after them, and ends the stream.
    pub(crate) async fn read_group(
        &mut self,
        records: &mut Vec<String>,
        memory: &mut Reservation,
    ) -> Result<(), RestError> {
        let (mut complete, mut reserved, mut deadline) = (0, 0, Instant::now() + RECEIVE_TIMEOUT);
        while records.is_empty() || (records.len() < GROUP_RECORDS && reserved < GROUP_BYTES) {
            let record = self.splitter.next_object(&mut self.chunk)?;
            let size = record.as_ref().map_or(self.splitter.buffered_bytes(), String::len);
            check_size("the record", size, self.max_bytes)?;
            deadline += reserve(memory, complete + size - reserved).await?;
            reserved = complete + size;
            if let Some(record) = record {
                records.push(record);
                (complete, deadline) = (reserved, deadline.min(Instant::now() + LINGER));
                continue;
            }
            match timeout_at(deadline, next_chunk(&mut self.body)).await {
                Ok(chunk) => match chunk? {
                    Some(chunk) => self.chunk = chunk,
                    None if size == 0 => break,
                    None => return Err(RestError::bad_request("the request body ends inside a record")),
                },
                Err(_) if records.is_empty() => return Err(timed_out("the record")),
                Err(_) => break,
            }
        }
        Ok(())
    }
}

async fn next_chunk(body: &mut Incoming) -> Result<Option<Bytes>, RestError> {
    let frame = body.frame().await.transpose().map_err(RestError::bad_request)?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Reserves `bytes` more, and returns the time that it took.
async fn reserve(memory: &mut Reservation, bytes: usize) -> Result<Duration, RestError> {
    let start = Instant::now();
    memory.grow(bytes).await.map(|()| start.elapsed())
}

fn check_size(what: &str, bytes: usize, max_bytes: usize) -> Result<(), RestError> {
    if bytes > max_bytes {
        return Err(RestError::too_large(format!("{what} exceeds {max_bytes} bytes")));
    }
    Ok(())
}

fn timed_out(what: &str) -> RestError {
    RestError::new(
        StatusCode::REQUEST_TIMEOUT,
        format!("{what} did not end within {RECEIVE_TIMEOUT:?}, and was not written"),
    )
}
