//! Maps API server errors to Kafka errors.

use kafka_protocol::ResponseError;
use kube::core::Status;
use milena_control::Refusal;
use milena_kubeclient::never_connected;

use super::outage::causes;

/// Maximum length of a message returned to clients, in characters.
const MAX_MESSAGE: usize = 500;

/// The Kafka error for each invalid field. The first matching prefix wins.
const FIELDS: &[(&str, ResponseError)] = &[
    ("spec.partitions", ResponseError::InvalidPartitions),
    ("spec.replicas", ResponseError::InvalidReplicationFactor),
    ("spec.config", ResponseError::InvalidConfig),
    ("spec.topicName", ResponseError::InvalidTopicException),
    ("metadata.name", ResponseError::InvalidTopicException),
];

/// A failed API request, classified by whether it took effect.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The request had no effect and can be retried.
    #[error("{0}")]
    Unreachable(String),
    /// The request may or may not have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// The API server rejected the request.
    #[error("{}", .0.message)]
    Refused(Box<Status>),
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Failure {
        match error {
            kube::Error::Api(status) if matches!(status.code, 429 | 503) => {
                Failure::Unreachable(shorten(&status.message))
            }
            kube::Error::Api(status) if status.code >= 500 => Failure::Unknown(shorten(&status.message)),
            kube::Error::Api(status) => Failure::Refused(status),
            error if never_connected(&error) => Failure::Unreachable(shorten(&causes(&error))),
            error => Failure::Unknown(shorten(&causes(&error))),
        }
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        match failure {
            // Kafka clients retry NOT_CONTROLLER, and take it to mean that nothing was changed.
            Failure::Unreachable(why) => Refusal::new(
                ResponseError::NotController,
                format!("The Kubernetes API server cannot be reached: {why}"),
            ),
            Failure::Unknown(why) => Refusal::new(
                ResponseError::RequestTimedOut,
                format!(
                    "The Kubernetes API server did not respond, so the change may or may not have been applied: {why}"
                ),
            ),
            Failure::Refused(status) => refused(&status),
        }
    }
}

fn refused(status: &Status) -> Refusal {
    let message = shorten(&reasons(status));
    match status.code {
        400 | 422 => Refusal::new(code_of_fields(status), message),
        401 | 403 => Refusal::new(
            ResponseError::PolicyViolation,
            format!("Kubernetes denied the broker's request: {message}"),
        ),
        404 => Refusal::new(ResponseError::UnknownTopicOrPartition, message),
        409 => Refusal::new(
            ResponseError::RequestTimedOut,
            format!("The object was modified concurrently; try again: {message}"),
        ),
        _ => Refusal::new(
            ResponseError::UnknownServerError,
            format!("The Kubernetes API server rejected the request: {message}"),
        ),
    }
}

/// Returns the text of an API server rejection for a Kafka client. Prefers the individual causes to the
/// overall message, because the causes omit the object's kind and name.
fn reasons(status: &Status) -> String {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    let causes: Vec<&str> =
        causes.map(|cause| plain(&cause.message)).filter(|text| !text.is_empty()).collect();
    if causes.is_empty() { status.message.clone() } else { causes.join("; ") }
}

/// Strips the prefix `Invalid value: "object": ` from a validation rule's message.
fn plain(message: &str) -> &str {
    let rule = message.strip_prefix("Invalid value: \"").and_then(|rest| rest.split_once("\": "));
    rule.map_or(message, |(_, text)| text)
}

fn code_of_fields(status: &Status) -> ResponseError {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    let code =
        |field: &str| FIELDS.iter().find(|(prefix, _)| field.starts_with(prefix)).map(|(_, code)| *code);
    causes.filter_map(|cause| code(&cause.field)).next().unwrap_or(ResponseError::InvalidRequest)
}

fn shorten(message: &str) -> String {
    match message.char_indices().nth(MAX_MESSAGE) {
        None => message.to_owned(),
        Some(_) => message.chars().take(MAX_MESSAGE).chain("…".chars()).collect(),
    }
}

#[cfg(test)]
mod tests;
