//! Builds the error responses that the rows of [`super::table`] describe.

use std::{collections::HashSet, hash::Hash};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    protocol::{Request, StrBytes},
};
use milena_node::memory::MemoryError;
use milena_protocol::{ApiRequest, decode_request, response_frame};

use super::{Call, CallResult, strings::text};

/// The reason why a whole request is rejected.
pub(crate) struct Rejection {
    pub code: ResponseError,
    pub message: StrBytes,
}

/// Writes a rejection into a default response, given the request and its version.
pub(crate) type Filler<R> = fn(R, i16, &Rejection, &mut <R as Request>::Response);

/// Sets the fields of a response, or of one of its entries, from a list of these items:
/// - `code` and `message` set `error_code` and `error_message` from the [`Rejection`];
/// - `FIELD: VALUE` sets any other field;
/// - `FIELD: for PATTERN in ITERATOR => { ITEMS }` adds one entry to an array for each element;
/// - `if CONDITION => { ITEMS }` applies the items only if the condition is true.
macro_rules! fill {
    ($target:ident, $rejection:ident;) => {};
    ($target:ident, $rejection:ident; code $(, $($rest:tt)*)?) => {
        fill!($target, $rejection; error_code: $rejection.code.code(), $($($rest)*)?);
    };
    ($target:ident, $rejection:ident; message $(, $($rest:tt)*)?) => {
        fill!($target, $rejection; error_message: Some($rejection.message.clone()), $($($rest)*)?);
    };
    ($target:ident, $rejection:ident; if $condition:expr => { $($items:tt)* } $(, $($rest:tt)*)?) => {
        if $condition {
            fill!($target, $rejection; $($items)*);
        }
        fill!($target, $rejection; $($($rest)*)?);
    };
    (
        $target:ident, $rejection:ident;
        $array:ident: for $element:pat in $elements:expr => { $($items:tt)* } $(, $($rest:tt)*)?
    ) => {
        for $element in $elements {
            $target.$array.push(Default::default());
            if let Some(entry) = $target.$array.last_mut() {
                fill!(entry, $rejection; $($items)*);
            }
        }
        fill!($target, $rejection; $($($rest)*)?);
    };
    ($target:ident, $rejection:ident; $field:ident: $value:expr $(, $($rest:tt)*)?) => {
        $target.$field = $value;
        fill!($target, $rejection; $($($rest)*)?);
    };
}
pub(super) use fill;

/// Returns the response for a client that lacks a permission on the cluster.
pub(crate) fn unauthorized<R: Request<Response: Default>>(
    call: &Call,
    request: R,
    filler: Filler<R>,
) -> R::Response {
    let code = ResponseError::ClusterAuthorizationFailed;
    let rejection = Rejection { code, message: text("Cluster authorization failed.") };
    let mut response = R::Response::default();
    filler(request, call.head.api_version, &rejection, &mut response);
    response
}

/// Rejects a request that needs too much memory with MESSAGE_TOO_LARGE, which clients do not retry.
///
/// Closes the connection instead if the memory is only busy for now, so that the client retries, or if the
/// response has no entry that could carry the error.
pub(crate) fn too_large<R: ApiRequest<Response: Default + PartialEq>>(
    call: &Call,
    mut body: Bytes,
    error: MemoryError,
    filler: Filler<R>,
) -> CallResult {
    let close = Err(call.record_too_large(error));
    if matches!(error, MemoryError::Busy { .. }) {
        return close;
    }
    let rejection = Rejection { code: ResponseError::MessageTooLarge, message: text(error.to_string()) };
    let (version, mut response) = (call.head.api_version, R::Response::default());
    // The handler has consumed the request. The memory reserved for the first decoding also covers the second.
    filler(decode_request(version, &mut body)?, version, &rejection, &mut response);
    if response == R::Response::default() {
        return close;
    }
    Ok(response_frame::<R>(version, call.head.correlation_id, &response)?)
}

/// Skips repeated keys, so that an error response is smaller than the response that it replaces.
pub(crate) fn distinct<K: Clone + Eq + Hash>(keys: impl IntoIterator<Item = K>) -> impl Iterator<Item = K> {
    let mut seen = HashSet::new();
    keys.into_iter().filter(move |key| seen.insert(key.clone()))
}
