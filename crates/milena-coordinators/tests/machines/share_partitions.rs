//! Share partition scenarios. The numbers come from Kafka's own tests.

use std::ops::Range;

use milena_coordinators::{
    share_partition::{
        AcknowledgeError, AcknowledgeType, AcknowledgeType::*, Acknowledgements, Cause, FetchLimits, Limits,
        LogBatch, SharePartition,
    },
    share_state::{State, StateBatch, Summary},
};

pub(crate) const LIMITS: Limits = Limits {
    lock_ms: 100,
    max_deliveries: 5,
    max_in_flight: 2_000,
    may_renew: true,
    has_dead_letters: false,
};

struct Scenario {
    partition: SharePartition,
    log: Vec<LogBatch>,
    limits: Limits,
    now_ms: i64,
}

impl Scenario {
    /// Creates a scenario whose log has batches with the given first and last offsets.
    fn new(batches: &[(i64, i64)], limits: Limits) -> Scenario {
        let log =
            batches.iter().map(|(first, last)| LogBatch { offsets: *first..last + 1, is_aborted: false });
        let partition = SharePartition::new(&State::default(), 0, 0, &limits);
        Scenario { partition, log: log.collect(), limits, now_ms: 0 }
    }

    /// Acquires records and returns the first offset, last offset and delivery count of each range.
    fn fetch(&mut self, member: &str, max_records: i64, is_strict: bool) -> Vec<(i64, i64, i16)> {
        let fetch = FetchLimits { max_records, batch_size: max_records, is_strict };
        let Some(offsets) = self.partition.offsets_to_read(&fetch, &self.limits) else { return Vec::new() };
        let read = read(&self.log, &offsets);
        let acquired =
            self.partition.acquire(&member.into(), &fetch, (offsets.start, read), self.now_ms, &self.limits);
        acquired.iter().map(|one| (one.offsets.start, one.offsets.end - 1, one.deliveries)).collect()
    }

    fn acknowledge(
        &mut self,
        member: &str,
        first: i64,
        last: i64,
        types: &[AcknowledgeType],
    ) -> Result<(), AcknowledgeError> {
        let mut said = Acknowledgements::default();
        said.push(first, last, &types.iter().map(|kind| *kind as i8).collect::<Vec<_>>(), true)?;
        self.partition.acknowledge(member, &said, self.now_ms, &self.limits)
    }

    fn pass(&mut self, ms: i64) -> i64 {
        self.now_ms += ms;
        self.partition.expire_locks(self.now_ms, &self.limits)
    }
}

/// Returns the whole batches that a broker would read for this offset range. If no batch overlaps the range,
/// returns the next batch after it.
pub(crate) fn read<'a>(log: &'a [LogBatch], offsets: &Range<i64>) -> &'a [LogBatch] {
    let rest = &log[log.partition_point(|batch| batch.offsets.end <= offsets.start)..];
    let count = rest.partition_point(|batch| batch.offsets.end < offsets.end) + 1;
    &rest[..count.min(rest.len())]
}

#[test]
fn consumers_get_whole_batches_unless_they_are_strict() {
    let mut scene = Scenario::new(&[(0, 9), (10, 12), (13, 29)], LIMITS);
    assert_eq!(scene.fetch("a", 5, false), [(0, 9, 1)]);
    assert_eq!(scene.fetch("b", 5, true), [(10, 14, 1)]);
    assert_eq!(scene.fetch("c", 5, false), [(15, 29, 1)]);
    assert_eq!(scene.fetch("a", 5, false), []);
    scene.acknowledge("a", 0, 9, &[Release]).unwrap();
    assert_eq!(scene.fetch("b", 3, true), [(0, 2, 2)]);
    assert_eq!(scene.fetch("c", 1, false), [(3, 9, 2)]);
}

#[test]
fn acknowledgements_are_atomic() {
    let mut scene = Scenario::new(&[(0, 3), (4, 7)], LIMITS);
    scene.fetch("a", 4, false);
    scene.fetch("b", 4, false);
    assert!(matches!(scene.acknowledge("a", 0, 4, &[Accept]), Err(AcknowledgeError::InvalidRecordState(_))));
    assert!(matches!(scene.acknowledge("b", 4, 8, &[Accept]), Err(AcknowledgeError::InvalidRequest(_))));
    assert!(matches!(
        scene.acknowledge("a", 0, 3, &[Accept, Accept]),
        Err(AcknowledgeError::InvalidRequest(_))
    ));
    assert_eq!(scene.partition.take_change(), None);
    scene.acknowledge("a", 0, 3, &[Accept, Release, Reject, Gap]).unwrap();
    let (_, change) = scene.partition.take_change().unwrap();
    assert_eq!((change.summary.start_offset, change.summary.delivery_complete_count), (1, 2));
    let batches: Vec<_> =
        change.batches.iter().map(|one| (one.first_offset, one.last_offset, one.delivery_state)).collect();
    assert_eq!(batches, [(1, 1, 0), (2, 3, 4)]);
    assert_eq!(scene.acknowledge("a", 0, 0, &[Accept]), Ok(()), "before the start offset");
}

#[test]
fn lock_expires_unless_renewed() {
    let mut scene = Scenario::new(&[(0, 3)], LIMITS);
    scene.fetch("a", 4, false);
    assert_eq!(scene.pass(99), 0);
    scene.acknowledge("a", 2, 3, &[Renew]).unwrap();
    assert_eq!((scene.pass(1), scene.partition.next_deadline()), (2, Some(199)));
    assert!(scene.acknowledge("a", 0, 1, &[Accept]).is_err());
    assert_eq!(scene.fetch("b", 4, false), [(0, 1, 2)]);
    scene.limits.may_renew = false;
    assert!(scene.acknowledge("a", 2, 3, &[Renew]).is_err());
}

#[test]
fn locked_record_blocks_delivery_at_in_flight_limit() {
    let log: Vec<_> = (0..10).map(|batch| (batch * 4, batch * 4 + 3)).collect();
    let mut scene = Scenario::new(&log, Limits { max_in_flight: 10, ..LIMITS });
    assert_eq!(scene.fetch("a", 100, false), [(0, 11, 1)]);
    scene.acknowledge("a", 1, 11, &[Accept]).unwrap();
    assert_eq!(scene.partition.next_offset(&scene.limits), None);
    scene.partition.release_member("a", &scene.limits);
    assert_eq!(scene.fetch("b", 100, false), [(0, 0, 2)]);
    scene.acknowledge("b", 0, 0, &[Accept]).unwrap();
    assert_eq!(scene.fetch("b", 100, true), [(12, 21, 1)]);
}

#[test]
fn failing_records_are_redelivered_in_halves_then_singly() {
    let counts = |records: i64, max_deliveries| {
        let mut scene = Scenario::new(&[(0, records - 1)], Limits { max_deliveries, ..LIMITS });
        let mut counts = Vec::new();
        while let got @ [(first, ..), ..] = &scene.fetch("a", 512, false)[..] {
            let (first, last) = (*first, got[got.len() - 1].1);
            counts.push(last - first + 1);
            scene.acknowledge("a", first, last, &[Release]).unwrap();
        }
        assert_eq!(scene.partition.start_offset(), records);
        assert_eq!(counts.iter().sum::<i64>(), records * i64::from(max_deliveries));
        counts
    };
    assert_eq!(counts(100, 5), [&[100, 100, 100, 50][..], &[1; 50], &[50], &[1; 50]].concat());
    assert_eq!(counts(500, 10)[..10], [500, 500, 500, 500, 500, 250, 125, 62, 31, 1]);
    assert_eq!(counts(512, 10)[41..43], [32, 1]);
    assert_eq!(counts(512, 2), [512, 512]);
}

#[test]
fn aborted_and_deleted_records_are_skipped() {
    let mut scene =
        Scenario::new(&[(1_000_000, 1_000_001), (1_000_002, 1_000_003), (1_000_004, 1_000_004)], LIMITS);
    scene.log[1].is_aborted = true;
    assert_eq!(scene.fetch("a", 10, false), [(1_000_000, 1_000_001, 1)]);
    assert_eq!(scene.fetch("a", 10, false), [(1_000_004, 1_000_004, 1)]);
    scene.pass(100);
    scene.partition.skip_missing(1_000_000..1_000_004);
    assert_eq!(scene.partition.start_offset(), 1_000_004);
}

#[test]
fn new_leader_restores_delivery_counts_gaps_and_dead_letters() {
    let limits = Limits { has_dead_letters: true, ..LIMITS };
    let batches = [(12, 13, 0, 2), (14, 15, 2, 1), (16, 16, 3, 1), (17, 17, 3, 5)].map(
        |(first_offset, last_offset, delivery_state, delivery_count)| StateBatch {
            first_offset,
            last_offset,
            delivery_state,
            delivery_count,
        },
    );
    let stored =
        State { summary: Summary { start_offset: 10, ..Summary::default() }, batches: batches.to_vec() };
    let mut scene = Scenario::new(&[(0, 19)], limits);
    scene.partition = SharePartition::new(&stored, 0, 1, &limits);
    assert_eq!(scene.fetch("a", 100, false), [(10, 11, 1), (12, 13, 3), (18, 19, 1)]);
    let letters: Vec<_> =
        scene.partition.dead_letters().map(|(run, cause)| (run.offsets.start, cause)).collect();
    assert_eq!(letters, [(16, Cause::Rejected), (17, Cause::DeliveryLimit)]);
    scene.acknowledge("a", 10, 13, &[Accept]).unwrap();
    assert_eq!(scene.partition.start_offset(), 16, "until the dead letters are written");
    scene.partition.archive_dead_letters(&[16..17, 17..18]);
    assert_eq!(scene.partition.start_offset(), 18);
}
