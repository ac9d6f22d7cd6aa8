//! TLS as bytes in and bytes out: sessions, certificates, what both are made from. Pure: it knows no socket.

mod buffer;
mod clients;
pub mod config;
mod session;

pub use buffer::Buffer;
pub use rustls;
pub use session::{HEADER, OVERHEAD, RECORD, Received, Session, State, record_length};

#[cfg(test)]
mod tests;
