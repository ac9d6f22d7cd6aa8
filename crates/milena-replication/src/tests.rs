//! Unit tests of the replication state machines.

mod follower;
mod isr;
mod leader;
mod replica;
mod world;
