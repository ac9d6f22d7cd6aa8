//! Message sets: what was before record batches. Magic 0 (Kafka 0.8) has no timestamps, magic 1 (0.10, KIP-32) has.
//!
//! A set is messages one after the other. A compressed message is a wrapper, whose value is a message set. What is
//! appended to a log is batches of magic 2: [`up_convert`] takes what old clients produce, [`down_convert`] gives what
//! they can read. What Kafka itself wrote of old is in its logs yet, and read as it is (`stored`).

mod down;
mod format;
mod message;
mod stored;
mod up;

pub use down::down_convert;
pub use format::MessageFormat;
pub use message::{Message, MessageSet};
pub use up::up_convert;

pub(crate) use message::check_message;
pub(crate) use stored::{parse_message, records_of_message};
