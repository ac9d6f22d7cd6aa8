//! Sans-I/O TLS, built on rustls.
//!
//! A [`Session`] turns received bytes into plaintext and plaintext into bytes to send. It never touches a
//! socket, and the caller owns all I/O buffers. The [`config`] module builds client and server configs from
//! PEM certificates and keys.

mod buffer;
pub mod config;
mod session;

pub use buffer::Buffer;
pub use rustls;
pub use session::{HEADER, OVERHEAD, RECORD, Received, Session, State, record_length};

#[cfg(test)]
mod tests;
