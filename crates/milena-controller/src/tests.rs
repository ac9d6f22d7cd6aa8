//! Tests the controller against an in-memory store that behaves like the API server.

mod assignments;
mod by_load;
mod chunks;
mod defaults;
mod deleted;
mod disks;
mod elections;
mod events;
mod identity;
mod joining;
mod lease;
mod mirrors;
mod moves;
mod paused;
mod placement;
mod random;
mod recovery;
mod removal;
mod replace;
mod restore;
mod roll;
mod topics;
mod world;

pub(crate) use world::World;
