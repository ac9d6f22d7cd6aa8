//! The HTTP/1.1 client and server setup of Milena's programs.
//!
//! [`ClientConfig`] builds a pooled client for URLs. [`Connection`] sends requests over a stream that the caller has opened,
//! such as a port-forward. [`ServerConfig`] serves an accepted connection.
//!
//! # Invariants
//!
//! - A [`Client`] always verifies the certificate of an HTTPS server. No option turns that off.
//! - [`read_body`] and [`Connection::send`] read a body only up to the size that the caller allows.
//! - A server limits the size of a request's headers and the time to receive them. Its handler must limit the body.

#[cfg(feature = "clouds")]
pub mod aws;
mod client;
#[cfg(feature = "clouds")]
mod cloud;
mod server;

use std::{error::Error, iter::successors};

pub use client::{Client, ClientConfig, Connection, read_body};
#[cfg(feature = "clouds")]
pub use cloud::CloudClient;
pub use server::ServerConfig;

/// An error of any type.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// Formats an error with all its causes, because hyper's own messages omit them.
pub fn error_chain(error: &dyn Error) -> String {
    let causes = successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    causes.fold(
        error.to_string(),
        |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") },
    )
}
