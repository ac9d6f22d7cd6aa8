//! Derives a user name from a client certificate as Kafka does: formats the subject like Java, then applies
//! `ssl.principal.mapping.rules`.

mod mapping_rules;
mod subject;

pub use mapping_rules::{InvalidRule, MappingRules};
pub use subject::subject_of;
