//! Conversions of strings and error codes between the protocol's types and the coordinators'.

use kafka_protocol::protocol::StrBytes;
use milena_coordinators::groups::Error;

use super::Call;

/// Converts a string for a response.
pub(crate) fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

/// Converts a nullable string for a response.
pub(crate) fn nullable(text: Option<String>) -> Option<StrBytes> {
    text.map(StrBytes::from_string)
}

/// Converts a nullable string from a request.
pub(crate) fn owned(text: Option<StrBytes>) -> Option<String> {
    text.map(|text| text.to_string())
}

/// Formats the client's address as Java does if it has no host name.
pub(crate) fn client_host(call: &Call) -> String {
    format!("/{}", call.peer().remote.ip().to_canonical())
}

/// Returns Kafka's error code, or 0 for no error.
pub(crate) fn code(error: Option<Error>) -> i16 {
    error.map_or(0, Error::code)
}
