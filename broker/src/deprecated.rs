//! Former names and signatures of public items.

use std::time::Duration;

use milena_control::{Refusal, quotas::Quota};

use crate::api::{Appended, Call};

impl Appended {
    /// The former name of [`Self::record_quota_usage`].
    #[deprecated(note = "renamed to `record_quota_usage`")]
    pub fn pay(&mut self, length: usize, time: Duration) {
        self.record_quota_usage(length, time);
    }
}

impl Call {
    /// The former name of [`Self::record_quota_usage`].
    #[deprecated(note = "renamed to `record_quota_usage`")]
    pub fn pay(&self, used: &[(Quota, f64)]) -> Duration {
        self.record_quota_usage(used)
    }

    /// The former name of [`Self::record_partition_mutations`].
    ///
    /// # Errors
    /// See [`Self::record_partition_mutations`].
    #[deprecated(note = "renamed to `record_partition_mutations`")]
    pub fn pay_for_partitions(&self, count: i32) -> Result<(), Refusal> {
        self.record_partition_mutations(count)
    }
}

/// Tiered storage, restore points and restores. See [`milena_archive_io`].
pub mod archive {
    use std::sync::Arc;

    use tokio::sync::watch;

    use crate::broker::Broker;

    pub use milena_archive_io::*;
    pub use milena_node::node::StorageHandle as Storage;

    /// Calls [`milena_archive_io::start`] with the broker's services.
    #[deprecated(note = "use `milena_archive_io::start`")]
    pub fn start(broker: &Arc<Broker>, stop: watch::Receiver<bool>) {
        milena_archive_io::start(broker.archive_services(), stop);
    }

    /// Calls [`milena_archive_io::write_final_restore_point`] with the broker's services.
    #[deprecated(note = "use `milena_archive_io::write_final_restore_point`")]
    pub async fn write_last_moment(broker: &Broker) {
        milena_archive_io::write_final_restore_point(&broker.archive_services()).await;
    }
}
