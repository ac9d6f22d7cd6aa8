//! Reports the state of the broker's volumes in its Lease, and disconnects the clients if the operator finds a
//! volume hung.
//!
//! Each volume has a thread for its probes. One more thread does everything else. It touches no volume, and takes no
//! lock that is held during disk I/O, because any request thread may be stuck.

mod measurements;

use std::{
    io,
    pin::pin,
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

use milena_cluster_protocol::disk_health::{DiskFault, DiskReport, DiskVerdict, MAX_STALL};
use milena_control::Scope;
use milena_control_kubernetes::Kubernetes;
use milena_node::node::Node;
use milena_storage::{LogDir, ProgressSampler};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use measurements::{RecentBytes, VolumeHistory, combine};

/// Interval between the starts of two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between samples of the volumes' progress.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Delay after a failed attempt to get current metadata.
const CATCH_UP_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Interval between checks of the metadata while a volume hangs.
const METADATA_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the threads running until it is dropped.
pub(super) struct Monitor {
    _running: Arc<()>,
}

struct Volume {
    dir: Arc<LogDir>,
    sampler: ProgressSampler,
    history: Arc<Mutex<VolumeHistory>>,
}

impl Monitor {
    /// Starts the threads.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub(super) fn start(node: &Arc<Node>, kubernetes: Arc<Kubernetes>) -> io::Result<Monitor> {
        let running = Arc::new(());
        let mut volumes = Vec::new();
        for dir in node.dirs.in_service() {
            let history = Arc::new(Mutex::new(VolumeHistory::new(Instant::now())));
            volumes.push(Volume {
                dir: dir.clone(),
                sampler: ProgressSampler::new(dir),
                history: history.clone(),
            });
            let mut prober = Prober { node: node.clone(), dir: dir.clone(), history, is_failing: false };
            repeat("milena-probe", PROBE_INTERVAL, Arc::downgrade(&running), move || prober.probe())?;
        }
        let mut reporter = Reporter {
            node: node.clone(),
            kubernetes,
            runtime: Handle::current(),
            volumes,
            bytes: RecentBytes::default(),
            verdict: None,
            has_disconnected: false,
            checking_metadata: None,
            catching_up: None,
        };
        repeat("milena-disks", SAMPLE_INTERVAL, Arc::downgrade(&running), move || reporter.report())?;
        Ok(Monitor { _running: running })
    }
}

/// Starts a thread that runs `step` once per `interval` for as long as `running` has an owner.
fn repeat(
    name: &str,
    interval: Duration,
    running: Weak<()>,
    mut step: impl FnMut() + Send + 'static,
) -> io::Result<()> {
    let work = move || {
        while running.strong_count() > 0 {
            let begun = Instant::now();
            step();
            thread::sleep(interval.saturating_sub(begun.elapsed()));
        }
    };
    thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

/// Returns once the broker cannot apply the current metadata, because that needs a write to the hung volume. An
/// unreachable or slow API server does not count (safety rule 10).
async fn wait_until_stale(node: Arc<Node>, kubernetes: Arc<Kubernetes>) {
    loop {
        let is_stale = is_blocked_by_volume(&node, || kubernetes.metadata_blocked_for()).await;
        if is_stale && kubernetes.registration().borrow().reachable {
            return;
        }
        sleep(METADATA_CHECK_INTERVAL).await;
    }
}

/// Tries to get current metadata. Returns whether that fails while an image waits to be saved or applied.
async fn is_blocked_by_volume(node: &Node, save_time: impl Fn() -> Duration) -> bool {
    let mut caught_up = pin!(node.catch_up(Scope::Topics));
    if timeout(MAX_STALL, &mut caught_up).await.is_ok() {
        return false;
    }
    // This includes the image that the attempt has fetched, which gets the rest of the attempt to be applied.
    let published = node.control.image().borrow().sequence;
    if caught_up.await.is_ok() {
        return false;
    }
    let applied = &node.view().image;
    let is_applied =
        applied.sequence >= published && applied.incomplete_since.is_none_or(|since| since > published);
    !is_applied || save_time() >= MAX_STALL
}

/// Probes one volume.
struct Prober {
    node: Arc<Node>,
    dir: Arc<LogDir>,
    history: Arc<Mutex<VolumeHistory>>,
    is_failing: bool,
}

impl Prober {
    fn probe(&mut self) {
        if !self.node.config().disk_failover || self.dir.failure().is_some() {
            return;
        }
        self.history.lock().begin_probe(Instant::now());
        let result = self.dir.probe();
        self.history.lock().end_probe(result.is_ok(), Instant::now());
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        if let Err(error) = result
            && !was_failing
        {
            warn!(%error, "cannot probe a volume; sick disks may go undetected");
        }
    }
}

/// Reports the measurements, and acts on the verdict.
struct Reporter {
    node: Arc<Node>,
    kubernetes: Arc<Kubernetes>,
    runtime: Handle,
    volumes: Vec<Volume>,
    bytes: RecentBytes,
    /// The last verdict that the Lease has had.
    verdict: Option<DiskVerdict>,
    /// Whether the clients have been disconnected during the current stall.
    has_disconnected: bool,
    /// The task that ends once the metadata is stale. It runs while the broker serves clients beside a hung volume.
    checking_metadata: Option<JoinHandle<()>>,
    /// The task that waits for current metadata while clients are refused.
    catching_up: Option<JoinHandle<()>>,
}

impl Reporter {
    fn report(&mut self) {
        let report = self.measure(Instant::now());
        self.kubernetes.report_disks(self.node.config().disk_failover.then_some(report));
        let registration = *self.kubernetes.registration().borrow();
        let verdict = registration.disk_verdict;
        if std::mem::replace(&mut self.verdict, verdict) != verdict {
            match verdict.map(|verdict| verdict.fault) {
                Some(DiskFault::Hung) => warn!("a volume has hung; giving up leadership"),
                Some(DiskFault::Slow) => warn!("a volume is slow; giving up leadership"),
                None => info!("no longer stepping aside for a sick disk"),
            }
        }
        // The verdict outlasts a stall, and the volume may stall again meanwhile.
        let is_stalled = report.stalled_for >= MAX_STALL;
        let is_hung = is_stalled && verdict.is_some_and(|verdict| verdict.fault == DiskFault::Hung);
        let serves_stale_metadata = self.check_metadata(is_hung && self.catching_up.is_none());
        let has_stuck_clients = is_hung && report.has_waiting_write && !self.has_disconnected;
        if has_stuck_clients || serves_stale_metadata {
            self.has_disconnected = true;
            self.disconnect_clients();
        } else if !is_stalled {
            self.has_disconnected = false;
        }
        // Without the API server, no broker can confirm its metadata, and all keep serving (safety rule 10).
        let is_as_current_as_possible = !registration.reachable
            && !is_stalled
            && self.node.view().image.sequence >= self.node.control.image().borrow().sequence;
        if let Some(task) = self.catching_up.take_if(|task| task.is_finished() || is_as_current_as_possible) {
            task.abort();
            self.node.client_sockets.stop_refusing();
            info!("metadata is current; accepting clients again");
        }
    }

    /// Keeps the check of the metadata running while `is_needed`. Returns whether it has found the metadata stale.
    fn check_metadata(&mut self, is_needed: bool) -> bool {
        if !is_needed {
            if let Some(task) = self.checking_metadata.take() {
                task.abort();
            }
            return false;
        }
        let start = || self.runtime.spawn(wait_until_stale(self.node.clone(), self.kubernetes.clone()));
        self.checking_metadata.get_or_insert_with(start).is_finished()
    }

    fn measure(&mut self, now: Instant) -> DiskReport {
        let mut total_bytes: u64 = 0;
        let mut reports = Vec::new();
        for Volume { dir, sampler, history } in &mut self.volumes {
            let sample = sampler.sample(now);
            total_bytes = total_bytes.saturating_add(sample.bytes);
            if dir.failure().is_none() {
                reports.push(history.lock().report(&sample, now));
            }
        }
        DiskReport { bytes: self.bytes.update(total_bytes, now), ..combine(&reports) }
    }

    fn disconnect_clients(&mut self) {
        let connections = self.node.client_sockets.disconnect_all();
        warn!(
            connections,
            "a volume hangs; disconnected all clients, and refusing them until the metadata is current"
        );
        let node = self.node.clone();
        let task = self.runtime.spawn(async move {
            while node.catch_up(Scope::Topics).await.is_err() {
                sleep(CATCH_UP_RETRY_DELAY).await;
            }
        });
        if let Some(earlier) = self.catching_up.replace(task) {
            earlier.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_cluster_protocol::KeyPair;
    use milena_replicas::View;

    use super::*;
    use crate::testing;

    #[tokio::test(start_paused = true)]
    async fn late_metadata_is_stale_only_if_a_volume_blocks_it() {
        let folder = tempfile::tempdir().unwrap();
        let broker = testing::broker(folder.path());
        let node = &broker.node;
        let image = node.control.image().borrow().clone();
        broker.peers.set_view(View { image: image.clone(), ..View::default() });
        // No task applies the cluster's configs, so catching up times out as it does with a slow API server.
        assert!(node.catch_up(Scope::Topics).await.is_err());
        assert!(!is_blocked_by_volume(node, || Duration::ZERO).await);
        assert!(is_blocked_by_volume(node, || MAX_STALL).await);

        let mut without_logs = (*image).clone();
        without_logs.incomplete_since = Some(image.sequence);
        broker.peers.set_view(View { image: Arc::new(without_logs), ..View::default() });
        assert!(is_blocked_by_volume(node, || Duration::ZERO).await);
    }

    #[tokio::test(start_paused = true)]
    async fn image_that_arrives_during_the_check_counts() {
        let folder = tempfile::tempdir().unwrap();
        let cluster = testing::cluster(folder.path());
        let broker = testing::broker_of(&cluster, 0, folder.path(), &KeyPair::generate().unwrap());
        let image = broker.node.control.image().borrow().clone();
        broker.peers.set_view(View { image, ..View::default() });
        let publish = async {
            sleep(MAX_STALL / 2).await;
            cluster.decide().unwrap();
        };
        let (is_blocked, ()) = tokio::join!(is_blocked_by_volume(&broker.node, || Duration::ZERO), publish);
        assert!(is_blocked);
    }
}
