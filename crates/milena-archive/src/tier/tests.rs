//! Tests of tiered storage with real upload tasks (`Keeper`), real logs and an in-memory bucket.

#![allow(clippy::cast_possible_truncation, clippy::cast_possible_wrap, clippy::cast_sign_loss)]

mod cases;
mod compaction;
mod deletions;
mod lower_retention;
mod mistakes;
mod node;
mod packs;
mod pages;
mod recovery;
mod replica;
mod restores;
mod shortening;
mod simulation;
mod takeover;
mod uploads;
