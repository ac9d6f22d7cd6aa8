//! This broker's part in KafkaMirrors: one [`Mirror`] for each plan in the picture of the cluster, with tasks of its own.

pub mod coordinators;
mod mirror;
mod preflight;
mod records;
mod topics;
mod way_back;

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use milena_crds::mirror::{MirrorPlans, MirrorReport};
use milena_node::{coordinators::Coordinators, node::Node};
use tokio::{sync::watch, task::JoinSet};

pub use mirror::Mirror;
pub use records::{Admission, Outgoing, Passage, Passed, Relay, Terms, wait_for_source_end};
pub use topics::{ask::PEER_SETTING, pass_on::TopicPassage};

/// The mirrors that this broker works for.
pub struct Mirrors {
    /// Passes requests of groups and transactions on.
    pub relay: Arc<coordinators::Relay>,
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    running: ArcSwap<BTreeMap<String, Arc<Mirror>>>,
}

impl Mirrors {
    /// None yet.
    pub fn new(node: Arc<Node>, coordinators: Arc<Coordinators>) -> Mirrors {
        let relay = coordinators::Relay::new(node.clone(), coordinators.clone());
        Mirrors { relay, node, coordinators, running: ArcSwap::default() }
    }

    /// The mirror of that name. The picture may name one a moment before it is here.
    pub fn get(&self, name: &str) -> Option<Arc<Mirror>> {
        self.running.load().get(name).cloned()
    }

    /// All of them, by name.
    pub fn all(&self) -> Arc<BTreeMap<String, Arc<Mirror>>> {
        self.running.load_full()
    }

    /// What this broker says of each.
    pub fn reports(&self) -> Vec<MirrorReport> {
        self.running.load().values().map(|mirror| mirror.report()).collect()
    }

    /// Starts, changes and ends mirrors as the picture says, until the broker stops.
    pub async fn follow_plans(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let mut changes = self.node.view_changes();
        let mut seen = Arc::<MirrorPlans>::default();
        // Dropping a mirror's tasks ends them.
        let mut tasks = BTreeMap::new();
        loop {
            let plans = self.node.view().image.mirrors.clone();
            if !Arc::ptr_eq(&plans, &seen) {
                self.apply_plans(&plans, &mut tasks);
                seen = plans;
            }
            tokio::select! {
                Ok(()) = changes.changed() => {}
                _ = stop.changed() => return,
            }
        }
    }

    fn apply_plans(&self, plans: &MirrorPlans, tasks: &mut BTreeMap<String, JoinSet<()>>) {
        tasks.retain(|name, _| plans.contains_key(name));
        let mut running = BTreeMap::new();
        for (name, plan) in plans {
            let mirror = self.get(name).unwrap_or_else(|| Arc::new(Mirror::new(self.node.clone(), plan)));
            mirror.set_plan(plan);
            tasks.entry(name.clone()).or_insert_with(|| self.start_tasks(&mirror));
            running.insert(name.clone(), mirror);
        }
        self.running.store(Arc::new(running));
    }

    fn start_tasks(&self, mirror: &Arc<Mirror>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();

        // Records.
        records::start(mirror, &mut tasks);

        // Groups and transactions.
        tasks.spawn(coordinators::follow(self.relay.clone(), mirror.clone()));
        tasks.spawn(coordinators::carry_transactions(&self.relay, mirror));

        // Topics, settings and rights.
        topics::start(mirror, self.coordinators.peers(), &mut tasks);

        preflight::start(mirror, &mut tasks);

        tasks
    }
}
