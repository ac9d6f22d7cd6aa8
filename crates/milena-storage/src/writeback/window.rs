//! Decides how many bytes write-back keeps in flight.
//!
//! A disk reaches its throughput only with throughput × latency in flight. Any more waits in its queue, and
//! delays reads, syncs and the file system's journal. While write-back is behind, it therefore probes twice and
//! half its window in turn, and keeps the larger of two windows only if that one is faster.

use std::time::Duration;

/// The initial and smallest window in bytes, unless the maximum is lower.
const MIN_BYTES: u64 = 1 << 20;
/// Throughput from which the larger of two windows counts as faster, in percent of the smaller one's.
const FASTER_PERCENT: u64 = 108;
/// Shortest measurement of a window.
const PROBE_TIME: Duration = Duration::from_millis(100);
/// Time between a probe that gained nothing and the next probe.
const HOLD_TIME: Duration = Duration::from_secs(2);

/// The limit on one disk's write-back bytes in flight.
pub(super) struct Window {
    bytes: u64,
    max_bytes: u64,
    phase: Phase,
    /// Whether the current or next probe doubles the window. Otherwise it halves the window.
    probes_up: bool,
    is_saturated: bool,
    /// Bytes that must complete before latencies reflect the current window.
    skipped_bytes: u64,
    measured_bytes: u64,
    measured_micros: u64,
}

#[derive(Clone, Copy)]
enum Phase {
    /// The window stays the same for this time.
    Hold(Duration),
    /// The window is compared with the previous one, whose throughput is in bytes per second.
    Probe { previous_bytes: u64, previous_rate: u64 },
}

impl Default for Window {
    fn default() -> Window {
        Window {
            bytes: MIN_BYTES,
            max_bytes: u64::MAX,
            phase: Phase::Hold(PROBE_TIME),
            probes_up: true,
            is_saturated: false,
            skipped_bytes: 0,
            measured_bytes: 0,
            measured_micros: 0,
        }
    }
}

impl Window {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.min(self.max_bytes)
    }

    pub(super) fn set_max_bytes(&mut self, max_bytes: u64) {
        self.max_bytes = max_bytes;
    }

    /// Returns whether the latest attempt to grow has failed to raise the throughput.
    pub(super) fn is_saturated(&self) -> bool {
        self.is_saturated
    }

    /// Records that write-back is not behind, so the disk may become idle. The requests in flight and their
    /// successors then say nothing about its throughput.
    pub(super) fn on_caught_up(&mut self) {
        self.skipped_bytes = self.bytes().saturating_mul(2);
    }

    /// Records a completed request of `len` bytes, whose start had raised the bytes in flight to `in_flight`.
    pub(super) fn on_completion(&mut self, len: u64, in_flight: u64, latency: Duration) {
        if self.skipped_bytes > 0 {
            self.skipped_bytes = self.skipped_bytes.saturating_sub(len);
            return;
        }
        // By Little's law, this is the request's share of the disk's time, even if requests complete in bursts.
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let share = micros.saturating_mul(len) / in_flight.max(1);
        self.measured_micros = self.measured_micros.saturating_add(share);
        self.measured_bytes = self.measured_bytes.saturating_add(len);
        let time = if let Phase::Hold(time) = self.phase { time } else { PROBE_TIME };
        if Duration::from_micros(self.measured_micros) >= time && self.measured_bytes >= 2 * self.bytes() {
            let rate = self.measured_bytes.saturating_mul(1_000_000) / self.measured_micros;
            (self.skipped_bytes, self.measured_bytes, self.measured_micros) = (in_flight, 0, 0);
            self.on_measurement(rate);
        }
    }

    fn on_measurement(&mut self, rate: u64) {
        if let Phase::Probe { previous_bytes, previous_rate } = self.phase {
            let (smaller, larger) =
                if self.probes_up { (previous_rate, rate) } else { (rate, previous_rate) };
            let is_larger_faster = larger.saturating_mul(100) >= smaller.saturating_mul(FASTER_PERCENT);
            if is_larger_faster != self.probes_up {
                self.bytes = previous_bytes;
                return self.hold();
            }
            self.is_saturated = !is_larger_faster;
        }
        let previous_bytes = self.bytes();
        self.bytes = MIN_BYTES.max(if self.probes_up { previous_bytes * 2 } else { previous_bytes / 2 });
        if self.bytes() == previous_bytes {
            return self.hold();
        }
        self.phase = Phase::Probe { previous_bytes, previous_rate: rate };
    }

    fn hold(&mut self) {
        self.is_saturated |= self.probes_up;
        self.probes_up = !self.probes_up;
        self.phase = Phase::Hold(HOLD_TIME);
    }
}

#[cfg(test)]
mod tests;
