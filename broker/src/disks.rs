//! Manages this broker's log directories: replica placement, moves between directories, retention, compaction
//! and cleanup. Reads and writes are in [`milena_replicas`], which does not depend on this module.

mod case_collisions;
mod cleaner;
mod housekeeping;
mod leadership;
mod manager;
mod moves;
mod open;
mod orphans;
mod placement;
mod removals;
mod soft_deleted;
mod timestamps;

pub(crate) use manager::Manager;
pub(crate) use milena_node::node::generation;
pub(crate) use moves::{Move, Moves};
pub(crate) use orphans::unserved;
pub(crate) use soft_deleted::sizes_of_restorable;

#[cfg(test)]
mod tests;
