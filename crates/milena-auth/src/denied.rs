//! Why a login fails.

use std::borrow::Cow;

use thiserror::Error;

/// Why a login fails. What it says is for the broker's log, and names no secret.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{reason}")]
pub struct Denied {
    reason: Cow<'static, str>,
    /// What the client is told, where that is not what all are told.
    told: Option<Cow<'static, str>>,
    /// The name that the client gave.
    user: Option<String>,
}

impl Denied {
    /// A reason that the client is not told: it could learn from it who has an account here.
    #[must_use]
    pub fn silently(reason: impl Into<Cow<'static, str>>) -> Denied {
        Denied { reason: reason.into(), told: None, user: None }
    }

    /// A reason that Kafka tells its clients, in Kafka's words.
    #[must_use]
    pub fn openly(reason: impl Into<Cow<'static, str>>) -> Denied {
        let reason = reason.into();
        Denied { told: Some(reason.clone()), reason, user: None }
    }

    /// The same reason, where the client is told something else.
    #[must_use]
    pub fn telling(self, told: &'static str) -> Denied {
        Denied { told: Some(told.into()), ..self }
    }

    /// The same reason, with the name that the client gave.
    #[must_use]
    pub fn of(self, user: &str) -> Denied {
        Denied { user: Some(user.to_owned()), ..self }
    }

    /// The user that the client wanted to be, where it said so.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// What the client is told beyond that its login has failed.
    #[must_use]
    pub fn told(&self) -> Option<&str> {
        self.told.as_deref()
    }
}
