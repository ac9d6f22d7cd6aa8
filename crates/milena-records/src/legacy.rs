//! Message sets, the format that preceded record batches. Magic 0 (Kafka 0.8) has no timestamps, and magic 1
//! (Kafka 0.10, KIP-32) adds them.
//!
//! A message set is a sequence of messages. A compressed message is a *wrapper* whose value is another
//! message set.
//!
//! Only batches with magic 2 are appended to a log. [`up_convert`] converts what old producers send, and
//! [`down_convert`] converts batches for old consumers. A log that an old Kafka broker wrote may still
//! contain messages, which the `stored` module reads without conversion.

mod down;
mod format;
mod message;
mod stored;
mod up;

pub use down::down_convert;
pub use format::MessageFormat;
pub(crate) use message::Message;
pub(crate) use message::MessageSet;
pub use up::up_convert;

pub(crate) use message::check_message;
pub(crate) use stored::{parse_message, records_of_message};
