//! The delegation token APIs (KIP-48). Milena has no delegation tokens, and responds like a Kafka broker
//! without `delegation.token.secret.key`.

use kafka_protocol::{
    ResponseError,
    messages::{
        CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
        DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
        RenewDelegationTokenRequest, RenewDelegationTokenResponse,
    },
};
use milena_auth::Principal;

use super::Call;

const NO_TIMESTAMP: i64 = -1;

/// Returns the error code. Kafka rejects unauthenticated clients before it checks whether tokens are enabled.
fn error_code(call: &Call) -> i16 {
    if **call.peer().principal.load() == Principal::anonymous() {
        ResponseError::DelegationTokenRequestNotAllowed.code()
    } else {
        ResponseError::DelegationTokenAuthDisabled.code()
    }
}

/// Handles CreateDelegationToken.
pub(crate) async fn create(call: &Call, _: CreateDelegationTokenRequest) -> CreateDelegationTokenResponse {
    CreateDelegationTokenResponse::default()
        .with_error_code(error_code(call))
        .with_issue_timestamp_ms(NO_TIMESTAMP)
        .with_expiry_timestamp_ms(NO_TIMESTAMP)
        .with_max_timestamp_ms(NO_TIMESTAMP)
}

/// Handles RenewDelegationToken.
pub(crate) async fn renew(call: &Call, _: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    RenewDelegationTokenResponse::default()
        .with_error_code(error_code(call))
        .with_expiry_timestamp_ms(NO_TIMESTAMP)
}

/// Handles ExpireDelegationToken.
pub(crate) async fn expire(call: &Call, _: ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse {
    ExpireDelegationTokenResponse::default()
        .with_error_code(error_code(call))
        .with_expiry_timestamp_ms(NO_TIMESTAMP)
}

/// Handles DescribeDelegationToken.
pub(crate) async fn describe(
    call: &Call,
    _: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse::default().with_error_code(error_code(call))
}
