//! Tests the controller against an in-memory store that behaves like the API server.

mod adoption;
mod assignments;
mod chunks;
mod copies;
mod defaults;
mod deleted;
mod elections;
mod events;
mod evictions;
mod handover;
mod hibernation;
mod identity;
mod isr_shrink;
mod joining;
mod leader_handovers;
mod lease;
mod load_balancing;
mod log_comparison;
mod mirrors;
mod move_causes;
mod move_elections;
mod moves;
mod paused;
mod placement;
mod random;
mod recovery;
mod replace;
mod restore;
mod roll;
mod scale_down;
mod schemas_topic;
mod simulation;
mod topics;
mod world;

pub(crate) use world::World;
