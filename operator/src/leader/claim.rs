//! Decides when a candidate may acquire a Lease. Does no I/O.

use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::LeaseSpec;

/// A Lease that another process holds, and when this process first saw this version of it. Expiry is measured
/// from that time, so clocks of different machines are never compared.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObservedLease {
    spec: LeaseSpec,
    since: Instant,
}

impl ObservedLease {
    /// Returns when the Lease expires unless it is renewed. `default` is the duration of a Lease without
    /// `leaseDurationSeconds`.
    pub(crate) fn free_at(&self, default: Duration) -> Instant {
        let requested = self.spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        self.since + requested.map_or(default, Duration::from_secs)
    }
}

/// What a candidate should do.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Claim {
    /// The candidate holds the Lease and should renew it.
    Renew,
    /// The Lease has no holder or has expired, and the candidate should acquire it.
    Take,
    /// Another candidate holds the Lease. Pass the value to the next call of [`decide`], which uses it to
    /// detect expiry.
    Wait(ObservedLease),
}

/// Decides what to do with a Lease. It is free if it has no holder, or was seen unchanged for its whole
/// duration.
pub(crate) fn decide(
    identity: &str,
    spec: &LeaseSpec,
    seen: Option<ObservedLease>,
    now: Instant,
    default: Duration,
) -> Claim {
    match spec.holder_identity.as_deref() {
        None | Some("") => return Claim::Take,
        Some(holder) if holder == identity => return Claim::Renew,
        Some(_) => {}
    }
    match seen {
        Some(seen) if seen.spec == *spec => {
            if now >= seen.free_at(default) {
                Claim::Take
            } else {
                Claim::Wait(seen)
            }
        }
        _ => Claim::Wait(ObservedLease { spec: spec.clone(), since: now }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: Duration = Duration::from_secs(5);

    fn held(by: &str, transitions: i32) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(by.to_owned()),
            lease_duration_seconds: Some(4),
            lease_transitions: Some(transitions),
            ..LeaseSpec::default()
        }
    }

    #[test]
    fn free_and_own_leases_are_claimed_at_once() {
        let now = Instant::now();
        assert_eq!(decide("me", &LeaseSpec::default(), None, now, DEFAULT), Claim::Take);
        assert_eq!(decide("me", &held("", 1), None, now, DEFAULT), Claim::Take);
        assert_eq!(decide("me", &held("me", 1), None, now, DEFAULT), Claim::Renew);
    }

    #[test]
    fn foreign_lease_is_claimed_only_after_its_full_duration() {
        let start = Instant::now();
        let Claim::Wait(seen) = decide("me", &held("other", 1), None, start, DEFAULT) else {
            panic!("taken")
        };
        assert_eq!(seen.free_at(DEFAULT), start + Duration::from_secs(4));
        let early = start + Duration::from_millis(3999);
        assert_eq!(
            decide("me", &held("other", 1), Some(seen.clone()), early, DEFAULT),
            Claim::Wait(seen.clone())
        );
        let late = start + Duration::from_secs(4);
        assert_eq!(decide("me", &held("other", 1), Some(seen.clone()), late, DEFAULT), Claim::Take);
        // If the holder renews the Lease, the wait for its expiry starts over.
        let Claim::Wait(again) = decide("me", &held("other", 2), Some(seen), late, DEFAULT) else {
            panic!("taken")
        };
        assert_eq!(again.since, late);
    }
}
