//! Replica placement: one model of the cluster and one ordered list of goals.
//!
//! | Module | Job |
//! |---|---|
//! | `model` | The brokers, and what they would host if the planned changes were made |
//! | `goals` | What a replica costs on a broker |
//! | `imbalance` | Whether disk usage and traffic are within the tolerances |
//! | `steps` | Small changes that lower the cost |
//! | `assign`, `batches` | The steps for new partitions and for a new replication factor |
//! | `search`, `shares`, `leaders` | The steps for drains, joins and requested rebalances, computed in slices |
//! | `relieve` | The steps for load balancing |
//!
//! Everything here is deterministic, and nothing here writes. The `placer` module decides when to ask, and
//! carries out the result.

pub(crate) mod assign;
mod batches;
mod counts;
mod goals;
mod imbalance;
mod leaders;
mod load_moves;
mod model;
mod search;
mod shares;
mod steps;

pub(crate) use batches::Batches;
pub(crate) use counts::Load;
pub(crate) use imbalance::{Imbalance, PERCENT, Resource, Tolerance};
pub(crate) use load_moves::{Candidate, SelectedMove};
pub(crate) use model::{Availability, BrokerLoad, Mobility, Model, Partition, Space, signed};
pub(crate) use search::{DrainBlockers, Move, Scope, Search};
