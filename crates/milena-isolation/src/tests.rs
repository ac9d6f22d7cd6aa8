//! Each test blocks one kind of work, and asserts that the others make progress.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::{
        LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    runtime::Runtime,
};

use super::{threads::ASIDE_THREADS, *};

const TEST_TIMEOUT: Duration = Duration::from_secs(240);
const BLOCKING_THREADS: usize = 16;

/// Blocks [`blocked_work`] while a test holds the write lock.
static GATE: RwLock<()> = RwLock::new(());

fn blocked_work() {
    drop(GATE.read());
}

fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Locks the runtime of a broker with one core, whose disk is fast.
fn runtime() -> MutexGuard<'static, Runtime> {
    static RUNTIME: LazyLock<Mutex<Runtime>> =
        LazyLock::new(|| Mutex::new(start_runtime(Some((1, BLOCKING_THREADS))).unwrap()));
    let runtime = RUNTIME.lock();
    until("the disk is fast", || !is_disk_slow());
    runtime
}

/// Sends a request to a new server, which runs `work` in `class` and then responds.
fn send(runtime: &Runtime, class: Work, work: fn()) -> TcpStream {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    runtime.spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let byte = stream.read_u8().await.unwrap();
        class.call(work).await;
        stream.write_u8(byte).await.unwrap();
    });
    client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    client.write_all(&[0]).unwrap();
    client
}

fn assert_responds(mut client: TcpStream) {
    client.read_exact(&mut [0]).expect("no response");
}

/// Blocks more requests than the runtime has threads, until `gate` is dropped.
fn assert_isolated(runtime: &Runtime, gate: impl Sized, class: Work, work: fn(), bystander: Work) {
    let blocked: Vec<_> = (0..4 * BLOCKING_THREADS).map(|_| send(runtime, class, work)).collect();
    until("requests are blocked", || ASIDE_THREADS.load(Ordering::Relaxed) > 1);
    (0..20).for_each(|_| assert_responds(send(runtime, bystander, || ())));
    drop(gate);
    blocked.into_iter().for_each(assert_responds);
}

#[test]
fn control_work_continues_when_the_disk_stalls_without_warning() {
    assert_isolated(&runtime(), GATE.write(), Work::Data, || watched(blocked_work), Work::Control);
}

#[test]
fn control_work_continues_while_requests_wait_for_a_log() {
    static LOG: DiskMutex<()> = DiskMutex::new(());
    assert_isolated(&runtime(), LOG.lock(), Work::Data, || drop(LOG.lock()), Work::Control);
}

#[test]
fn control_work_continues_during_long_computations() {
    assert_isolated(&runtime(), GATE.write(), Work::Data, || compute(true, blocked_work), Work::Control);
}

#[test]
fn data_work_continues_during_bulk_work() {
    assert_isolated(&runtime(), GATE.write(), Work::Bulk, blocked_work, Work::Data);
}

/// Queues work of these classes while all data turns are taken. Returns the positions in `classes`, in the order in
/// which they get a turn.
fn order_of_turns(classes: &[Work]) -> Vec<usize> {
    let (runtime, gate) = (runtime(), GATE.write());
    let blocked = send(&runtime, Work::Control, || aside(true, blocked_work));
    until("turns are needed", || ASIDE_THREADS.load(Ordering::Relaxed) > 0);
    let take_free_turn = |_| Work::Send.take_turn().now_or_never().flatten().unwrap();
    let mut held: Vec<_> = (0..BLOCKING_THREADS / 2).map(take_free_turn).collect();
    let queue = |(position, class): (usize, &Work)| class.take_turn().map(move |turn| (position, turn));
    let mut waiting: FuturesUnordered<_> = classes.iter().enumerate().map(queue).collect();
    assert!(waiting.next().now_or_never().is_none());

    held.pop();
    let order = futures::executor::block_on(waiting.map(|(position, _)| position).collect());
    drop(gate);
    assert_responds(blocked);
    order
}

#[test]
fn data_work_passes_a_queue_of_sends() {
    assert_eq!(order_of_turns(&[Work::Send, Work::Send, Work::Send, Work::Data]), [0, 3, 1, 2]);
}

#[test]
fn sends_keep_half_of_a_queue_of_data_work() {
    let classes = [[Work::Data; 2].as_slice(), &[Work::Send; 4], &[Work::Data]].concat();
    assert_eq!(order_of_turns(&classes), [0, 1, 2, 3, 4, 6, 5]);
}

#[test]
fn blocked_time_is_counted_by_cause() {
    for (index, work) in [|| watched(blocked_work), blocked_work as fn()].into_iter().enumerate() {
        let (runtime, gate, before) = (runtime(), GATE.write(), blocked_times()[index]);
        let blocked = send(&runtime, Work::Data, work);
        until(before.0, || blocked_times()[index] > before);
        assert_responds(send(&runtime, Work::Control, || ()));
        drop(gate);
        assert_responds(blocked);
    }
}

#[test]
fn background_work_yields_to_waiting_clients_but_not_to_itself() {
    let (runtime, gate) = (runtime(), GATE.write());
    let yields = || !pause_for_clients(1 << 20).is_zero();
    let job = send(&runtime, Work::Background, || watched(blocked_work));
    until("the job leaves the request threads", || ASIDE_THREADS.load(Ordering::Relaxed) > 0);
    // Gives the watchdog the chance to mistake the job for a client.
    std::thread::sleep(Duration::from_millis(200));
    assert!(!yields());
    let client = send(&runtime, Work::Data, || watched(blocked_work));
    until("the job yields", yields);
    drop(gate);
    [job, client].into_iter().for_each(assert_responds);
    until("the job has the disk again", || !yields());
}

#[test]
fn small_work_overtakes_a_queue_of_large_work() {
    static FINISHED: AtomicUsize = AtomicUsize::new(0);
    let (runtime, gate) = (runtime(), GATE.write());
    let (started, has_started) = std::sync::mpsc::channel();
    let blocked = runtime.spawn(async move { started.send(()).map(|()| blocked_work()) });
    has_started.recv().unwrap();
    let noticed = blocked_times()[1].1 + Duration::from_millis(500);
    until("the watchdog has found the stuck thread", || blocked_times()[1].1 > noticed);
    let overtaken = runtime.spawn(async {
        let large = || async {
            give_way().await;
            FINISHED.fetch_add(1, Ordering::Relaxed);
        };
        (0..100).for_each(|_| drop(tokio::spawn(large())));
        let small = tokio::spawn(async { 100 - FINISHED.load(Ordering::Relaxed) });
        // Tokio runs the last spawned task first.
        tokio::spawn(async {});
        small.await.unwrap()
    });
    assert!(runtime.block_on(overtaken).unwrap() > 50);
    until("the large work finishes too", || FINISHED.load(Ordering::Relaxed) == 100);
    drop(gate);
    runtime.block_on(blocked).unwrap().unwrap();
}

#[test]
fn job_runs_once_at_a_time_without_blocking_its_caller() {
    let (runtime, gate, mut job) = (runtime(), GATE.write(), Job::default());
    let _entered = runtime.enter();
    assert!(job.start(blocked_work) && !job.start(|| ()));
    drop(gate);
    job.wait();
    assert!(job.start(|| ()));
}
