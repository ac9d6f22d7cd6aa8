//! Records in object storage: the bucket, what lies in it, and the catalog from which a cluster is made anew.

pub mod bucket;
mod buffers;
pub mod catalog;
mod deprecated;
pub mod layout;
pub mod manifest;
pub mod threads;
pub mod tier;
