//! Replica placement: one model of the cluster and one ordered list of goals.
//!
//! | Module | Job |
//! |---|---|
//! | `model` | The brokers, and what they would host if the planned changes were made |
//! | `goals` | What a replica costs on a broker |
//! | `steps` | Small changes that lower the cost |
//! | `assign` | The steps for new partitions and for a new replication factor |
//! | `search` | The steps for drains, joins and requested rebalances, computed in slices |
//!
//! Everything here is deterministic, and nothing here writes. The `reassignments` module carries out the
//! result of a search, and `load_balancing` has the same goals judge the moves that it considers.

mod assign;
mod counts;
mod deprecated;
mod goals;
mod model;
mod search;
mod steps;

pub use assign::TooFew;
pub use counts::{Load, Share};
#[allow(deprecated)]
pub use deprecated::{add_replicas, drop_replicas, place};
pub(crate) use model::{Availability, Mobility, Model, Partition, Space, signed};
pub(crate) use search::{DrainBlockers, Move, Scope, Search};
