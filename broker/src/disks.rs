//! This broker's data directories: which partition's log is in which of them, moves between them, retention, compaction, and
//! files that nothing needs any more. What clients do with a log is in [`milena_replicas`], which knows nothing of this.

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
