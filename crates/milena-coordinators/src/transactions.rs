//! The transaction coordinator, as a state machine without I/O, clocks or async.
//!
//! A [`Coordinator`] holds every transactional id of one partition of `__transaction_state`. A change takes
//! effect only when its record is committed. Until then, other requests for the same id wait or must retry.
//! That record alone decides the outcome of a transaction. From then on, markers ([`Coordinator::markers`])
//! must reach all of its partitions, however often the coordinator moves.
//!
//! | module | subject |
//! |---|---|
//! | `transaction` | the state of one transactional id and its transitions, as pure values |
//! | `requests` | InitProducerId, AddPartitionsToTxn and EndTxn, with Kafka's validation and error codes |
//! | `connections` | recognizing an EndTxn that the network may have delayed |
//! | `markers` | commit and abort markers that partitions have not acknowledged |
//! | `receipts` | the outcome of a transaction whose marker a partition has lost |
//! | `pause` | holding back commit markers while a restore point is taken |
//! | `copies` | ids that a mirror's source coordinates |
//! | `placeholder` | offsets that a cutover reserves for the source's markers |
//! | `record` | the records of `__transaction_state`, in Kafka's format |
//! | `coordinator` | all ids of a partition: pending writes, timeouts, expiry, loading |

mod connections;
mod coordinator;
mod copies;
mod error;
mod load;
mod markers;
mod pause;
mod placeholder;
mod receipts;
mod record;
mod requests;
mod safeguards;
mod transaction;

pub use coordinator::{Config, Coordinator, Effects, Event, Response};
pub use copies::{Adopt, Mirroring};
pub use error::Error;
pub use load::Replay;
pub use markers::{Marker, PendingMarkers};
pub use placeholder::{Placeholder, PlaceholderKind};
pub use receipts::{Receipt, ReceiptSearch};
pub use requests::{Add, End, Init};
pub use transaction::{Anchor, Generation, Producer, State, Topics, Transaction};
