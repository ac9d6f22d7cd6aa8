//! Decides how a transaction gets the same outcome in this cluster as at the source (safety rule 15).
//!
//! `milena-mirror-io` reads the state of both coordinators, calls these functions and applies their results.
//! The parameter `is_mirrored` returns whether a topic belongs to the mirror.

pub mod anchors;
pub mod commits;
pub mod cutover;
pub mod follow;
pub mod requests;
pub mod reserved;
pub mod scope;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
