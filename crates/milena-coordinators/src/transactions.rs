//! Transactions as state machines. No I/O, no clock, no async.
//!
//! One [`Coordinator`] holds every transactional id of one partition of `__transaction_state`. A change is written
//! first and counts once its record is committed; until then other requests about the same id are told to come again. A
//! transaction that has ended is decided by that record alone: from then on the partitions in it have to be told, by
//! markers ([`Coordinator::markers`]), however often the coordinator moves meanwhile.
//!
//! | room | subject |
//! |---|---|
//! | `transaction` | one transactional id and what may become of it: pure values |
//! | `requests` | InitProducerId, AddPartitionsToTxn, EndTxn: which producer may do what, with Kafka's error codes |
//! | `markers` | partitions that have not heard yet how a transaction has ended |
//! | `pause` | holding back commit markers while a restore point is taken |
//! | `copies` | ids whose coordinator is at the source of a mirror |
//! | `placeholder` | offsets that a cutover reserves for the source's markers |
//! | `record` | the records of `__transaction_state`, in Kafka's format |
//! | `coordinator` | all ids of a partition: writes under way, timeouts, expiry, loading |

mod coordinator;
mod copies;
mod error;
mod load;
mod markers;
mod pause;
mod placeholder;
mod record;
mod requests;
mod transaction;

pub use coordinator::{Config, Coordinator, Effects, Event, Response};
pub use copies::Adopt;
pub use error::Error;
pub use load::Replay;
pub use markers::{Marker, Untold};
pub use placeholder::{Placeholder, PlaceholderKind};
pub use requests::{Add, End, Init};
pub use transaction::{Generation, LAST_EPOCH, Producer, State, Topics, Transaction};
