//! Refusals, with the original's codes. The first three digits of a code are the status of HTTP.

use std::fmt::Display;

use serde_json::json;

use crate::Reply;

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// `error_code`
    pub code: u32,
    /// The cause, for people.
    pub message: String,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// The body is no JSON, or a field has another type.
    pub const BAD_REQUEST: u32 = 400;
    /// The client has not logged in.
    pub const UNAUTHORIZED: u32 = 401;
    /// The client lacks a right.
    pub const FORBIDDEN: u32 = 40301;
    /// The request or its response does not fit the memory limit.
    pub const MEMORY_LIMIT: u32 = 413;
    pub(crate) const SUBJECT_NOT_FOUND: u32 = 40401;
    pub(crate) const VERSION_NOT_FOUND: u32 = 40402;
    pub(crate) const SCHEMA_NOT_FOUND: u32 = 40403;
    pub(crate) const SUBJECT_SOFT_DELETED: u32 = 40404;
    pub(crate) const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
    pub(crate) const VERSION_SOFT_DELETED: u32 = 40406;
    pub(crate) const VERSION_NOT_SOFT_DELETED: u32 = 40407;
    pub(crate) const NO_CONFIG: u32 = 40408;
    pub(crate) const NO_MODE: u32 = 40409;
    /// Confluent's newest releases have a code of five digits for it, which clients such as franz-go do not know.
    pub(crate) const INCOMPATIBLE: u32 = 409;
    pub(crate) const INVALID_SCHEMA: u32 = 42201;
    pub(crate) const INVALID_VERSION: u32 = 42202;
    pub(crate) const INVALID_LEVEL: u32 = 42203;
    pub(crate) const INVALID_MODE: u32 = 42204;
    /// The mode, or a mirror, allows no such change.
    pub const NOT_PERMITTED: u32 = 42205;
    pub(crate) const REFERENCED: u32 = 42206;
    pub(crate) const INVALID_SUBJECT: u32 = 42208;
    /// The topic takes no record of that size.
    pub const TOO_LARGE: u32 = 42209;
    pub(crate) const INVALID_RULES: u32 = 42210;
    pub(crate) const CONTEXT_NOT_EMPTY: u32 = 42211;
    /// The topic cannot be read or written. Nothing has changed.
    pub const STORE: u32 = 50001;
    /// It is not known whether the change was made.
    pub const TIMEOUT: u32 = 50002;

    /// A refusal with that code.
    pub fn new(code: u32, message: impl Display) -> Error {
        Error { code, message: message.to_string() }
    }

    pub(crate) fn no_subject(subject: &str) -> Error {
        Error::new(Error::SUBJECT_NOT_FOUND, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(version: i32) -> Error {
        Error::new(Error::VERSION_NOT_FOUND, format!("Version {version} not found."))
    }

    pub(crate) fn no_route() -> Error {
        Error::new(404, "HTTP 404 Not Found")
    }

    pub(crate) fn wrong_method() -> Error {
        Error::new(405, "HTTP 405 Method Not Allowed")
    }

    pub(crate) fn wrong_type(field: &str, expected: &str) -> Error {
        Error::new(Error::BAD_REQUEST, format!("'{field}' must be {expected}"))
    }
}

impl From<Error> for Reply {
    fn from(Error { code, message }: Error) -> Reply {
        let status = u16::try_from(if code > 999 { code / 100 } else { code }).unwrap_or(500);
        Reply { status, body: json!({"error_code": code, "message": message}).to_string() }
    }
}
