//! The brokers of one process: each can be stopped and started while the others serve.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{join_all, select_all};
use milena_config::Values;
use milena_control::embedded::Embedded;
use milena_controller::Liveness;
use milena_net::Listener;
use milena_node::node::Node;
use milena_storage::LogDirs;
use parking_lot::Mutex;
use tracing::{error, info, warn};

use super::{InternalPort, address, broker, broker_info, open_dirs};
use crate::{
    broker::Broker,
    cli::Cli,
    disks::generation,
    process::BrokerProcess,
    reports,
    run::{Running, announce_schemas, control::Order},
    zookeeper::Serving,
};

/// A broker that has stopped has let go of its directories after so long.
const LETS_GO: Duration = Duration::from_secs(5);

/// All brokers of this process.
pub struct Fleet {
    cli: Cli,
    embedded: Arc<Embedded>,
    /// What all brokers are started with.
    values: Arc<Values>,
    /// In the order of their ports. The first one's directory is that of the process.
    ids: Vec<i32>,
    running: BTreeMap<i32, Running>,
    stopped: Vec<i32>,
    probed: Arc<Probes>,
}

impl Fleet {
    /// Of brokers that run.
    pub fn new(cli: Cli, embedded: Arc<Embedded>, values: Arc<Values>, running: Vec<Running>) -> Fleet {
        let ids: Vec<i32> = running.iter().map(|running| running.broker().node.id).collect();
        let running = ids.iter().copied().zip(running).collect();
        let fleet =
            Fleet { cli, embedded, values, ids, running, stopped: Vec::new(), probed: Arc::default() };
        fleet.show();
        fleet
    }

    /// What is asked over HTTP, and for reports on mirrors.
    pub fn probed(&self) -> Arc<Probes> {
        self.probed.clone()
    }

    /// The first broker that runs.
    pub fn serving(&self) -> Serving {
        let running = self.probed.clone();
        Arc::new(move || running.0.lock().first().map(|broker| broker.node.clone()))
    }

    fn show(&self) {
        *self.probed.0.lock() = self.running.values().map(|one| one.broker().clone()).collect();
    }

    /// Ends when one of the brokers cannot go on, and says which and why.
    pub async fn failed(&self) -> (i32, String) {
        let failure = |running: &Running| {
            let broker = running.broker().clone();
            Box::pin(async move { (broker.node.id, broker.node.failed().await) })
        };
        select_all(self.running.values().map(failure)).await.0
    }

    /// Stops a broker that cannot go on, for others to take over.
    ///
    /// # Errors
    /// It is the last one.
    pub async fn lose(&mut self, id: i32, reason: String) -> Result<(), String> {
        if self.running.len() < 2 {
            return Err(reason);
        }
        error!(broker = id, reason, "BROKER STOPPED: it cannot go on, the others do");
        if let Some(running) = self.running.remove(&id) {
            running.broker().peers.replication.stop();
            self.change(id, Liveness::Dead, false);
            running.stop().await;
        }
        self.stopped.push(id);
        self.show();
        Ok(())
    }

    /// Does as it is told; answers what was done, or why not.
    pub async fn carry_out(&mut self, order: Order) -> Result<String, String> {
        match order {
            Order::Stop(id) => self.stop(id).await,
            Order::Start(id) => self.start(id).await,
            Order::List => Ok(()),
        }?;
        self.show();
        let line = |id: &i32, is: &str| format!("broker {id} {is}");
        let lines = self.running.keys().map(|id| line(id, "runs"));
        Ok(lines.chain(self.stopped.iter().map(|id| line(id, "is stopped"))).collect::<Vec<_>>().join("\n"))
    }

    /// Makes every decision that is due; brokers are asked how far their logs go where one depends on it (rule 8).
    pub fn decide(&self) {
        for (id, asked) in self.embedded.wanted_log_ends() {
            if let Some(running) = self.running.get(&id) {
                self.embedded.apply_log_ends(
                    id,
                    reports::log_ends(&running.broker().node, &asked.into_iter().collect()),
                );
            }
        }
        if let Err(error) = self.embedded.decide() {
            warn!(%error, "decisions wait for the next change");
        }
    }

    async fn stop(&mut self, id: i32) -> Result<(), String> {
        if self.stopped.contains(&id) {
            return Err(format!("broker {id} is stopped already"));
        }
        if self.running.len() == 1 && self.running.contains_key(&id) {
            return Err(format!("broker {id} is the last one that runs: stop the process instead (Ctrl-C)"));
        }
        let Some(running) = self.running.remove(&id) else {
            return Err(format!("there is no broker {id} here"));
        };
        running.hand_over(|| self.change(id, Liveness::Alive, true)).await;
        // It takes no more records: no leader should wait for it.
        running.broker().peers.replication.stop();
        self.change(id, Liveness::Dead, false);
        running.stop().await;
        self.stopped.push(id);
        info!(broker = id, "stopped by command");
        Ok(())
    }

    async fn start(&mut self, id: i32) -> Result<(), String> {
        if !self.stopped.contains(&id) {
            return Err(format!("broker {id} is not stopped"));
        }
        let number = (0..).zip(&self.ids).find(|(_, known)| **known == id).map_or(0, |(number, _)| number);
        let listener = Listener::bind(address(&self.cli, number)?, "--listen").await?;
        let paths: Vec<PathBuf> = match number {
            0 => self.cli.data_dir.clone(),
            _ => self.cli.data_dir.iter().map(|dir| dir.join(format!("broker.{id}"))).collect(),
        };
        let dirs = self.open(&paths, id).await?;
        let InternalPort { identity, listener: internal, endpoint } = InternalPort::open(false).await?;
        let info = broker_info(&self.cli, number, &listener, endpoint);
        let epoch = self.embedded.register(id, info, generation(&dirs), false);
        let (broker, started) = broker(id, &self.values, &self.embedded, dirs, identity);
        broker.node.set_epoch(epoch);
        broker.logins.mechanisms.get_or_init(|| self.cli.mechanisms.clone());
        announce_schemas(&broker, &self.cli);
        if let Err(error) = self.embedded.decide() {
            warn!(%error, "decisions wait for the next change");
        }
        let sibling = self.running.values().next().map(|running| running.broker().node.clone());
        milena_archive_io::open_with_sibling(&broker.node, &self.cli.archive, None, sibling.as_deref())
            .await?;
        let running = Running::start(broker, started, vec![listener], internal).await;
        self.running.insert(id, running);
        self.stopped.retain(|stopped| *stopped != id);
        info!(broker = id, "started by command");
        Ok(())
    }

    /// Opens a broker's directories; its last task may still be about to let go of them.
    async fn open(&self, paths: &[PathBuf], id: i32) -> Result<Arc<LogDirs>, String> {
        let begun = Instant::now();
        loop {
            match open_dirs(paths, id, Some(self.embedded.cluster_id().to_string())) {
                Err(_) if begun.elapsed() < LETS_GO => tokio::time::sleep(Duration::from_millis(20)).await,
                opened => return opened,
            }
        }
    }

    fn change(&self, id: i32, liveness: Liveness, draining: bool) {
        if let Err(error) = self.embedded.change_broker(id, liveness, draining) {
            warn!(%error, "decisions wait for the next change");
        }
    }

    /// Stops all of them in order.
    pub async fn stop_all(self) {
        let brokers: Vec<_> = self.running.values().map(|one| one.broker().archive_services()).collect();
        join_all(brokers.iter().map(milena_archive_io::write_last_moment)).await;
        join_all(self.running.into_values().map(Running::stop)).await;
    }
}

/// Probes of all brokers in this process.
#[derive(Default)]
pub struct Probes(Mutex<Vec<Arc<Broker>>>);

impl Probes {
    /// The first broker that runs.
    pub fn first(&self) -> Option<Arc<Broker>> {
        self.0.lock().first().cloned()
    }

    /// The brokers that run.
    pub fn running(&self) -> Vec<Arc<Broker>> {
        self.0.lock().clone()
    }
}

impl BrokerProcess for Probes {
    fn not_ready(&self) -> Option<String> {
        let brokers = self.0.lock();
        let waiting = brokers.iter().find(|broker| !broker.node.is_ready())?;
        Some(format!("broker {} is opening its logs", waiting.node.id))
    }

    fn metrics(&self) -> String {
        // With several brokers in a process the first one's are shown: they share the processor and the memory.
        self.0.lock().first().map(|broker| broker.metrics_text()).unwrap_or_default()
    }

    fn brokers(&self) -> Vec<Arc<Node>> {
        self.0.lock().iter().map(|broker| broker.node.clone()).collect()
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}
