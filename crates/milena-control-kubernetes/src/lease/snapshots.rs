//! Detects that a broker's volume was restored from a snapshot, by comparing what the volume recorded about
//! the previous broker process with what the Lease says (safety rule 3).

use std::{fmt, sync::Arc};

use k8s_openapi::{api::coordination::v1::Lease, jiff::Timestamp};
use milena_crds::{names, partition::Generation};
use milena_storage::{
    LastIncarnation, LogDir, LogDirs, SnapshotRestore, StorageError, VolumeContinuity, WitnessCheck,
};

use super::{
    position::LeasePosition,
    record::{epoch, is_released, later_incarnation},
};

/// Annotation of a broker's Lease: the broker epoch, the log mark, and the UID of the Lease. The log mark is
/// a counter in the data directories that increases while records are written.
const MARK: &str = "milena.dev/log-mark";
/// 2026-01-01 in seconds since the Unix epoch. If a broker's count of unclean starts is unknown, the number
/// of seconds since this date is used, because it exceeds any real count.
const COUNTED_FROM: i64 = 1_767_225_600;

/// What a starting broker found in its data directories. It is used to decide whether the directories were
/// restored from a volume snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartupEvidence {
    last: LastIncarnation,
    generation: Generation,
    /// Whether the broker already has a new log generation because an earlier startup suspected that the
    /// volume was restored from a snapshot.
    is_distrusted: bool,
    witness: WitnessCheck,
    /// A write to the Lease that the API server confirmed to an earlier process.
    position: LeasePosition,
}

/// The finding that a broker's data may come from a volume snapshot and lack acknowledged records, so the
/// broker needs a new log generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The highest known broker epoch, `log-mark` counter and unclean start count that the broker used after
    /// the volume snapshot was taken. The broker must not reuse these values.
    pub since: SnapshotRestore,
    evidence: Evidence,
    /// The log generation to replace, if it ended with a clean shutdown that the Lease does not show. A recovery
    /// election among such logs loses nothing (safety rule 8).
    pub(super) clean_generation: Option<Generation>,
}

/// Why a broker's data needs a new log generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    /// The volume is older than what the broker last wrote, according to the Lease or to the witness file (a
    /// copy of the log end offsets, kept outside the volume).
    Older,
    /// The volume may have been restored from a snapshot, and no Lease confirms that it has the broker's
    /// latest writes.
    Unconfirmed,
    /// The data matches the Lease, but nothing proves that the last writes survived. The previous process did
    /// not release the Lease, and the witness file (a copy of the log end offsets, kept outside the volume)
    /// is gone. This happens when a killed broker restarts in a new pod.
    Unwitnessed,
}

impl Snapshot {
    /// Makes the broker use a new log generation from its next start. Its existing ISR and ELR entries name
    /// the old generation and so stop counting, which keeps the broker from being elected with data that may
    /// be stale.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn renew_generation(&self, dirs: &LogDirs) -> Result<(), StorageError> {
        match self.evidence {
            Evidence::Older | Evidence::Unconfirmed => dirs.mark_restored(self.since),
            Evidence::Unwitnessed => dirs.raise_generation(),
        }
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let epoch = self.since.epoch;
        match self.evidence {
            Evidence::Older => write!(
                f,
                "the data was restored from a snapshot or copy: it is older than what broker epoch {epoch} wrote"
            ),
            Evidence::Unwitnessed => write!(
                f,
                "the data may be incomplete: the previous process (broker epoch {epoch}) did not release its \
                 Lease, and this pod has no witness file to check the log end offsets against"
            ),
            Evidence::Unconfirmed => write!(
                f,
                "the data may have been restored from a snapshot or copy: no Lease confirms that it has this \
                 broker's latest writes"
            ),
        }
    }
}

/// The parsed `milena.dev/log-mark` annotation of a Lease. The annotation is ignored if its broker epoch
/// differs from the Lease's, because older Milena releases renew the Lease without updating the annotation.
struct LeaseMark {
    mark: u64,
    /// Whether this Lease was restored from a backup. That shows because the annotation names a different
    /// Lease UID than this Lease has.
    is_restored: bool,
}

impl LeaseMark {
    fn of(lease: &Lease) -> Option<LeaseMark> {
        let mut words = annotation(lease, MARK)?.split(' ');
        words.next()?.parse().ok().filter(|noted: &i32| *noted == epoch(lease))?;
        let mark = words.next()?.parse().ok()?;
        Some(LeaseMark {
            mark,
            is_restored: words.next().is_some_and(|uid| Some(uid) != lease.metadata.uid.as_deref()),
        })
    }
}

fn annotation<'a>(lease: &'a Lease, name: &str) -> Option<&'a str> {
    lease.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// Annotates the Lease with the log mark, a counter on disk that increases while records are written. At the
/// next startup, the broker compares the annotation with the counter on disk to detect a restored volume. If
/// there are several data directories, the lowest of their counters is used.
pub(crate) fn marked(lease: Lease, dirs: &[Arc<LogDir>]) -> Lease {
    with_mark(lease, dirs.iter().map(|dir| dir.mark()).min().unwrap_or(0))
}

fn with_mark(mut lease: Lease, mark: u64) -> Lease {
    let text = format!("{} {mark} {}", epoch(&lease), lease.metadata.uid.as_deref().unwrap_or_default());
    lease.metadata.annotations.get_or_insert_default().insert(MARK.to_owned(), text.trim_end().to_owned());
    lease
}

impl StartupEvidence {
    /// Inspects the data directories at startup. `generation` is their current log generation.
    pub(crate) fn new(dirs: &LogDirs, generation: Generation, position: LeasePosition) -> StartupEvidence {
        let last = dirs.last_incarnation();
        let witness = match dirs.check_witnesses() {
            // The broker was killed and never had a witness file (a copy of the log end offsets, kept outside
            // the volume), so it ran an earlier Milena release. Assume that the data is complete, so that a
            // broker that is killed during an upgrade is not removed from the ISR.
            WitnessCheck::NeverUsed if !last.clean => WitnessCheck::Complete,
            witness => witness,
        };
        StartupEvidence { last, generation, is_distrusted: dirs.were_restored(), witness, position }
    }

    /// Returns whether the witness file, which records the log ends outside the volume, shows that the data
    /// is complete.
    pub(crate) fn is_witnessed(&self) -> bool {
        self.has_earlier_epoch() && self.witness == WitnessCheck::Complete
    }

    /// Returns whether an earlier broker process has recorded its broker epoch in these data directories.
    pub(crate) fn has_earlier_epoch(&self) -> bool {
        self.last.epoch > 0
    }

    /// Returns whether the data files were copied since the broker last ran, as when a volume is restored
    /// from a snapshot.
    pub(crate) fn is_copy(&self) -> bool {
        self.last.whereabouts == VolumeContinuity::Copied
    }

    /// Returns whether the API server has lost writes to the Lease, as in an etcd restore.
    pub(crate) fn is_rolled_back(&self, lease: Option<&Lease>) -> bool {
        lease.is_some_and(|lease| self.position.is_lost_in(lease))
    }

    /// Returns whether the broker stopped cleanly, and nothing suggests that its volume was restored or that its
    /// Lease was re-created from a backup.
    fn stopped_cleanly(&self, lease: Option<&Lease>) -> bool {
        self.last.clean
            && !self.is_copy()
            && self.witness != WitnessCheck::RolledBack
            && !lease.and_then(LeaseMark::of).is_some_and(|mark| mark.is_restored)
    }

    /// Returns whether the broker stopped cleanly before an etcd restore.
    fn stopped_before_etcd_restore(&self, lease: Option<&Lease>) -> bool {
        self.stopped_cleanly(lease) && self.is_rolled_back(lease)
    }

    /// Returns whether the broker stopped cleanly but could not release its Lease, which has lost no write.
    fn stopped_without_api_server(&self, lease: Option<&Lease>) -> bool {
        self.stopped_cleanly(lease)
            && self.position != LeasePosition::default()
            && !self.is_rolled_back(lease)
            && lease.is_some_and(|lease| epoch(lease) == self.last.epoch && !is_released(lease))
    }

    /// Compares the data directories with `lease`, the Lease that this broker left before it restarted, if
    /// any. Returns `Some` if the data may be stale, in which case the broker needs a new log generation.
    pub(crate) fn detect_stale_data(&self, lease: Option<&Lease>, now: Timestamp) -> Option<Snapshot> {
        let LastIncarnation { epoch: last_epoch, mark: last_mark, clean, whereabouts } = self.last;
        let noted = lease.and_then(LeaseMark::of);
        let mark = noted.as_ref().map(|noted| noted.mark);
        let is_of_last_life = lease.is_some_and(|lease| epoch(lease) == last_epoch);
        let later = lease.and_then(|lease| later_incarnation(lease, last_epoch));
        let is_older = later.is_some() || (is_of_last_life && mark > Some(last_mark));
        let own = lease.filter(|_| !noted.as_ref().is_some_and(|noted| noted.is_restored));
        // The Lease confirms that the data is current if the last process that used these directories also
        // wrote the Lease. If that process shut down cleanly, the `log-mark` counter in the Lease must also
        // equal the counter on disk. If it was killed or could not release the Lease, the two may differ,
        // because a process raises the counter on disk before it publishes the new value in the Lease.
        let missed_release = !is_older && self.stopped_without_api_server(lease);
        let vouches = own.is_some()
            && is_of_last_life
            && (!clean || missed_release || mark.is_none_or(|mark| mark == last_mark));
        let is_doubtful = match whereabouts {
            VolumeContinuity::Stayed => false,
            VolumeContinuity::Unknown => !vouches,
            // Trust a copied volume only if the copy was made after a clean shutdown. Otherwise it may lack
            // writes that were made after the last Lease renewal, which a comparison with the Lease cannot
            // reveal.
            VolumeContinuity::Copied => !vouches || !clean,
        };
        let named =
            own.and_then(|lease| annotation(lease, names::LOG_GENERATION)?.parse::<Generation>().ok());
        let named = named.filter(|named| named.disk == self.generation.disk);
        let is_current = own.is_some() && is_of_last_life;
        // If the log generation on disk is higher than the Lease's, the broker never published it, so no ISR
        // or ELR names it yet. It can serve as the broker's new log generation, and need not be raised again.
        let is_renewed =
            is_current && named.is_some_and(|named| named.unclean_starts < self.generation.unclean_starts);
        // The witness file is a copy of the log end offsets, kept outside the volume. Without it, two kinds
        // of writes could be lost unnoticed: appends after the last Lease renewal, and all writes of a
        // process that never reached the API server. Only a released Lease proves that there were no such
        // writes, because a broker that has released its Lease does not replicate until it has acquired the
        // Lease again. A Lease from an etcd backup cannot show the release, so it counts as no Lease if the
        // volume stayed mounted.
        let shows_shutdown =
            is_current && !(whereabouts == VolumeContinuity::Stayed && self.is_rolled_back(lease));
        let is_unwitnessed = self.witness != WitnessCheck::Complete
            && !is_renewed
            && if shows_shutdown { !(vouches && own.is_some_and(is_released)) } else { !clean };
        let evidence = match () {
            () if !self.has_earlier_epoch() => return None,
            () if is_older => Evidence::Older,
            () if self.is_distrusted => return None,
            () if self.witness == WitnessCheck::RolledBack && !is_renewed => Evidence::Older,
            () if is_doubtful => Evidence::Unconfirmed,
            () if !is_unwitnessed => return None,
            () if is_current && named == Some(self.generation) => Evidence::Unwitnessed,
            () => Evidence::Unconfirmed,
        };
        let unclean_starts = match named.filter(|_| is_older || vouches) {
            Some(named) => named.unclean_starts,
            // The broker's latest unclean start count is unknown. Its new log generation needs a count that
            // no other process has used, not even a process that started from this same snapshot. Use the
            // number of seconds since `COUNTED_FROM`. That exceeds every earlier count, because no broker
            // restarts as often as once per second.
            None => now
                .as_second()
                .saturating_sub(COUNTED_FROM)
                .clamp(1000, i32::MAX.into())
                .try_into()
                .unwrap_or(0),
        };
        let since =
            SnapshotRestore { epoch: later.unwrap_or(last_epoch), mark: mark.unwrap_or(0), unclean_starts };
        let is_clean = missed_release || self.stopped_before_etcd_restore(lease);
        Some(Snapshot { since, evidence, clean_generation: is_clean.then_some(self.generation) })
    }
}

#[cfg(test)]
mod tests {
    use VolumeContinuity::{Copied, Stayed, Unknown};
    use k8s_openapi::api::coordination::v1::LeaseSpec;

    use super::*;

    const SECONDS: u32 = 30_000_000;

    /// Returns a broker's Lease whose log generation records 7 unclean starts.
    fn lease(epoch: i32, mark: u64) -> Lease {
        let spec = Some(LeaseSpec { lease_transitions: Some(epoch), ..LeaseSpec::default() });
        let mut lease = Lease { spec, ..Lease::default() };
        lease.metadata.uid = Some("a".to_owned());
        lease.metadata.annotations =
            Some([(names::LOG_GENERATION.to_owned(), "0000000a-7".to_owned())].into());
        with_mark(lease, mark)
    }

    /// Returns the evidence from data directories that recorded broker epoch 4 and a `log-mark` counter of
    /// 10.
    fn found(clean: bool, whereabouts: VolumeContinuity) -> StartupEvidence {
        let last = LastIncarnation { epoch: 4, mark: 10, clean, whereabouts };
        let generation = Generation { disk: 10, unclean_starts: 5 };
        StartupEvidence {
            last,
            generation,
            is_distrusted: false,
            witness: WitnessCheck::Complete,
            position: LeasePosition::default(),
        }
    }

    /// Returns `None` if the data directories are trusted to be current. Otherwise returns a pair: whether
    /// the data is certainly stale, and the unclean start count that the broker's new log generation must
    /// exceed.
    fn judge(found: StartupEvidence, lease: Option<&Lease>) -> Option<(bool, u32)> {
        let now = Timestamp::from_second(COUNTED_FROM + i64::from(SECONDS)).unwrap();
        found
            .detect_stale_data(lease, now)
            .map(|snapshot| (snapshot.evidence == Evidence::Older, snapshot.since.unclean_starts))
    }

    #[test]
    fn data_keeps_its_generation_only_with_evidence_that_it_is_current() {
        let mut restored = lease(4, 10);
        restored.metadata.uid = Some("b".to_owned());
        let mut of_earlier_release = lease(3, 99);
        of_earlier_release.spec = lease(4, 0).spec;
        let (older, doubtful) = (Some((true, 7)), Some((false, SECONDS)));
        for (what, found, lease, verdict) in [
            ("moved to another node", found(true, Unknown), Some(lease(4, 10)), None),
            ("copied whole to another volume", found(true, Copied), Some(lease(4, 10)), None),
            ("killed before it reported the mark", found(false, Unknown), Some(lease(4, 9)), None),
            ("upgraded", found(true, Unknown), Some(of_earlier_release), None),
            ("re-created on its volumes", found(true, Stayed), None, None),
            ("etcd was restored", found(false, Stayed), Some(lease(2, 3)), None),
            ("from an earlier incarnation", found(true, Stayed), Some(lease(5, 10)), older),
            ("from earlier in the last incarnation", found(false, Stayed), Some(lease(4, 11)), older),
            ("copied in the last second", found(false, Copied), Some(lease(4, 10)), Some((false, 7))),
            ("in a new cluster", found(true, Unknown), None, doubtful),
            ("objects from an earlier incarnation", found(true, Unknown), Some(lease(3, 10)), doubtful),
            ("objects from earlier in that incarnation", found(true, Unknown), Some(lease(4, 9)), doubtful),
            ("objects from a backup", found(true, Unknown), Some(restored), doubtful),
        ] {
            assert_eq!(judge(found, lease.as_ref()), verdict, "{what}");
        }
    }

    #[test]
    fn without_a_witness_only_a_released_lease_keeps_the_generation() {
        use Evidence::{Older, Unconfirmed, Unwitnessed};
        use WitnessCheck::{Complete, Missing, RolledBack};
        let released = lease(4, 10);
        let mut held = released.clone();
        held.spec.as_mut().unwrap().holder_identity = Some("demo-1_a".to_owned());
        for (case, clean, witness, unclean_starts, lease, expected) in [
            ("killed", false, Complete, 7, Some(&held), None),
            ("rolled back after the last renewal", false, RolledBack, 7, Some(&held), Some(Older)),
            ("killed, in a new pod", false, Missing, 7, Some(&held), Some(Unwitnessed)),
            (
                "stopped without the API server, in a new pod",
                true,
                Missing,
                7,
                Some(&held),
                Some(Unwitnessed),
            ),
            ("power cut", false, Missing, 8, Some(&held), None),
            ("stopped, in a new pod", true, Missing, 7, Some(&released), None),
            ("stopped, in a re-created cluster", true, Missing, 7, None, None),
            ("killed, in a re-created cluster", false, Missing, 7, None, Some(Unconfirmed)),
        ] {
            let generation = Generation { disk: 10, unclean_starts };
            let found = StartupEvidence { witness, generation, ..found(clean, Stayed) };
            let snapshot = found.detect_stale_data(lease, Timestamp::UNIX_EPOCH);
            assert_eq!(snapshot.map(|snapshot| snapshot.evidence), expected, "{case}");
        }
    }

    #[test]
    fn clean_shutdown_is_recognized_after_an_etcd_restore() {
        let mut restored = lease(4, 9);
        restored.spec.as_mut().unwrap().holder_identity = Some("demo-1_a".to_owned());
        let position = LeasePosition::of(&LeasePosition::of(&restored).advance(restored.clone()));
        for (clean, volume, keeps_generation, is_lossless) in [
            (true, Stayed, true, true),
            (true, Unknown, false, true),
            (true, Copied, false, false),
            (false, Stayed, false, false),
        ] {
            let found = StartupEvidence { position, witness: WitnessCheck::Missing, ..found(clean, volume) };
            assert_eq!(judge(found, Some(&restored)).is_none(), keeps_generation, "{found:?}");
            assert_eq!(found.stopped_before_etcd_restore(Some(&restored)), is_lossless, "{found:?}");
        }
    }

    #[test]
    fn clean_shutdown_is_recognized_without_a_released_lease() {
        use Evidence::{Older, Unconfirmed, Unwitnessed};
        use WitnessCheck::{Missing, RolledBack};
        for (case, clean, volume, witness, mut held, evidence, is_lossless) in [
            ("in a new pod", true, Stayed, Missing, lease(4, 9), Unwitnessed, true),
            ("after a reboot", true, Unknown, Missing, lease(4, 9), Unwitnessed, true),
            ("killed", false, Stayed, Missing, lease(4, 9), Unwitnessed, false),
            ("copied", true, Copied, Missing, lease(4, 9), Unconfirmed, false),
            ("older than the witness", true, Stayed, RolledBack, lease(4, 9), Older, false),
            ("older than the mark", true, Unknown, Missing, lease(4, 11), Older, false),
            ("older than the epoch", true, Unknown, Missing, lease(5, 9), Older, false),
        ] {
            held.spec.as_mut().unwrap().holder_identity = Some("demo-1_a".to_owned());
            let (position, generation) =
                (LeasePosition::of(&lease(4, 9)), Generation { disk: 10, unclean_starts: 7 });
            let found = StartupEvidence { position, generation, witness, ..found(clean, volume) };
            let snapshot = found.detect_stale_data(Some(&held), Timestamp::UNIX_EPOCH).unwrap();
            assert_eq!(
                (snapshot.evidence, snapshot.clean_generation.is_some()),
                (evidence, is_lossless),
                "{case}"
            );
        }
    }

    #[test]
    fn unconfirmed_data_is_reported_once_and_a_new_disk_never() {
        let distrusted = StartupEvidence { is_distrusted: true, ..found(false, Unknown) };
        assert_eq!((judge(distrusted, None), judge(distrusted, Some(&lease(5, 0)))), (None, Some((true, 7))));
        let mut new = found(false, Unknown);
        new.last.epoch = 0;
        assert_eq!((judge(new, None), judge(new, Some(&lease(5, 20)))), (None, None));
    }
}
