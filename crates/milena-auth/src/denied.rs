//! Authentication failures.

use std::borrow::Cow;

use thiserror::Error;

/// An authentication failure. Its `Display` text is meant for the broker log and contains no secrets.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{reason}")]
pub struct Denied {
    reason: Cow<'static, str>,
    /// The message for the client, or `None` for the generic message.
    client_message: Option<Cow<'static, str>>,
    /// The user name that the client sent.
    user: Option<String>,
}

impl Denied {
    /// Creates a failure whose reason is hidden from the client, because it could reveal which users exist.
    #[must_use]
    pub fn silently(reason: impl Into<Cow<'static, str>>) -> Denied {
        Denied { reason: reason.into(), client_message: None, user: None }
    }

    /// Creates a failure whose reason is sent to the client. Use Kafka's wording where Kafka has one.
    #[must_use]
    pub fn openly(reason: impl Into<Cow<'static, str>>) -> Denied {
        let reason = reason.into();
        Denied { client_message: Some(reason.clone()), reason, user: None }
    }

    /// Sets a message for the client that differs from the logged reason.
    #[must_use]
    pub fn with_client_message(self, message: &'static str) -> Denied {
        Denied { client_message: Some(message.into()), ..self }
    }

    /// Attaches the user name that the client sent.
    #[must_use]
    pub fn of(self, user: &str) -> Denied {
        Denied { user: Some(user.to_owned()), ..self }
    }

    /// Returns the user name that the client sent, if any.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the message for the client, or `None` if it gets the generic message.
    #[must_use]
    pub fn told(&self) -> Option<&str> {
        self.client_message.as_deref()
    }
}
