//! The schema registry's state as this broker last read it. The produce path validates records against it.

use std::sync::{OnceLock, atomic::AtomicI64};

use arc_swap::ArcSwapOption;
use milena_registry::Registry;
use uuid::Uuid;

/// The part of the schema registry that request handlers read without a lock.
#[derive(Default)]
pub struct SchemaCache {
    /// Port on which this process serves the registry, and the Kafka listener it is restricted to, if any.
    pub port: OnceLock<(u16, Option<String>)>,
    /// Latest snapshot, or `None` before the first request.
    pub snapshot: ArcSwapOption<SchemaSnapshot>,
    /// Monotonic time, in milliseconds, until which `snapshot` counts as current. Until then, produced
    /// records are validated without rereading the `_schemas` topic.
    pub trusted_until_ms: AtomicI64,
}

/// The registry's state at one offset of the `_schemas` topic.
#[derive(Clone, Default)]
pub struct SchemaSnapshot {
    /// Subjects, schemas and configs.
    pub registry: Registry,
    /// Id of the `_schemas` topic, or nil if it does not exist.
    pub topic: Uuid,
    /// Leader epoch of the `_schemas` partition during which this snapshot's records were read.
    pub leader_epoch: i32,
    /// Offset of the first record in `_schemas` that this snapshot does not include.
    pub end: i64,
}
