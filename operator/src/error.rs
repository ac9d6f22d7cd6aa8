//! API server errors, classified by how to handle them.

use kube::core::Status;

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Another operator replica is, or may be, the leader. Nothing was written.
    #[error("this operator replica is not the leader")]
    NotLeader,
    /// The namespace is being deleted, so there is nothing to do in it.
    #[error("the namespace is being deleted")]
    Terminating,
    /// The object was changed or deleted since it was read. The watch will deliver its current state.
    #[error("the object was modified concurrently")]
    Conflict,
    /// The object does not exist.
    #[error("the object does not exist")]
    NotFound,
    /// The API server rejected the request as invalid or forbidden. A retry would fail too.
    #[error("{0}")]
    Refused(String),
    /// The request timed out. A write may or may not have been applied.
    #[error("the API server did not respond")]
    Timeout,
    /// The API server is down or failing. The request can be retried.
    #[error("{}", milena_kubeclient::explain_error(.0))]
    Api(kube::Error),
    /// An object cannot be converted to or from JSON.
    #[error("{0}")]
    Json(#[from] serde_json::Error),
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        let kube::Error::Api(status) = &error else { return Self::Api(error) };
        match () {
            () if terminating(status) => Self::Terminating,
            () if status.is_conflict() || status.is_already_exists() => Self::Conflict,
            () if status.is_not_found() => Self::NotFound,
            () if status.is_invalid() || status.is_forbidden() || is_rejection(&status.message) => {
                Self::Refused(status.message.clone())
            }
            () => Self::Api(error),
        }
    }
}

impl Error {
    /// Returns whether the error is routine: a lost race, lost leadership, or a deleted object or namespace.
    #[must_use]
    pub(crate) fn is_benign(&self) -> bool {
        matches!(self, Self::NotLeader | Self::Terminating | Self::Conflict | Self::NotFound)
    }
}

/// Returns whether a message reports a rejection that need not have status 403 or 422. An admission webhook or
/// policy chooses its own status.
fn is_rejection(message: &str) -> bool {
    is_malformed_apply(message) || is_admission_denial(message)
}

/// Returns whether an admission webhook or policy denied a request.
pub(crate) fn is_admission_denial(message: &str) -> bool {
    message.starts_with("admission webhook") && message.contains("denied the request")
        || message.contains("ValidatingAdmissionPolicy") && message.contains("denied request")
}

/// Returns whether an apply had an unknown or mistyped field, which the API server reports as status 500.
pub(crate) fn is_malformed_apply(message: &str) -> bool {
    message.starts_with("failed to create typed patch object")
}

/// Returns whether a create failed because the namespace is being deleted, which is a 403 with a specific
/// cause.
fn terminating(status: &Status) -> bool {
    let cause = |details: &kube::core::response::StatusDetails| {
        details.causes.iter().any(|cause| cause.reason == "NamespaceTerminating")
    };
    status.details.as_ref().is_some_and(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(status: serde_json::Value) -> Error {
        kube::Error::Api(Box::new(serde_json::from_value(status).unwrap())).into()
    }

    #[test]
    fn api_errors_are_classified() {
        let terminating = serde_json::json!({
            "code": 403, "reason": "Forbidden",
            "details": {"causes": [{"reason": "NamespaceTerminating", "message": "it goes", "field": "x"}]}
        });
        assert!(matches!(error(terminating), Error::Terminating));
        let denied =
            serde_json::json!({"code": 400, "message": "admission webhook \"a\" denied the request"});
        assert!(matches!(error(denied), Error::Refused(_)));
        let forbidden = serde_json::json!({"code": 403, "reason": "Forbidden", "message": "no"});
        assert!(matches!(error(forbidden), Error::Refused(message) if message == "no"));
        assert!(matches!(error(serde_json::json!({"code": 409, "reason": "Conflict"})), Error::Conflict));
        assert!(matches!(
            error(serde_json::json!({"code": 409, "reason": "AlreadyExists"})),
            Error::Conflict
        ));
        assert!(matches!(error(serde_json::json!({"code": 404, "reason": "NotFound"})), Error::NotFound));
        assert!(matches!(error(serde_json::json!({"code": 500})), Error::Api(_)));
        assert_eq!(
            error(serde_json::json!({"code": 500, "message": "no etcd"})).to_string(),
            "no etcd (HTTP 500)"
        );
    }
}
