//! Damages a sealed segment, and repairs it under faults (safety rule 26).

use std::ops::Range;

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

use super::{NOW, World, checkpoint};
use crate::{
    Chunk, Log, RepairSource, StorageError,
    fs::{self, Access, faulty::Plan},
    segment::{Segment, with_ends},
    simulation::{batches::SentBatch, check::read_all, faults::plan},
};

/// The log's batches before the damage.
struct GoodCopy(Vec<SentBatch>);

impl RepairSource for GoodCopy {
    fn fetch(&mut self, offsets: Range<i64>) -> Result<Chunk, StorageError> {
        let batches = self.0.iter().filter(|batch| offsets.contains(&batch.header.last_offset()));
        Ok(Chunk::new(Some(batches.flat_map(|batch| batch.bytes.to_vec()).collect()), offsets.end))
    }
}

impl World {
    /// Checks that verification finds nothing wrong with the log, then damages and repairs it.
    pub(in crate::simulation) fn damage_and_repair(&mut self) {
        let Some(broker) =
            self.broker.as_mut().filter(|broker| !self.over && broker.log.shared.check_writable().is_ok())
        else {
            return;
        };
        verify(&mut broker.log);
        assert_eq!(broker.log.reader().damaged_offsets(), [], "an intact log is reported as damaged");
        let segments = broker.log.shared.segments();
        let start = broker.log.log_start_offset();
        let sealed: Vec<_> = with_ends(&segments)
            .filter(|(it, end)| *end < i64::MAX && it.base_offset >= start && it.size() > 0)
            .collect();
        let Some((segment, _)) = sealed.choose(&mut self.rng) else { return };
        broker.log.flush().unwrap();
        // The first checkpoint after a truncation is capped at the truncation offset.
        for _ in 0..2 {
            checkpoint(broker, &self.tp, self.high_watermark).unwrap();
        }
        self.expect.flushed();
        self.expect.kept_start = self.expect.start;

        let mut copy = GoodCopy(read_all(&broker.log, 700));
        self.history.push(format!("  segment {}: {}", segment.base_offset, damage(segment, &mut self.rng)));
        verify(&mut broker.log);
        self.history.push(format!("  holes {:?}", segment.holes()));
        let crash = Plan { dies_after: Some(self.rng.random_range(0..60)), ..Plan::default() };
        let faults = if self.rng.random() { crash } else { plan(&mut self.rng) };
        let outcome = self.attempt_under(faults, |broker| repair(&mut broker.log, &mut copy));
        self.unchanged(outcome);

        let log = &mut self.broker.as_mut().unwrap().log;
        verify(log);
        repair(log, &mut copy).unwrap();
        verify(log);
        assert!(!log.reader().is_damaged(), "{:?}", log.reader().damaged_offsets());
        self.check();
    }
}

fn damage(segment: &Segment, rng: &mut StdRng) -> String {
    let (path, at) = (segment.path(), rng.random_range(0..segment.size()));
    let file = fs::open(&path, Access::Write).unwrap();
    let kind = *["flipped bit", "zeros", "truncation", "removal"].choose(rng).unwrap();
    match kind {
        "flipped bit" => {
            let byte = std::fs::read(&path).unwrap()[at as usize] ^ (1 << rng.random_range(0..8));
            fs::write_at(&file, at, &[byte], &[]).unwrap();
        }
        "zeros" => fs::write_at(&file, at, &vec![0; (segment.size() - at).min(200) as usize], &[]).unwrap(),
        "truncation" => fs::set_len(&file, at).unwrap(),
        _ => {}
    }
    fs::sync_all(&file).unwrap();
    if kind == "removal" {
        fs::remove(&path).unwrap();
    }
    format!("{kind} at byte {at}")
}

fn verify(log: &mut Log) {
    let reader = log.reader();
    for segment in reader.segment_statuses() {
        let verification =
            reader.verify_segment(segment.base_offset, log.config.index_interval_bytes, &()).unwrap();
        log.apply_verification(verification.unwrap(), NOW).unwrap();
    }
}

fn repair(log: &mut Log, copy: &mut GoodCopy) -> Result<(), StorageError> {
    match log.reader().prepare_repair(&log.config, copy)? {
        Some(repair) => log.install_repair(repair, NOW)?.unwrap().remove(),
        None => Ok(()),
    }
}
