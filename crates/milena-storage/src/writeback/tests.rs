use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use milena_records::{Batch, BatchBuilder};
use rustix::io::Errno;

use super::*;
use crate::{
    Log, LogConfig, LogDir, OpenMode, Origin, Owner, TopicPartition,
    fs::faulty::{Failure, Op, Plan, mount},
    ids,
};

const OWNER: Owner<'_> = Owner { cluster_id: None, node_id: 0 };
const NOW: i64 = 1_700_000_000_000;
/// Timeout that is generous enough for the slowest machine. Only a failing test waits this long.
const TEST_TIMEOUT: Duration = Duration::from_secs(240);

fn open(path: &Path) -> LogDir {
    LogDir::open(path, OWNER).unwrap()
}

fn log(dir: &LogDir, index: i32, segment_bytes: u32) -> Log {
    let config = LogConfig { segment_bytes, ..LogConfig::default() };
    dir.create_log(&TopicPartition::new("sample", index), ids::random(), Arc::new(config), NOW).unwrap()
}

/// Appends about `bytes` bytes in batches of 64 KiB.
fn fill(log: &mut Log, bytes: u64) {
    let value = vec![7; 64 << 10];
    let mut builder = BatchBuilder::new(0);
    builder.append(NOW, None, Some(&value), &[]).unwrap();
    let batch = builder.build().unwrap();
    for _ in 0..bytes / (64 << 10) {
        log.append(&Batch::parse(&batch).unwrap(), Origin::Client, 0, NOW).unwrap();
    }
}

fn sent(segment: &Segment) -> u64 {
    segment.write_back.up_to()
}

/// Returns whether write-back has started for the whole segment, except for a tail that is too close to the
/// end or too small to be written back.
fn is_done(segment: &Segment) -> bool {
    sent(segment) + LAG + MIN_REQUEST_BYTES + PAGE > segment.size()
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn appended_data_is_written_back_except_for_the_tail() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    let mut logs: Vec<Log> = (0..3).map(|index| log(&dir, index, 4 << 20)).collect();
    for _ in 0..2 {
        logs.iter_mut().for_each(|log| fill(log, 6 << 20));
        for log in &logs {
            let segments = log.shared.segments();
            assert!(segments.len() > 1);
            for segment in segments.iter() {
                wait_until("pages are sent", || is_done(segment));
                assert!(sent(segment) <= segment.size().saturating_sub(LAG));
                assert_eq!(sent(segment) % PAGE, 0);
            }
        }
        // A segment that stops growing leaves the write-back queue, and the next append queues it again.
        wait_until("nothing grows", || {
            let is_left = |segment: &Arc<Segment>| !segment.write_back.is_queued();
            logs.iter().all(|log| log.shared.segments().iter().all(is_left))
        });
    }
    assert_eq!(dir.failure(), None);
}

#[test]
fn backlog_grows_while_the_thread_is_stuck_and_then_ends() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    let mut log = log(&dir, 0, 1 << 30);
    let disk = log.shared.disk.get().unwrap().clone();
    let backlog = || disk.write_back().backlog.bytes.load(Ordering::Relaxed);
    disk.write_back().queue.lock().running = true;
    fill(&mut log, 6 << 20);
    assert!((5 << 20..7 << 20).contains(&backlog()), "{}", backlog());
    let worker = disk.clone();
    std::thread::spawn(move || work(&worker));
    wait_until("the backlog is written", || is_done(&log.shared.segments()[0]) && backlog() == 0);
}

#[test]
fn window_passes_from_one_thread_to_the_next() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    let mut log = log(&dir, 0, 1 << 30);
    let disk = log.shared.disk.get().unwrap().clone();
    let (write_back, mut window) = (disk.write_back(), Window::default());
    (0..100).for_each(|_| window.on_completion(1 << 20, window.bytes(), Duration::from_millis(50)));
    assert!(window.bytes() > 3 << 20);
    write_back.queue.lock().window = window;
    dir.limit_write_back(3 << 20);
    fill(&mut log, 1 << 20);
    wait_until("pages are sent", || is_done(&log.shared.segments()[0]));
    write_back.stop();
    wait_until("the thread exits", || !write_back.queue.lock().running);
    assert_eq!(write_back.queue.lock().window.bytes(), 3 << 20);
}

#[test]
fn zero_limit_disables_write_back_until_it_is_raised() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    dir.limit_write_back(0);
    let mut log = log(&dir, 0, 1 << 30);
    fill(&mut log, 4 << 20);
    let segment = log.shared.segments()[0].clone();
    assert!(!segment.write_back.is_queued() && sent(&segment) == 0);
    dir.limit_write_back(1 << 20);
    fill(&mut log, 1 << 20);
    wait_until("pages are sent", || is_done(&segment));
}

#[test]
fn concurrent_truncation_or_deletion_is_not_a_failure() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    let mut log = log(&dir, 0, 1 << 30);
    fill(&mut log, 8 << 20);
    let segment = log.shared.segments()[0].clone();
    wait_until("pages are sent", || is_done(&segment));
    log.truncate_to(10, NOW).unwrap();
    assert!(segment.size() < 1 << 20);
    fill(&mut log, 8 << 20);
    wait_until("pages are sent after the truncation", || is_done(&segment));
    fill(&mut log, 8 << 20);
    let _ = log.delete();
    std::fs::remove_dir_all(log.dir()).unwrap();
    wait_until("the segment is dequeued", || !segment.write_back.is_queued());
    assert_eq!(dir.failure(), None);
}

#[test]
fn failed_write_back_counts_as_data_loss() {
    for (errno, after) in [(Errno::NOSPC, 0), (Errno::NOSPC, 2), (Errno::DQUOT, 2), (Errno::IO, 0)] {
        let folder = tempfile::tempdir().unwrap();
        let mounted = mount(folder.path(), 1);
        let dir = open(folder.path());
        dir.mark_recovered().unwrap();
        dir.limit_write_back(0);
        let mut log = log(&dir, 0, 1 << 30);
        fill(&mut log, 2 << 20);
        let failure = Some(Failure { op: Op::WriteBack, after, errno });
        mounted.disk(|disk| disk.plan(Plan { failure, ..Plan::default() }));
        let segment = log.shared.segments()[0].clone();
        let mut in_flight = InFlight::default();
        GrowingSegment { log: log.shared.clone(), segment, seen: 0 }
            .send_due_pages(&mut in_flight, log.shared.disk.get().unwrap().write_back());
        in_flight.wait_until_below(0);
        assert_eq!(mounted.disk(|disk| disk.failed().len()), 1, "{errno:?} after {after}");
        assert!(dir.failure().is_some(), "{errno:?} after {after}: the directory is still online");
        assert!(log.flush().is_err());
        drop((log, dir));
        let next = open(folder.path());
        assert_eq!((next.generation().unclean_starts, next.open_mode()), (1, OpenMode::Recover));
    }
}

#[test]
fn unsupported_write_back_is_left_to_the_kernel() {
    let folder = tempfile::tempdir().unwrap();
    let mounted = mount(folder.path(), 1);
    let dir = open(folder.path());
    let mut log = log(&dir, 0, 1 << 30);
    let disk = log.shared.disk.get().unwrap().clone();
    let write_back = disk.write_back();
    // This thread does the write-back, because only it sees the injected error.
    write_back.queue.lock().running = true;
    fill(&mut log, 2 << 20);
    let failure = Some(Failure { op: Op::WriteBack, after: 0, errno: Errno::OPNOTSUPP });
    mounted.disk(|disk| disk.plan(Plan { failure, ..Plan::default() }));
    let mut growing = write_back.queue.lock().grown.pop().unwrap();
    assert!(!growing.send_due_pages(&mut InFlight::default(), write_back));
    fill(&mut log, 2 << 20);
    assert!(!growing.segment.write_back.is_queued());
    assert_eq!(log.flush().unwrap(), 64);
    assert_eq!(dir.failure(), None);
}

#[test]
fn bytes_in_flight_are_limited() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    let mut log = log(&dir, 0, 1 << 30);
    dir.limit_write_back(0);
    fill(&mut log, 8 << 20);
    let segment = log.shared.segments()[0].clone();
    let mut in_flight = InFlight::default();
    for part in 0..8 {
        in_flight.start(&log.shared, &segment, part << 20, 1 << 20).unwrap();
        in_flight.wait_until_below(3 << 20);
        assert!(in_flight.bytes <= 3 << 20, "{}", in_flight.bytes);
    }
    in_flight.started[0].began -= 2 * MAX_AGE;
    in_flight.wait_until_below(u64::MAX);
    assert!(in_flight.bytes <= 2 << 20, "an old request keeps its file open");
    in_flight.wait_until_below(0);
    assert!(in_flight.started.is_empty());
}

#[test]
fn small_appends_do_not_start_the_thread() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    let mut log = log(&dir, 0, 1 << 30);
    fill(&mut log, LAG);
    assert!(!log.shared.disk.get().unwrap().write_back().queue.lock().running);
}
