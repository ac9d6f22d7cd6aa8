//! One mirror: its plan, the way to its source, and what its tasks have found.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use milena_admin::{Cluster, Config, Properties};
use milena_crds::mirror::{ClientProperties, MirrorPlan, MirrorReport, PartReport, Phase};
use milena_node::node::Node;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::records::Records;

/// A broker of the source that takes no connection within this time is tried again later.
const SOURCE_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// What the tasks of one mirror share.
pub struct Mirror {
    /// This broker.
    pub node: Arc<Node>,
    /// Name of the KafkaMirror.
    pub name: Arc<str>,
    /// Its partitions that this broker leads.
    pub(super) records: Records,
    plan: watch::Sender<Arc<MirrorPlan>>,
    /// With the settings that it was connected by.
    source: Mutex<Option<(ClientProperties, Cluster)>>,
    parts: Mutex<BTreeMap<&'static str, NotedPart>>,
    /// Shared by changes of topics that are on their way to the source.
    pub(super) passing_on: Arc<tokio::sync::RwLock<()>>,
}

/// What a task has found, and under which plan.
#[derive(Default)]
struct NotedPart {
    step: Option<(Phase, i64)>,
    found: Arc<PartReport>,
}

impl Mirror {
    pub(super) fn new(node: Arc<Node>, plan: &MirrorPlan) -> Mirror {
        Mirror {
            node,
            name: plan.name.as_str().into(),
            records: Records::default(),
            plan: watch::Sender::new(Arc::new(plan.clone())),
            source: Mutex::default(),
            parts: Mutex::default(),
            passing_on: Arc::default(),
        }
    }

    /// The newest plan.
    pub fn plan(&self) -> Arc<MirrorPlan> {
        self.plan.borrow().clone()
    }

    /// The same, and a signal at each change.
    pub fn plan_changes(&self) -> watch::Receiver<Arc<MirrorPlan>> {
        self.plan.subscribe()
    }

    pub(super) fn set_plan(&self, plan: &MirrorPlan) {
        if *self.plan() != *plan {
            self.plan.send_replace(Arc::new(plan.clone()));
        }
    }

    /// The source, reached as the newest plan says.
    ///
    /// # Errors
    /// The settings make no sense, or no broker there takes this client.
    pub async fn source(&self) -> milena_admin::Result<Cluster> {
        let plan = self.plan();
        if let Some((_, cluster)) = self.source.lock().as_ref().filter(|(client, _)| *client == plan.client) {
            return Ok(cluster.clone());
        }
        let mut properties = Properties::default();
        properties.set("client.id", format!("milena-mirror-{}", self.name));
        plan.client.0.iter().for_each(|(name, value)| properties.set(name, value));
        let config = Config { connect: SOURCE_CONNECT_TIMEOUT, ..Config::from_properties(&properties)? };
        let cluster = Cluster::connect(config).await?;
        *self.source.lock() = Some((plan.client.clone(), cluster.clone()));
        Ok(cluster)
    }

    /// Says that no phase is reached without a word of this part. Called before its task starts.
    pub fn expect_part(&self, part: &'static str) {
        self.parts.lock().entry(part).or_default();
    }

    /// Notes what a part has found while it acted on `plan`, in the place of what it found before.
    pub fn note(&self, part: &'static str, plan: &MirrorPlan, found: PartReport) {
        let noted = NotedPart { step: Some((plan.phase, plan.round)), found: Arc::new(found) };
        self.parts.lock().insert(part, noted);
    }

    /// What all parts have found. A partition that was ready under an earlier plan is not named.
    pub fn report(&self) -> MirrorReport {
        let plan = self.plan();
        let is_current = |part: &NotedPart| part.step == Some((plan.phase, plan.round));
        let parts: Vec<_> =
            self.parts.lock().values().map(|part| (is_current(part), part.found.clone())).collect();
        let mut found = PartReport::default();
        parts.iter().for_each(|(_, part)| found.merge(part));
        let phase = parts.iter().all(|(is_current, _)| *is_current).then_some(plan.phase);
        if phase.is_none() {
            found.ready.clear();
        }
        MirrorReport { name: plan.name.clone(), phase, round: plan.round, found, ends: Vec::new() }
    }
}
