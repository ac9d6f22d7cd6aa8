//! Share groups (KIP-932) and groups of the streams protocol (KIP-1071), which there are not. Their members are refused as by
//! an Apache Kafka 4.3 with these features switched off, and say so to people.

use bytes::BufMut as _;
use kafka_protocol::{ResponseError, messages::api_versions_response::ApiVersion};
use milena_protocol::FrameWriter;

use super::{Answer, Call};

const STREAMS_GROUP_HEARTBEAT: i16 = 88;

/// What such members send, the only version of it, and what an answer has behind the error: no message, no member, no epoch,
/// no interval, nothing assigned.
const HEARTBEATS: [(i16, i16, &[u8]); 1] = [(
    STREAMS_GROUP_HEARTBEAT,
    0,
    &[0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
)];

/// Those that are answered, for clients that ask what is.
pub fn answered() -> impl Iterator<Item = ApiVersion> {
    HEARTBEATS.iter().map(|(key, version, _)| {
        ApiVersion::default().with_api_key(*key).with_min_version(*version).with_max_version(*version)
    })
}

/// Refuses a heartbeat; any other request is none that is known.
pub fn refuse(call: &Call) -> Answer {
    let asked = (call.head.api_key, call.head.api_version);
    let found = HEARTBEATS.iter().find(|(key, version, _)| (*key, *version) == asked);
    let Some((.., rest)) = found else { return Err(call.unsupported()) };
    let mut frame = FrameWriter::default();
    let out = frame.tail();
    out.put_i32(call.head.correlation_id);
    out.put_u8(0);
    // Not throttled.
    out.put_i32(0);
    out.put_i16(ResponseError::UnsupportedVersion.code());
    out.put_slice(rest);
    Ok(frame.into_frame()?)
}
