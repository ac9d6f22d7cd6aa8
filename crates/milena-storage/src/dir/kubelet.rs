//! Keeps extra space free on volumes that share the node's file system (local-path, hostPath). The kubelet
//! evicts pods long before that file system is full.

use std::path::Path;

use super::{LogDir, Space};
use crate::fs;

/// The kubelet's default eviction thresholds in percent: `nodefs.available` and `imagefs.available`.
const NODE_PERCENT: u64 = 10;
const IMAGES_PERCENT: u64 = 15;
/// Number of consecutive measurements (one per second) for which free space may be below the kubelet's
/// default eviction threshold. If the pod has not been evicted by then, the broker concludes that the kubelet
/// uses another threshold.
const MAX_MEASUREMENTS_BELOW: u32 = 300;

/// Infers whether the kubelet evicts pods at its default free-space threshold. A pod cannot query the
/// threshold, and some clusters, such as those of `kind`, disable it. If the pod keeps running with less free
/// space, the threshold is not enforced.
#[derive(Debug, Default)]
pub(super) struct Eviction {
    percent: u64,
    /// Whether the kubelet seems to enforce its default eviction threshold. `None` before the first
    /// measurement.
    in_force: Option<bool>,
    measurements_below: u32,
}

impl Eviction {
    pub(super) fn below(percent: u64) -> Eviction {
        Eviction { percent, ..Eviction::default() }
    }

    /// Records a measurement and returns the bytes to keep free in addition to the broker's own `reserve`.
    pub(super) fn extra_reserve(&mut self, space: Space, reserve: u64) -> u64 {
        let threshold = (space.total / 100).saturating_mul(self.percent);
        let is_below = space.free < threshold;
        self.measurements_below = if is_below { self.measurements_below.saturating_add(1) } else { 0 };
        let in_force = match self.in_force {
            None => !is_below,
            Some(true) => self.measurements_below <= MAX_MEASUREMENTS_BELOW,
            // The broker has concluded that the kubelet does not enforce the eviction threshold. Start to
            // respect the threshold again only once free space is well above it. Otherwise, freeing a little
            // space would make the broker reject writes that it accepted with less free space.
            Some(false) => space.free >= threshold.saturating_add(reserve.saturating_mul(2)),
        };
        self.in_force = Some(in_force);
        if in_force { threshold } else { 0 }
    }
}

impl LogDir {
    /// Keeps enough space free to avoid pod eviction, if this directory is on a file system that the kubelet
    /// monitors. `of_kubelet` is a file in the kubelet's directory, and `of_images` is a path on the image
    /// file system.
    ///
    /// Returns the eviction threshold in percent, or `None` if the directory is on neither file system.
    pub fn reserve_space_for_kubelet(&self, of_kubelet: &Path, of_images: &Path) -> Option<u64> {
        let shares = |other: &Path| {
            let other = fs::open_dir(other).and_then(|other| fs::space(&other));
            other.is_ok_and(|other| self.space().is_ok_and(|own| is_same_file_system(own, other)))
        };
        let thresholds = [(of_images, IMAGES_PERCENT), (of_kubelet, NODE_PERCENT)];
        let (_, percent) = thresholds.into_iter().find(|(path, _)| shares(path))?;
        self.disk.set_eviction_threshold(percent);
        Some(percent)
    }
}

/// Returns whether two disk space measurements appear to be of the same file system. Device numbers cannot
/// tell, because overlays and subvolumes have their own. The free space may differ slightly because of writes
/// between the measurements.
fn is_same_file_system(one: Space, other: Space) -> bool {
    one.total == other.total && one.free.abs_diff(other.free) <= one.total / 200
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(eviction: &mut Eviction, free: u64) -> u64 {
        eviction.extra_reserve(Space { total: 1000, free }, 10)
    }

    #[test]
    fn threshold_is_ignored_if_the_pod_starts_below_it() {
        let mut eviction = Eviction::below(15);
        assert_eq!([70, 60, 155, 170].map(|free| look(&mut eviction, free)), [0, 0, 0, 150]);
        assert_eq!(look(&mut Eviction::default(), 500), 0, "a dedicated volume");
    }

    #[test]
    fn threshold_is_ignored_if_the_pod_is_not_evicted() {
        let mut eviction = Eviction::below(10);
        assert!((0..1000).all(|_| look(&mut eviction, 105) == 100));
        assert!((0..MAX_MEASUREMENTS_BELOW).all(|_| look(&mut eviction, 99) == 100));
        assert_eq!(look(&mut eviction, 99), 0);
    }

    #[test]
    fn a_volume_of_the_same_size_is_not_the_node() {
        let space = |total, free| Space { total, free };
        assert!(is_same_file_system(space(1000, 700), space(1000, 698)));
        assert!(
            !is_same_file_system(space(1000, 700), space(1000, 990))
                && !is_same_file_system(space(1000, 700), space(999, 700))
        );
    }
}
