//! Real keepers over real logs and a bucket in memory.

#![allow(clippy::cast_possible_truncation, clippy::cast_possible_wrap, clippy::cast_sign_loss)]

mod cases;
mod mistakes;
mod node;
mod restores;
mod simulation;
mod takeover;
