//! Decides which transactions involve the source.

use milena_coordinators::transactions::{Producer, State, Topics, Transaction};

pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Returns whether only this cluster has a transaction's records in this topic.
pub fn is_local(name: &str, is_mirrored: impl Fn(&str) -> bool) -> bool {
    name != OFFSETS_TOPIC && !is_mirrored(name)
}

/// Returns whether a transaction with these partitions involves the source cluster, because it includes a
/// mirrored topic or group offsets.
pub(crate) fn concerns_source(partitions: &Topics, is_mirrored: impl Fn(&str) -> bool) -> bool {
    partitions.keys().any(|name| !is_local(name, &is_mirrored))
}

/// Works like [`concerns_source`], but stays true for a transaction that waits for the source after its
/// mirrored topics were deleted.
pub fn involves_source(here: &Transaction, is_mirrored: impl Fn(&str) -> bool) -> bool {
    here.is_in_doubt || here.usable_anchor().is_some() || concerns_source(&here.partitions, is_mirrored)
}

/// Returns whether `here` is an open transaction of `producer` that involves the source.
pub fn is_open_at_source(here: &Transaction, producer: Producer, is_mirrored: impl Fn(&str) -> bool) -> bool {
    here.state == State::Ongoing && here.producer == producer && involves_source(here, is_mirrored)
}

/// Returns whether a failback has to wait for a transaction to end, because the source could not end it
/// after the failback. `is_selected` returns whether the mirror selects the transactional id.
pub fn delays_failback(
    partitions: &Topics,
    is_selected: impl FnOnce() -> bool,
    is_mirrored: impl Fn(&str) -> bool,
) -> bool {
    partitions.keys().any(|name| is_mirrored(name))
        || (partitions.contains_key(OFFSETS_TOPIC) && is_selected())
}
