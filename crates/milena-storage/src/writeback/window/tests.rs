//! Runs the window against a model of a cloud volume. Times are in µs, so a rate in MB/s is in bytes per µs.

use std::collections::VecDeque;

use super::*;

const SECOND: u64 = 1_000_000;
const MIB: u64 = 1 << 20;
/// Bytes that count as one I/O operation.
const OPERATION_BYTES: u64 = 256 << 10;
/// Factor by which a volume is faster while it has burst credits.
const BURST_FACTOR: u64 = 10;

#[derive(Clone, Copy, Debug, Default)]
struct Volume {
    rate: u64,
    iops: u64,
    latency: u64,
    /// Largest random addition to the latency.
    jitter: u64,
    /// Bytes that may still be written at the burst rate.
    credits: u64,
    busy_until: u64,
    random: u64,
}

impl Volume {
    fn new(rate: u64, latency_ms: u64) -> Volume {
        Volume { rate, iops: 16_000, latency: latency_ms * 1000, ..Volume::default() }
    }

    /// Returns the time at which a write completes.
    fn write(&mut self, len: u64, now: u64) -> u64 {
        let cost = (len / self.rate).max(len.div_ceil(OPERATION_BYTES) * SECOND / self.iops);
        self.busy_until =
            self.busy_until.max(now) + if self.credits > 0 { cost / BURST_FACTOR } else { cost };
        self.credits = self.credits.saturating_sub(len);
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.busy_until + self.latency + (self.random >> 33) % (self.jitter + 1)
    }
}

struct Request {
    started: u64,
    completes: u64,
    in_flight: u64,
}

/// A write-back thread that always has requests of `len` bytes to start.
#[derive(Default)]
struct Writer {
    volume: Volume,
    len: u64,
    window: Window,
    requests: VecDeque<Request>,
    in_flight: u64,
    now: u64,
}

impl Writer {
    fn new(volume: Volume, len: u64) -> Writer {
        Writer { volume, len, ..Writer::default() }
    }

    fn write(&mut self) {
        self.in_flight += self.len;
        let completes = self.volume.write(self.len, self.now);
        self.requests.push_back(Request { started: self.now, completes, in_flight: self.in_flight });
        while self.in_flight > self.window.bytes() {
            let request = self.requests.pop_front().unwrap();
            self.now = self.now.max(request.completes);
            self.in_flight -= self.len;
            let latency = Duration::from_micros(self.now - request.started);
            self.window.on_completion(self.len, request.in_flight, latency);
        }
    }

    /// Returns the throughput and the largest window.
    fn run(&mut self, seconds: u64) -> (u64, u64) {
        let (began, mut written, mut largest) = (self.now, 0, 0);
        while self.now < began + seconds * SECOND {
            self.write();
            written += self.len;
            largest = largest.max(self.window.bytes());
        }
        (written / (self.now - began), largest)
    }

    /// Checks the throughput and the queue. The window may be twice too large, and a probe doubles it again.
    fn assert_settles_at(&mut self, expected: u64) {
        self.run(30);
        let ((rate, largest), volume) = (self.run(60), self.volume);
        assert!(rate * 10 >= expected * 9, "{rate} MB/s on {volume:?}");
        let needed = expected * (volume.latency + volume.jitter);
        assert!(largest <= (4 * needed).max(2 * MIB), "{largest} bytes on {volume:?}");
    }
}

#[test]
fn reaches_the_throughput_of_a_volume_with_a_short_queue() {
    for rate in [40, 60, 125, 250, 400, 1000] {
        for latency_ms in [0, 1, 10, 50, 250] {
            for len in [MIB / 4, MIB] {
                let mut writer = Writer::new(Volume::new(rate, latency_ms), len);
                writer.assert_settles_at(rate);
                assert!(writer.window.is_saturated());
            }
        }
    }
}

#[test]
fn stops_growing_at_the_iops_limit() {
    Writer::new(Volume { iops: 500, ..Volume::new(1000, 50) }, MIB).assert_settles_at(131);
}

#[test]
fn tolerates_varying_latency() {
    for random in 0..20 {
        Writer::new(Volume { jitter: 20_000, random, ..Volume::new(400, 10) }, MIB).assert_settles_at(400);
    }
}

#[test]
fn leaves_readers_their_share() {
    for reads in [4 * MIB, 16 * MIB] {
        let (mut window, mut total) = (Window::default(), 0);
        for _ in 0..10_000 {
            // Each write waits for all reads and writes in flight, at 40 MB/s.
            let writes = window.bytes() + MIB;
            window.on_completion(MIB, writes, Duration::from_micros((reads + writes) / 40));
            assert!(window.bytes() <= 2 * reads, "{} bytes", window.bytes());
            total += window.bytes();
        }
        assert!(total / 10_000 <= reads * 3 / 2);
    }
}

#[test]
fn follows_changes_of_the_latency() {
    let mut writer = Writer::new(Volume::new(125, 0), MIB);
    for latency in [10_000, 250_000, 1000, 50_000] {
        writer.volume.latency = latency;
        writer.assert_settles_at(125);
    }
}

#[test]
fn follows_burst_credits() {
    let mut writer = Writer::new(Volume::new(40, 20), MIB);
    for _ in 0..3 {
        writer.volume.credits = 400 * 100 * SECOND;
        writer.assert_settles_at(400);
        while writer.volume.credits > 0 {
            writer.write();
        }
        writer.assert_settles_at(40);
    }
}

#[test]
fn recovers_from_a_stall_in_any_phase() {
    for requests in (0..2000).step_by(37) {
        let mut writer = Writer::new(Volume::new(400, 10), MIB);
        (0..requests).for_each(|_| writer.write());
        writer.volume.busy_until += 10 * SECOND;
        writer.assert_settles_at(400);
    }
}

#[test]
fn volume_is_not_saturated_until_the_window_fills_it() {
    let mut writer = Writer::new(Volume::new(400, 50), MIB);
    while !writer.window.is_saturated() {
        writer.write();
        assert!(writer.now < 2 * SECOND);
    }
    assert!(writer.window.bytes() >= 400 * 50_000);
}

#[test]
fn does_not_grow_while_write_back_keeps_up() {
    let mut writer = Writer::new(Volume::new(400, 50), MIB);
    for _ in 0..1000 {
        writer.window.on_caught_up();
        writer.write();
        assert_eq!(writer.window.bytes(), MIN_BYTES);
    }
}

#[test]
fn follows_changes_of_the_maximum() {
    let mut writer = Writer::new(Volume::new(400, 50), MIB);
    for max_bytes in [5 * MIB, 1, 3 * MIB] {
        writer.window.set_max_bytes(max_bytes);
        assert_eq!(writer.run(30).1, max_bytes);
        assert!(writer.window.is_saturated());
    }
}
