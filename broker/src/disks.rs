//! Manages this broker's log directories: replica placement, moves between directories, retention, compaction
//! and cleanup. Reads and writes are in [`milena_replicas`], which does not depend on this module.

mod away;
mod cleaner;
mod housekeeping;
mod leftovers;
mod manager;
mod moves;
mod open;
mod placement;
mod removals;
mod spelling;

pub use away::sizes as sizes_of_deleted;
pub use leftovers::unserved;
pub use manager::Manager;
pub use milena_node::{
    node::generation,
    retention::{cleaner_limits, retain},
};
pub use moves::{Move, Moves};
