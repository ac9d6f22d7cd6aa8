//! The shared state of one mirror: its plan (the desired state that the controller publishes), its source
//! client, and the reports of its tasks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use milena_admin::{Cluster, Config, Properties};
use milena_crds::mirror::{ClientProperties, MirrorFindings, MirrorIssue, MirrorPlan, MirrorReport, Phase};
use milena_node::node::Node;
use milena_reasons::Reason;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{freeze::FreezeFence, records::Records};

/// Timeout for connecting to a source broker. The connection is retried later.
const SOURCE_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that the tasks of one mirror share.
pub struct Mirror {
    /// This broker.
    pub node: Arc<Node>,
    /// Name of the KafkaMirror.
    pub name: Arc<str>,
    /// The mirrored partitions that this broker leads.
    pub(super) records: Records,
    /// Blocks proxying after this broker was frozen.
    pub(super) fence: FreezeFence,
    plan: watch::Sender<Arc<MirrorPlan>>,
    /// The source client, with the properties that it was created from.
    source: Mutex<Option<(ClientProperties, Cluster)>>,
    parts: Mutex<BTreeMap<&'static str, TaskReport>>,
    /// Lets a cutover wait for topic changes that are being proxied to the source cluster. Each such request
    /// holds a read lock, and the cutover takes the write lock.
    pub(super) proxied_topic_changes: Arc<tokio::sync::RwLock<()>>,
}

/// The status report of one of the mirror's tasks. `step` is the mirror phase that the task last acted on,
/// with the number of the cutover or failback attempt.
#[derive(Default)]
struct TaskReport {
    step: Option<(Phase, i64)>,
    found: Arc<MirrorFindings>,
}

impl Mirror {
    pub(super) fn new(node: Arc<Node>, plan: &MirrorPlan) -> Mirror {
        Mirror {
            node,
            name: plan.name.as_str().into(),
            records: Records::default(),
            fence: FreezeFence::new(),
            plan: watch::Sender::new(Arc::new(plan.clone())),
            source: Mutex::default(),
            parts: Mutex::default(),
            proxied_topic_changes: Arc::default(),
        }
    }

    /// Returns the mirror's latest plan: the configuration and phase that the controller has published.
    pub(crate) fn plan(&self) -> Arc<MirrorPlan> {
        self.plan.borrow().clone()
    }

    /// Subscribes to changes of the mirror's plan (its configuration and phase).
    pub(crate) fn plan_changes(&self) -> watch::Receiver<Arc<MirrorPlan>> {
        self.plan.subscribe()
    }

    pub(super) fn set_plan(&self, plan: &MirrorPlan) {
        if *self.plan() != *plan {
            self.plan.send_replace(Arc::new(plan.clone()));
        }
    }

    /// Returns a client for the source cluster, with the mirror's latest client config.
    ///
    /// # Errors
    /// Fails if the client config is invalid, or if no source broker accepts the connection.
    pub(crate) async fn source(&self) -> milena_admin::Result<Cluster> {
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

    /// Registers one of the mirror's background tasks under the name `part`. Call this before the task
    /// starts. The broker reports a phase of a cutover or failback as reached only after every registered
    /// task has acted on that phase.
    pub(crate) fn expect_part(&self, part: &'static str) {
        self.parts.lock().entry(part).or_default();
    }

    /// Stores the status report of the background task named `part`, replacing that task's previous report.
    /// `plan` is the mirror configuration and phase that the task acted on.
    pub(crate) fn note(&self, part: &'static str, plan: &MirrorPlan, found: MirrorFindings) {
        let noted = TaskReport { step: Some((plan.phase, plan.round)), found: Arc::new(found) };
        self.parts.lock().insert(part, noted);
    }

    /// Returns the merged report of all the mirror's tasks. It omits partitions that were reported ready for
    /// an earlier phase or attempt.
    pub(crate) fn report(&self) -> MirrorReport {
        let plan = self.plan();
        let is_current = |part: &TaskReport| part.step == Some((plan.phase, plan.round));
        let parts: Vec<_> =
            self.parts.lock().values().map(|part| (is_current(part), part.found.clone())).collect();
        let mut found = MirrorFindings::default();
        parts.iter().for_each(|(_, part)| found.merge(part));
        found.troubles.extend(unknown_keys(&plan.client));
        let phase = parts.iter().all(|(is_current, _)| *is_current).then_some(plan.phase);
        if phase.is_none() {
            found.ready.clear();
        }
        MirrorReport { name: plan.name.clone(), phase, round: plan.round, found, ends: Vec::new() }
    }
}

/// Warns about config keys of the source that no Kafka client knows.
fn unknown_keys(client: &ClientProperties) -> Option<MirrorIssue> {
    const MAX_LISTED: usize = 10;
    let mut properties = Properties::default();
    client.0.keys().for_each(|name| properties.set(name, ""));
    // A stray line in a Secret's properties file becomes a key, and may be part of a credential.
    let is_key_like = |name: &str| {
        name.len() <= 100 && name.contains('.') && name.chars().all(|it| it.is_ascii_lowercase() || it == '.')
    };
    let shown = properties.unknown().map(|name| if is_key_like(name) { name } else { "(not shown)" });
    let names = shown.take(MAX_LISTED).collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| MirrorIssue {
        reason: Reason::UnknownSourceConfig.to_string(),
        message: format!(
            "spec.source has unknown config keys, which are ignored: {names}. Correct or remove them"
        ),
        stops_cut: false,
    })
}
