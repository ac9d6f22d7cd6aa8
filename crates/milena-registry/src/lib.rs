//! A schema registry without I/O. It uses the REST API and the topic format of Confluent's Schema Registry.
//!
//! A [`Registry`] is the state built from the records of `_schemas`. [`answer`] handles a [`Request`] against that
//! state. It returns the response, and the records that must be committed before the response is sent. Only
//! [`Registry::apply`] changes the state.

mod config;
mod contract;
mod definition;
mod error;
mod progress;
mod record;
mod request;
mod routes;
mod state;
mod subject;
mod validation;

pub use error::Error;
pub use progress::Progress;
pub use record::Record;
pub use request::{Method, Request};
pub use routes::{Access, Outcome, Reply, Rights, answer, answer_or_pause};
pub use state::Registry;
pub use subject::topic_of;
pub use validation::{SchemaId, Strategy};

/// The registry's topic. It is compacted and has one partition.
pub const TOPIC: &str = "_schemas";

#[cfg(test)]
mod tests;
