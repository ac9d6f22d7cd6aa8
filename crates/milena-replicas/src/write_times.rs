//! Remembers when a replica's latest records were written. Record timestamps cannot tell, because producers choose them.

use std::collections::VecDeque;

/// Length of the intervals that each keep one sample, in milliseconds.
const INTERVAL_MS: i64 = 2_000;
/// Maximum number of samples. They cover at least 4 minutes.
const MAX_SAMPLES: usize = 128;

/// A time by which the records below an offset had been written.
#[derive(Clone, Copy)]
struct Sample {
    at_ms: i64,
    end: i64,
}

/// Samples of a log's growth, oldest first.
#[derive(Default)]
pub(super) struct WriteTimes {
    samples: VecDeque<Sample>,
    /// The log's number of truncations when the samples were taken. A truncation lets new records reuse offsets.
    truncations: u64,
}

impl WriteTimes {
    /// Records that the records below `end` have been written by `now_ms`.
    pub(super) fn record(&mut self, now_ms: i64, end: i64, truncations: u64) {
        if truncations != self.truncations {
            self.samples.clear();
            self.truncations = truncations;
        }
        match self.samples.back().copied() {
            Some(last) if end <= last.end => return,
            Some(last) if last.at_ms / INTERVAL_MS == now_ms / INTERVAL_MS => {
                self.samples.pop_back();
            }
            _ if self.samples.len() == MAX_SAMPLES => {
                self.samples.pop_front();
            }
            _ => {}
        }
        self.samples.push_back(Sample { at_ms: now_ms, end });
    }

    /// Returns an offset below which all records were written before `time_ms`, or 0 if none is known.
    pub(super) fn end_before(&self, time_ms: i64, truncations: u64) -> i64 {
        if truncations != self.truncations {
            return 0;
        }
        self.samples.iter().take_while(|sample| sample.at_ms < time_ms).last().map_or(0, |sample| sample.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_old_from_its_last_write_on() {
        let mut times = WriteTimes::default();
        for (now_ms, end) in [(0, 10), (500, 20), (1_000, 30), (1_500, 30), (60_000, 31)] {
            times.record(now_ms, end, 0);
        }
        assert_eq!(
            [1_000, 1_001, 60_000, 60_001].map(|time_ms| times.end_before(time_ms, 0)),
            [0, 30, 30, 31]
        );
    }

    #[test]
    fn busy_log_keeps_4_minutes_of_samples() {
        let mut times = WriteTimes::default();
        for second in 0..1_000 {
            times.record(second * 1_000, second, 0);
        }
        assert_eq!([880_000, 760_000, 700_000].map(|time_ms| times.end_before(time_ms, 0)), [879, 759, 0]);
    }

    #[test]
    fn truncation_discards_the_samples() {
        let mut times = WriteTimes::default();
        times.record(0, 10, 0);
        assert_eq!(times.end_before(5_000, 1), 0);
        times.record(9_000, 12, 1);
        assert_eq!([5_000, 9_001].map(|time_ms| times.end_before(time_ms, 1)), [0, 12]);
    }
}
