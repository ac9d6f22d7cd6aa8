//! Decides whether retention can trust the timestamps in batch headers.
//!
//! Milena 0.1 stored compressed batches without checking them, and replication carries those to other brokers. So a
//! broker trusts headers only if it started empty, and every broker that it has seen since trusted them too.

use milena_control::cluster::{CHECKED_TIMESTAMPS, ClusterImage, Features};
use milena_storage::LogDirs;
use tracing::warn;

/// Whether this broker trusts batch headers. Once lost, the trust does not return.
pub struct HeaderTrust(bool);

impl HeaderTrust {
    /// Reads the state from the log directories. Call this before logs are opened.
    pub fn load(dirs: &LogDirs) -> HeaderTrust {
        HeaderTrust::save(dirs, dirs.in_service().all(|dir| dir.has_checked_timestamps()))
    }

    /// Ends the trust if a broker in `image` may hold unchecked batches. Call this before following its leaders.
    pub fn update(&mut self, dirs: &LogDirs, image: &ClusterImage) {
        let lacks = |features: &Features| features.level(CHECKED_TIMESTAMPS) == 0;
        if self.0 && (lacks(&Features::own()) || image.brokers.values().any(|broker| lacks(&broker.features)))
        {
            *self = HeaderTrust::save(dirs, false);
        }
    }

    fn save(dirs: &LogDirs, is_trusted: bool) -> HeaderTrust {
        if !is_trusted {
            Features::withdraw_checked_timestamps();
        }
        for error in dirs.in_service().filter_map(|dir| dir.set_checked_timestamps(is_trusted).err()) {
            warn!(%error, "cannot update the checked-timestamps marker");
        }
        HeaderTrust(is_trusted)
    }
}
