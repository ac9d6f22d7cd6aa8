//! Detects clock skew from the timestamp that the API server puts on each Lease renewal.

use k8s_openapi::{api::coordination::v1::Lease, jiff::Timestamp};

use crate::MANAGER;

/// Compares this machine's clock with the time in a Lease that this broker has just written.
pub(crate) fn compare_clocks(written: &Lease) {
    let entries = written.metadata.managed_fields.iter().flatten();
    let own = entries.filter(|entry| entry.manager.as_deref() == Some(MANAGER));
    if let Some(time) = own.filter_map(|entry| Some(entry.time.as_ref()?.0)).max() {
        milena_storage::clock::compare(Timestamp::now().as_millisecond(), time.as_millisecond());
    }
}
