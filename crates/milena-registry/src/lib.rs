//! A schema registry without I/O, with the REST interface and the topic format of Confluent's.
//!
//! A [`Registry`] is what the records of `_schemas` add up to. [`answer`] takes it and a [`Request`], and gives the
//! reply and the records that have to be committed before the reply is sent. Only [`Registry::apply`] changes it.

mod config;
mod contract;
mod definition;
mod demand;
mod error;
mod record;
mod request;
mod routes;
mod state;
mod subject;

pub use demand::{SchemaId, Strategy};
pub use error::Error;
pub use record::Record;
pub use request::{Method, Request};
pub use routes::{Access, Outcome, Reply, Rights, answer};
pub use state::Registry;
pub use subject::topic_of;

/// The topic of a registry: one partition, compacted.
pub const TOPIC: &str = "_schemas";

#[cfg(test)]
mod tests;
