//! SaslAuthenticate on a connection that is already authenticated or does not use SASL. The `connections`
//! module handles authentication itself.

use kafka_protocol::{
    ResponseError,
    messages::{SaslAuthenticateRequest, SaslAuthenticateResponse},
    protocol::StrBytes,
};

use super::Call;

/// Rejects the request with ILLEGAL_SASL_STATE.
pub(crate) async fn handle(_: &Call, _: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    let message = "SaslAuthenticate request received after successful authentication";
    SaslAuthenticateResponse::default()
        .with_error_code(ResponseError::IllegalSaslState.code())
        .with_error_message(Some(StrBytes::from_static_str(message)))
}
