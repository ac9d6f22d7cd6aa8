//! When a partition is ready for the cut, and whether anybody writes to the source past this cluster.

use milena_records::{BatchHeader, Batches};

use super::{
    OwnLog,
    compare::{Likeness, compare},
};

/// A partition that a client of the source has written to is not ready for so many milliseconds: if that client still runs,
/// it will write again, and the cut would lose that.
const QUIET_MS: i64 = 500;

/// What tells a batch that was passed on when it comes back, whatever the source does to its codec and timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(i64, i32, i32);

impl Fingerprint {
    /// Of that batch.
    pub fn of(batch: &BatchHeader) -> Fingerprint {
        Fingerprint(batch.producer_id, batch.base_sequence, batch.record_count)
    }

    /// The offset behind the last data batch that is none of `passed_on`.
    pub fn end_of_others(records: &[u8], passed_on: &[Fingerprint]) -> Option<i64> {
        let headers = Batches::new(records).map_while(Result::ok).map(|batch| batch.header);
        let others =
            headers.filter(|batch| !batch.is_control() && !passed_on.contains(&Fingerprint::of(batch)));
        others.last().map(|batch| batch.next_offset())
    }
}

/// What was seen of a partition at the source after the cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sighting {
    /// Nothing yet, for this broker has started since the cut. The batch that holds this offset tells.
    Unknown(i64),
    /// Below this offset it has nothing that is missing here.
    SameBelow(i64),
    /// A client has written to it from this offset on.
    Written(i64),
}

impl Sighting {
    /// Before the first look at a source that ends at `source_end`.
    pub fn first(cut_at: Option<i64>, source_end: i64) -> Sighting {
        match cut_at {
            Some(end) => Sighting::SameBelow(end),
            None if source_end == 0 => Sighting::SameBelow(0),
            None => Sighting::Unknown(source_end.saturating_sub(1)),
        }
    }

    /// From where on records have to be looked at.
    pub fn to_fetch(self, source_end: i64) -> Option<i64> {
        match self {
            Sighting::Unknown(offset) | Sighting::SameBelow(offset) => {
                (offset < source_end).then_some(offset)
            }
            Sighting::Written(_) => None,
        }
    }

    /// Looks at them. Markers may come late and lose nothing; and a source that follows this cluster has the same records.
    pub fn on_records(&mut self, records: &[u8], log: &dyn OwnLog) {
        for batch in Batches::new(records).map_while(Result::ok) {
            let header = &batch.header;
            let is_foreign = match (*self, compare(&batch, log)) {
                (Sighting::Written(_), _) | (_, Err(_)) => return,
                (Sighting::SameBelow(offset), _) if header.next_offset() <= offset => continue,
                _ if header.is_control() => false,
                (_, Ok(Likeness::Same)) => false,
                (Sighting::Unknown(_), Ok(Likeness::Unknown)) => header.base_offset >= log.end(),
                _ => true,
            };
            *self = if is_foreign {
                Sighting::Written(header.base_offset)
            } else {
                Sighting::SameBelow(header.next_offset())
            };
        }
    }
}

/// What is known of a partition that follows its source, while nothing is passed on.
#[derive(Clone, Copy, Debug)]
pub struct Ends {
    /// The source's end, asked after the last request that was passed on had its answer.
    pub asked: i64,
    /// The source's end at the last fetch.
    pub fetched: i64,
    /// The log's end.
    pub log: i64,
    /// Below this the log is committed, and every open transaction can be carried across the cutover.
    pub stable: i64,
    /// Where the last batch ends that did not come through this broker, and how many milliseconds ago it was stored.
    pub of_others: Option<(i64, i64)>,
}

/// Whether the cut may come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// It loses nothing.
    Ready,
    /// Not yet.
    Waits,
    /// A client that is not connected here writes to the source.
    Written,
}

impl Ends {
    /// What follows for the cut.
    pub fn readiness(&self) -> Readiness {
        match self.of_others {
            Some((end, _)) if end > self.asked => Readiness::Written,
            Some((_, age)) if age < QUIET_MS => Readiness::Waits,
            _ if self.log >= self.asked.max(self.fetched) && self.stable == self.log => Readiness::Ready,
            _ => Readiness::Waits,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cut_waits_for_all_that_the_source_has() {
        let ready = Ends { asked: 10, fetched: 10, log: 10, stable: 10, of_others: Some((10, QUIET_MS)) };
        for (ends, readiness) in [
            (ready, Readiness::Ready),
            (Ends { asked: 11, ..ready }, Readiness::Waits),
            (Ends { fetched: 11, ..ready }, Readiness::Waits),
            (Ends { stable: 9, ..ready }, Readiness::Waits),
            (Ends { of_others: Some((10, 0)), ..ready }, Readiness::Waits),
            // A marker that came late.
            (Ends { fetched: 11, log: 11, stable: 11, ..ready }, Readiness::Ready),
            (
                Ends { fetched: 11, log: 11, stable: 11, of_others: Some((11, 0)), ..ready },
                Readiness::Written,
            ),
        ] {
            assert_eq!(ends.readiness(), readiness, "{ends:?}");
        }
    }
}
