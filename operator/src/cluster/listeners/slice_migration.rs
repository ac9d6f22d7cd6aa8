//! Rewrites the EndpointSlices of external listeners after they have replaced slices with the same pods.
//!
//! That happens in an upgrade from a release with a shared bootstrap slice, and when `externalTrafficPolicy`
//! changes. The new slices are applied before the old ones are deleted, so that no port is left without an
//! endpoint. But Cilium 1.18 drops the addresses of a deleted slice even if another slice has them, until that
//! slice changes. The new slices therefore have an annotation that is removed shortly after the deletion.

use std::time::{Duration, Instant};

use crate::cluster::validate::ResolvedCluster;
use crate::cluster::{Observed, build};

/// Time between the deletion and the rewrite. Cilium merges changes that arrive close together.
pub(crate) const REWRITE_DELAY: Duration = Duration::from_secs(2);

/// The progress of replacing a cluster's EndpointSlices.
#[derive(Clone, Copy, Default)]
pub(crate) enum SliceMigration {
    #[default]
    Done,
    Deleting,
    DeletedAt(Instant),
}

impl SliceMigration {
    /// Updates the progress, and returns whether the slices need the annotation.
    pub(crate) fn advance(&mut self, cluster: &ResolvedCluster, observed: &Observed) -> bool {
        let mut slices = observed.owned.iter().filter(|((kind, _), _)| kind == "endpointslices");
        *self = match *self {
            _ if slices.any(|(_, slice)| build::is_superseded_slice(cluster, slice)) => Self::Deleting,
            Self::Deleting => Self::DeletedAt(Instant::now()),
            Self::DeletedAt(time) if time.elapsed() >= REWRITE_DELAY => Self::Done,
            unchanged => unchanged,
        };
        !matches!(self, Self::Done)
    }
}
