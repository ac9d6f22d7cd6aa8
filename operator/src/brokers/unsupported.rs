//! Finds the brokers that keep a starting operator unready; see [`crate::upgrade_gate`].

use std::time::Duration;

use milena_cluster_protocol::features::{ISR_RELAY, RELEASE, RELEASE_LEVEL};
use milena_cluster_protocol::lease::LeaseReport;
use milena_controller::lease::Instant;

use super::lease::PublishedState;
use super::{BrokerState, Brokers};

/// Time without a Lease renewal or probe response after which an unsupported broker counts as gone. It is longer
/// than a Lease, because the decision is final and the watches of a starting operator may lag.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// Returns whether a broker runs the previous release or a later one.
pub(super) fn is_supported(report: &LeaseReport) -> bool {
    match report.features.level(RELEASE) {
        // 0.3.0 has no release level, and has the same features as 0.2.2. Only the version tells them apart.
        0 => {
            let is_newer = report.version.as_ref().is_some_and(|version| !version.starts_with("0.2."));
            is_newer && report.features.level(ISR_RELAY) > 0
        }
        level => level >= RELEASE_LEVEL - 1,
    }
}

impl BrokerState {
    /// Returns the broker's state if its Lease is held, and no version of the Lease has shown a supported release.
    /// A supported broker rewrites its Lease every second, so an edit of the annotations cannot make it seem old.
    fn unsupported_lease(&self) -> Option<&PublishedState> {
        let published = &self.parsed.as_ref()?.published;
        (published.is_held && !published.is_marked && !self.was_supported).then_some(published)
    }
}

impl Brokers {
    /// Returns whether any Lease claims that an unsupported broker is running.
    pub(crate) fn has_unsupported_lease(&self) -> bool {
        self.records.values().any(|record| record.unsupported_lease().is_some())
    }

    /// Returns whether an unsupported broker is running. Users can write Leases, so the broker must also have a
    /// pod and a registration for the Lease's broker epoch, and the Lease's own duration is ignored.
    pub(crate) fn has_live_unsupported_broker(&self, now: Instant) -> bool {
        self.records.iter().any(|(id, record)| {
            let Some(published) = record.unsupported_lease() else { return false };
            // A registration without a key is not renewed when its broker restarts.
            let registration = self.members.brokers.get(id);
            let is_registered = registration
                .is_some_and(|it| i64::from(it.epoch) == published.epoch || it.endpoint.is_none());
            let silence = self.leases.last_sign_of_life(*id).map(|time| now.saturating_sub(time));
            record.address.is_some()
                && (is_registered || !self.are_members_known)
                && silence.is_some_and(|silence| silence < MAX_SILENCE)
        })
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::coordination::v1::Lease;
    use kube::ResourceExt as _;
    use milena_cluster_protocol::features::Features;
    use milena_crds::names;

    use super::*;
    use crate::brokers::tests::{lease, members, pod_at};

    const START: Instant = Duration::ZERO;

    fn endpoint(epoch: i32) -> String {
        format!("epoch={epoch} port=9091 key={}", "5c".repeat(32))
    }

    fn with_features(epoch: i32, features: &str) -> Lease {
        let mut lease = lease(0, epoch, 0);
        let annotations =
            [(names::INTERNAL_ENDPOINT, endpoint(epoch)), (names::FEATURES, features.to_owned())];
        lease.annotations_mut().extend(annotations.map(|(name, value)| (name.to_owned(), value)));
        lease
    }

    fn old(epoch: i32) -> Lease {
        with_features(epoch, "group.version=1")
    }

    fn supported(epoch: i32) -> Lease {
        with_features(epoch, &Features::supported(false).to_string())
    }

    /// Returns a cluster whose broker has a pod and is registered in broker epoch 1.
    fn listed(lease: &Lease) -> Brokers {
        let mut brokers = Brokers::default();
        brokers.set_members_known(true);
        brokers.apply_members(Some(&members(&[("milena.dev/broker-0", &endpoint(1))])));
        brokers.apply_pod("demo", &pod_at("10.0.0.5"), START);
        brokers.apply_lease("demo", lease, false, START);
        brokers
    }

    #[test]
    fn previous_release_is_the_oldest_supported_one() {
        let relay = "group.version=1,milena.isr.relay.version=1";
        let level = |level: i16| format!("{relay},{RELEASE}={level}");
        for (version, features, expected) in [
            ("0.1.0", String::new(), false),
            ("0.2.1", "group.version=1".to_owned(), false),
            ("0.2.2", relay.to_owned(), false),
            ("0.3.0", relay.to_owned(), true),
            ("any", level(RELEASE_LEVEL - 2), false),
            ("any", level(RELEASE_LEVEL - 1), true),
            ("any", level(RELEASE_LEVEL), true),
            // The operator is rolled back before its brokers.
            ("any", level(RELEASE_LEVEL + 1), true),
        ] {
            let mut lease = with_features(1, &features);
            lease.annotations_mut().insert(names::BROKER_VERSION.to_owned(), version.to_owned());
            assert_eq!(!listed(&lease).has_unsupported_lease(), expected, "{version}: {features}");
        }
    }

    #[test]
    fn old_broker_counts_until_it_is_silent_whatever_its_lease_duration() {
        let mut long = old(1);
        long.spec.as_mut().unwrap().lease_duration_seconds = Some(3600);
        let mut brokers = listed(&long);
        assert!(brokers.has_live_unsupported_broker(MAX_SILENCE / 2));
        assert!(!brokers.has_live_unsupported_broker(MAX_SILENCE));
        brokers.apply_running(0, 1, MAX_SILENCE / 2);
        assert!(brokers.has_live_unsupported_broker(MAX_SILENCE), "it has responded to a probe");
    }

    #[test]
    fn supported_released_and_marked_leases_do_not_count() {
        let (mut released, mut marked) = (old(1), old(1));
        released.spec.as_mut().unwrap().holder_identity = None;
        marked.annotations_mut().insert(names::BELIEVED_DEAD.to_owned(), "1".to_owned());
        for lease in [supported(1), released, marked] {
            assert!(!listed(&lease).has_unsupported_lease(), "{lease:?}");
        }
    }

    #[test]
    fn features_of_a_previous_process_are_ignored() {
        let mut downgraded = supported(1);
        downgraded.spec.as_mut().unwrap().lease_transitions = Some(2);
        let mut brokers = listed(&downgraded);
        brokers.apply_members(Some(&members(&[("milena.dev/broker-0", "epoch=1 address=10.0.0.5")])));
        assert!(brokers.has_live_unsupported_broker(START));
    }

    #[test]
    fn lease_alone_does_not_count() {
        let (mut without_pod, mut edited) = (listed(&old(1)), listed(&supported(1)));
        without_pod.remove_pod("demo", "demo-0", START);
        without_pod.remove_lease("demo", "demo-0");
        without_pod.apply_lease("demo", &old(1), true, START);
        edited.apply_lease("demo", &old(1), true, START);
        for brokers in [without_pod, edited, listed(&old(2))] {
            assert!(!brokers.has_live_unsupported_broker(START), "{brokers:?}");
        }
    }
}
