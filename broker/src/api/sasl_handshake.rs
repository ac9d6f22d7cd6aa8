//! SaslHandshake on a connection that is already authenticated or does not use SASL. The `connections` module
//! handles authentication itself.

use kafka_protocol::{
    ResponseError,
    messages::{SaslHandshakeRequest, SaslHandshakeResponse},
};

use super::Call;

/// Rejects the request with ILLEGAL_SASL_STATE.
pub(crate) async fn handle(_: &Call, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ResponseError::IllegalSaslState.code())
}
