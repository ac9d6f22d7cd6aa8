//! Who a client certificate names, as Kafka has it: its subject as Java writes it, through `ssl.principal.mapping.rules`.

mod mapping_rules;
mod subject;

pub use mapping_rules::{InvalidRule, MappingRules};
pub use subject::subject_of;
