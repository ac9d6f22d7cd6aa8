//! Decides which image the brokers' pods use. Does no I/O.

use milena_reasons::Reason;
use serde::{Deserialize, Serialize};

/// Maximum number of earlier images that are remembered. Helm keeps as many revisions.
const MAX_EARLIER_IMAGES: usize = 10;

/// A cluster's current broker image, its last working image, and the image of a failed upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Images {
    /// The image in the pod templates.
    pub current: String,
    /// The last image that all brokers ran successfully.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub good: Option<String>,
    /// The image that was rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failed: Option<FailedUpgrade>,
    /// The images that the cluster was upgraded from, most recent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<String>,
}

/// A failed upgrade attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FailedUpgrade {
    image: String,
    /// The value that the annotation `milena.dev/retry-upgrade` had when the upgrade failed. The upgrade is
    /// retried when a user sets the annotation to a different value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry: Option<String>,
}

impl Images {
    /// Returns the state of a cluster that runs `image` with no upgrade in progress. `has_served` is whether
    /// brokers have become ready with `image`. If so, `image` is also recorded as the last working image.
    pub(crate) fn running(image: &str, has_served: bool) -> Self {
        Self { current: image.to_owned(), good: has_served.then(|| image.to_owned()), ..Self::default() }
    }

    /// Returns whether a change to `image` undoes a completed upgrade.
    pub(crate) fn is_rollback_to(&self, image: &str) -> bool {
        self.earlier.iter().any(|earlier| earlier == image)
    }

    /// Continues the history of `before`. A rollback forgets the images that it undoes, so that returning to them
    /// is an upgrade again.
    pub(crate) fn with_history_of(self, before: &Self) -> Self {
        let mut earlier: Vec<String> = before.good.iter().chain(&before.earlier).cloned().collect();
        if let Some(index) = earlier.iter().position(|image| Some(image) == self.good.as_ref()) {
            earlier.drain(..=index);
        }
        earlier.truncate(MAX_EARLIER_IMAGES);
        Self { earlier, ..self }
    }

    /// Returns the state with the last working image in the pod templates, or None if no image has worked yet.
    pub(crate) fn reverted(&self) -> Option<Self> {
        Some(Self { current: self.good.clone()?, ..self.clone() })
    }

    /// Returns whether an upgrade has started and not finished.
    pub(crate) fn is_upgrading(&self) -> bool {
        self.good.as_ref().is_some_and(|good| *good != self.current)
    }
}

/// The desired image and the state of the brokers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UpgradeTarget<'a> {
    /// The desired image.
    pub image: &'a str,
    /// The annotation `milena.dev/retry-upgrade`.
    pub retry: Option<&'a str>,
    /// Whether a broker that got the new image has failed to catch up within the upgrade's timeout.
    pub is_overdue: bool,
    /// Whether the current image has proven to work: at least one broker is ready, and all broker pods use
    /// the current pod templates.
    pub has_served: bool,
}

/// The desired number of brokers, and how many of them have the new image. The latter counts are 0 unless an
/// upgrade is in progress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BrokerCounts {
    /// The desired number of brokers.
    pub wanted: usize,
    /// Number of brokers whose pods already use the image being rolled out (the image in the pod templates).
    pub taken: usize,
    /// Number of brokers whose pods use the image being rolled out, are ready and have caught up.
    pub in_sync: usize,
}

/// The condition reason and message of a waiting upgrade.
pub(crate) type Wait = (Reason, String);

/// The phase of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// No upgrade is pending.
    Done,
    /// The upgrade may not start or continue yet.
    Waiting(Wait),
    /// The upgrade has started, but no broker that runs the new image has caught up yet.
    FirstBroker,
    /// The remaining brokers are being upgraded.
    Rolling,
    /// The upgrade was rolled back, because the first broker to get the new image did not catch up in time.
    RolledBack,
}

/// Decides which broker image to run, and returns it with the phase of the upgrade. The callback `must_wait`
/// returns the reason if the upgrade has to wait. It is only called if brokers have to restart to change
/// their image.
pub(crate) fn decide(
    before: &Images,
    target: &UpgradeTarget<'_>,
    brokers: BrokerCounts,
    must_wait: impl FnOnce() -> Option<Wait>,
) -> (Images, Progress) {
    let attempt = FailedUpgrade { image: target.image.to_owned(), retry: target.retry.map(str::to_owned) };
    // A user retries a failed upgrade by giving the annotation `milena.dev/retry-upgrade` a new value.
    // Removing the annotation does not start a retry.
    let has_failed = |failed: &FailedUpgrade| {
        failed.image == target.image && (target.retry.is_none() || *failed == attempt)
    };
    if before.failed.as_ref().is_some_and(has_failed) {
        return (before.clone(), Progress::RolledBack);
    }
    let is_current = before.current == target.image;
    // Switch to the desired image immediately if no broker has ever been ready, or if no broker should run,
    // because nothing is at risk then. Returning to the last working image is immediate too (see below).
    let Some(good) = before.good.as_deref().filter(|_| brokers.wanted > 0) else {
        return (Images::running(target.image, is_current && target.has_served), Progress::Done);
    };
    let is_through = brokers.taken == brokers.wanted
        && (brokers.in_sync == brokers.wanted || target.is_overdue && brokers.in_sync > 0);
    if good == target.image || is_current && is_through {
        return (Images::running(target.image, true), Progress::Done);
    }
    if is_current && target.is_overdue && brokers.in_sync == 0 {
        return (Images { failed: Some(attempt), ..Images::running(good, true) }, Progress::RolledBack);
    }
    let images = |current: &str| Images { current: current.to_owned(), ..Images::running(good, true) };
    match must_wait() {
        Some(wait) => (images(&before.current), Progress::Waiting(wait)),
        None if is_current && brokers.in_sync > 0 => (images(target.image), Progress::Rolling),
        None => (images(target.image), Progress::FirstBroker),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: UpgradeTarget<'_> =
        UpgradeTarget { image: "new", retry: None, is_overdue: false, has_served: true };
    const OVERDUE: UpgradeTarget<'_> = UpgradeTarget { is_overdue: true, ..NEW };

    fn closed() -> Option<Wait> {
        Some((Reason::WaitingForWindow, String::new()))
    }

    fn of_three(taken: usize, in_sync: usize) -> BrokerCounts {
        BrokerCounts { wanted: 3, taken, in_sync }
    }

    fn begun() -> Images {
        decide(&Images::running("old", true), &NEW, of_three(0, 0), || None).0
    }

    #[test]
    fn first_broker_upgrades_before_the_others() {
        let begun = begun();
        assert_eq!((begun.current.as_str(), begun.good.as_deref()), ("new", Some("old")));
        for (brokers, progress) in [
            (of_three(1, 0), Progress::FirstBroker),
            (of_three(1, 1), Progress::Rolling),
            (of_three(3, 2), Progress::Rolling),
        ] {
            assert_eq!(decide(&begun, &NEW, brokers, || None), (begun.clone(), progress));
        }
        let done = (Images::running("new", true), Progress::Done);
        assert_eq!(decide(&begun, &NEW, of_three(3, 3), closed), done);
        assert_eq!(
            decide(&begun, &OVERDUE, of_three(3, 2), closed),
            done,
            "one broker is down for an unrelated reason"
        );
    }

    #[test]
    fn waiting_upgrade_neither_starts_nor_continues() {
        for (images, brokers) in [(Images::running("old", true), of_three(0, 0)), (begun(), of_three(1, 1))] {
            let (after, progress) = decide(&images, &NEW, brokers, closed);
            assert_eq!((after, progress), (images, Progress::Waiting(closed().unwrap())));
        }
    }

    #[test]
    fn rollback_ignores_windows_and_holds_until_retry() {
        let (back, progress) = decide(&begun(), &OVERDUE, of_three(1, 0), closed);
        assert_eq!(
            (back.current.as_str(), back.is_upgrading(), progress),
            ("old", false, Progress::RolledBack)
        );
        assert_eq!(decide(&back, &NEW, of_three(0, 0), || None), (back.clone(), Progress::RolledBack));
        let again = UpgradeTarget { retry: Some("1"), ..NEW };
        assert_eq!(decide(&back, &again, of_three(0, 0), || None), (begun(), Progress::FirstBroker));
        let (back, _) =
            decide(&begun(), &UpgradeTarget { is_overdue: true, ..again }, of_three(1, 0), || None);
        for target in [again, NEW] {
            assert_eq!(decide(&back, &target, of_three(0, 0), || None).1, Progress::RolledBack);
        }
        assert_eq!(
            decide(&back, &UpgradeTarget { image: "newer", ..again }, of_three(0, 0), || None).0.current,
            "newer"
        );
        assert_eq!(
            decide(&back, &UpgradeTarget { image: "old", ..NEW }, of_three(0, 0), closed).1,
            Progress::Done
        );
    }

    #[test]
    fn only_earlier_images_are_rollbacks() {
        let rollbacks = |history: &[&str]| {
            let run = |before, image: &&str| Images::running(image, true).with_history_of(&before);
            let images = history.iter().fold(Images::default(), run);
            ["1", "2", "3"].map(|image| images.is_rollback_to(image))
        };
        assert_eq!(rollbacks(&["1", "2", "3", "3"]), [true, true, false]);
        assert_eq!(rollbacks(&["1", "2", "3", "2"]), [true, false, false]);
        assert_eq!(rollbacks(&["1", "2", "3", "1"]), [false; 3]);
    }

    #[test]
    fn later_broker_failure_does_not_roll_back() {
        assert_eq!(decide(&begun(), &OVERDUE, of_three(2, 1), || None), (begun(), Progress::Rolling));
    }

    #[test]
    fn downgrade_and_never_ready_cluster_do_not_wait() {
        let back = decide(&begun(), &UpgradeTarget { image: "old", ..NEW }, of_three(1, 1), closed);
        assert_eq!(back, (Images::running("old", true), Progress::Done));
        let mistyped = Images::running("nwe", false);
        assert_eq!(
            decide(&mistyped, &NEW, of_three(0, 0), closed),
            (Images::running("new", false), Progress::Done)
        );
        let served = decide(&Images::running("new", false), &NEW, of_three(0, 0), closed).0;
        assert_eq!(served, Images::running("new", true));
    }
}
