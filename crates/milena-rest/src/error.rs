//! Error responses.

use std::fmt::Display;

use hyper::StatusCode;
use kafka_protocol::ResponseError;
use milena_admin::Error;
use serde_json::json;

/// Maximum length of a message in characters. Messages quote the input, and each record can have its own.
const MAX_MESSAGE_LENGTH: usize = 800;

/// An error response, or the failure of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestError {
    /// The HTTP status.
    pub status: StatusCode,
    /// The cause.
    pub message: String,
}

impl RestError {
    /// Creates an error response.
    pub fn new(status: StatusCode, message: impl Display) -> RestError {
        RestError { status, message: message.to_string().chars().take(MAX_MESSAGE_LENGTH).collect() }
    }

    pub(crate) fn bad_request(message: impl Display) -> RestError {
        RestError::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn unprocessable(message: impl Display) -> RestError {
        RestError::new(StatusCode::UNPROCESSABLE_ENTITY, message)
    }

    pub(crate) fn too_large(message: impl Display) -> RestError {
        RestError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }

    pub(crate) fn context(self, context: impl Display) -> RestError {
        RestError::new(self.status, format!("{context}: {}", self.message))
    }

    /// Returns the JSON body.
    #[must_use]
    pub fn body(&self) -> String {
        json!({ "error_code": self.status.as_u16(), "message": self.message }).to_string()
    }
}

impl From<Error> for RestError {
    fn from(error: Error) -> RestError {
        let status = match &error {
            Error::Authentication { .. } => StatusCode::UNAUTHORIZED,
            Error::Registry { status: 401 | 403, .. } => StatusCode::FORBIDDEN,
            Error::Missing(_) => StatusCode::NOT_FOUND,
            Error::Registry { status: ..500, .. } | Error::Setting(_) => StatusCode::BAD_REQUEST,
            Error::Malformed { .. } => StatusCode::UNPROCESSABLE_ENTITY,
            Error::Refused { error, .. } => match ResponseError::try_from_code(error.code) {
                Some(ResponseError::TopicAuthorizationFailed | ResponseError::ClusterAuthorizationFailed) => {
                    StatusCode::FORBIDDEN
                }
                Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge) => {
                    StatusCode::PAYLOAD_TOO_LARGE
                }
                Some(ResponseError::OffsetOutOfRange) => StatusCode::RANGE_NOT_SATISFIABLE,
                Some(
                    ResponseError::InvalidRecord
                    | ResponseError::InvalidTimestamp
                    | ResponseError::InvalidTopicException
                    | ResponseError::PolicyViolation,
                ) => StatusCode::BAD_REQUEST,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            },
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        RestError::new(status, error)
    }
}
