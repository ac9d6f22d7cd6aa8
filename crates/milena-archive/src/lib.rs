//! Tiered storage and restore points on object storage.
//!
//! - [`bucket`]: the client for S3, Google Cloud Storage, Azure Blob Storage and local directories.
//! - [`layout`] and [`manifest`]: the names of a partition's objects, and the index of its segments.
//! - [`pages`]: the objects with the older entries of long manifests and restore point histories.
//! - [`tier`]: uploads, retention, compaction and reads of tiered segments.
//! - [`catalog`]: restore points, from which a new cluster can be created.
//! - [`pack`]: the objects in which restore points save many slow partitions together.
//!
//! # Invariants
//!
//! - A manifest changes only by compare-and-swap, and never to a lower leader epoch (safety rule 16).
//! - Only committed records are uploaded, and no segment is overwritten (safety rule 17).
//! - A local record is deleted only after the manifest lists its copy (safety rule 18).
//! - A segment is deleted only after a manifest has retired it and no restore point needs it (safety rules 19
//!   and 23).
//! - Another cluster's objects are only read (safety rule 21).

pub mod bucket;
pub mod buffers;
pub mod catalog;
pub mod layout;
pub mod manifest;
pub mod pack;
pub mod pages;
pub mod threads;
pub mod tier;
