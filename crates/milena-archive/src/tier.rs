//! Tiered storage: uploads the sealed segments of a partition to the bucket, and reads them back.
//!
//! A broker with a bucket has one [`Archive`], and an [`ArchivedLog`] for each replica. On a partition's
//! leader, a [`Keeper`] uploads, expires and compacts segments, and passes each new manifest (the list of
//! segments in the bucket) to readers. The local log stays an ordinary log with a later start offset.

mod adopt;
mod archive;
mod audit;
mod backup;
mod cache;
mod compact;
mod copiers;
mod cutoff;
mod error;
mod holds;
mod keeper;
mod lineage;
mod listing;
mod load_limit;
mod log;
mod mark;
mod object;
mod origin;
mod packer;
mod page_store;
mod permit;
mod pins;
mod plan;
mod quota;
mod read;
mod reconcile;
mod recover;
mod restored;
mod salvage;
mod search;
mod state;
mod sweep;
#[cfg(test)]
mod tests;
mod unpack;
mod upload;

pub use archive::{Archive, Counters, Limits, Transfers};
pub(crate) use audit::is_listed_in_full;
pub use backup::BucketEnds;
pub use error::TierError;
pub use holds::RestoreHold;
pub use keeper::{Keeper, LocalLog};
pub use lineage::HistoryEnd;
pub(crate) use load_limit::LoadLimit;
pub use log::{ArchivedLog, Origin};
pub use mark::{Bounds, MAX_PACKED_BYTES, Mark, Scope, freeze_ends};
pub use object::CHUNK_BYTES;
pub use packer::Packer;
pub(crate) use page_store::PageStore;
pub use plan::{Backlog, Policy};
pub use read::{Located, ReadRequest};
pub use state::{RemoteTracker, discards_remote_data};

/// Runs blocking or CPU-heavy work without stalling the runtime's other tasks.
fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    use tokio::runtime::{Handle, RuntimeFlavor};
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
