//! What a broker decides while it follows another Kafka cluster, the source. Time and the source's answers come as arguments.

pub mod coordinators;
pub mod preflight;
pub mod records;
pub mod topics;
pub mod way_back;
