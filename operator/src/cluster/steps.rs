//! Keeps the accepted spec running. A step that fails is reported, and holds back only the steps that need its
//! result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::ResourceExt as _;
use milena_crds::cluster::Hibernation;
use milena_crds::topic::requests::HasCompletedRequests as _;
use milena_crds::{KafkaClusterSpec, names};
use milena_reasons::Reason;
use milena_reasons::condition_type::{LISTENERS, SPEC_APPLIED, UPGRADED, VOLUMES_RESIZED};

use super::build::{self, DesiredObject};
use super::listeners::{self, PodLocation, ResolvedListeners};
use super::replace::{self, Replacement};
use super::stateful_sets::{STATEFUL_SETS, list_pods};
use super::status::ReconcileResult;
use super::validate::{self, ResolvedCluster};
use super::{
    Observed, POLL_INTERVAL, ReconcilerState, apply, hibernation, is_paused, lost_nodes, pod_diagnostics,
    roll, template_revisions, upgrade, volumes,
};
use crate::context::Context;
use crate::error::Error;
use crate::ownership::{self, Claim};
use crate::state::{Handle, OwnedName};
use crate::{accepted, cluster_identity};

/// Time after which the operator diagnoses missing or unready pods.
const POD_START_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const BUDGETS: &str = "poddisruptionbudgets";
const CONFIG_MAPS: &str = "configmaps";
const ENDPOINT_SLICES: &str = "endpointslices";
const SERVICES: &str = "services";
/// The kinds that give brokers access to the API server.
const ACCOUNT: [&str; 3] = ["serviceaccounts", "roles", "rolebindings"];

/// Whether pods may be restarted to get their new template.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rollout {
    Active,
    /// An upgrade has stopped partway, or the cluster is paused or hibernated.
    Suspended,
}

/// The steps of one reconcile.
pub(crate) struct Steps<'a> {
    pub handle: &'a Handle,
    pub context: &'a Context,
    pub observed: &'a Observed,
    pub saved: &'a mut ReconcilerState,
    pub findings: &'a mut ReconcileResult,
}

impl Steps<'_> {
    /// Runs the steps that the cluster's state allows.
    pub(crate) async fn run(mut self) {
        let Self { context, observed, .. } = self;
        let is_paused = is_paused(&observed.cluster);
        let why = match is_paused {
            true => "the cluster is paused",
            false if observed.cluster.spec.hibernates() => "the cluster is hibernated",
            false => "the cluster could not be reconciled: see the Ready condition",
        };
        self.findings.replacement = Replacement::before(&observed.cluster, why);
        let resolved = observed.accepted.as_ref().map(|_| observed.resolve(context));
        let cluster = resolved.and_then(|resolved| self.findings.failures.check("accepted spec", resolved));
        if is_paused || cluster.is_none() {
            self.saved.upgrade = upgrade::UpgradeState::default();
        }
        match cluster {
            Some(cluster) if is_paused => self.keep_clients_connected(cluster).await,
            Some(cluster) => self.keep_running(cluster).await,
            None => self.keep_existing_services_routed().await,
        }
        self.record_refused_topics().await;
    }

    /// Runs all steps. A step returns None if it has failed, and takes the results that it needs as arguments.
    async fn keep_running(&mut self, mut cluster: ResolvedCluster) {
        let Self { handle, context, observed, .. } = *self;
        let has_listeners = self.serve_clients(&cluster).await;
        let owners = cluster_identity::set_owners_of_secrets(handle, context, &observed.cluster).await;
        self.findings.failures.check("owners of Secrets", owners);

        let rollout = self.choose_pod_templates(&mut cluster).await;
        let rollout = self.findings.failures.check("pod templates", rollout);
        let volumes = self.resize_volumes(&mut cluster).await;
        let Some(desired) = self.build(&cluster, rollout.unwrap_or(Rollout::Active)) else { return };
        self.apply_supporting_objects(&cluster, &desired, has_listeners).await;
        if cluster.spec.hibernates() {
            self.saved.unready_since = None;
            if hibernation::is_announced(&observed.cluster) {
                self.update_brokers(&cluster, &desired, rollout.and(Some(Rollout::Suspended)), volumes).await;
            }
            return;
        }
        let updated = self.update_brokers(&cluster, &desired, rollout, volumes).await;

        let Some(lost) = self.explain_unready_pods(&cluster).await else { return };
        if handle.state().controller.set_lost_nodes(lost.iter().cloned().collect()) {
            handle.wake_partitions.notify_one();
        }
        // A broker whose node is lost is down already, so its replacement does not wait for the update.
        if updated.is_some() || !lost.is_empty() {
            self.replace_volumes(&cluster, &lost).await;
        }
    }

    /// Applies the objects that need no other step. Removes those of former listeners only if the brokers have
    /// the current listeners.
    async fn apply_supporting_objects(
        &mut self,
        cluster: &ResolvedCluster,
        desired: &[DesiredObject],
        has_listeners: bool,
    ) {
        self.apply(cluster, desired, BUDGETS).await;
        for plural in ACCOUNT {
            self.apply(cluster, desired, plural).await;
        }
        // A deleted Service loses its external address, so it stays while a revert is likely.
        if self.apply(cluster, desired, SERVICES).await && has_listeners && self.observed.is_accepted() {
            self.prune(cluster, desired, SERVICES).await;
        }
        let (_, others) = split_broker_config(cluster, desired);
        if self.apply(cluster, &others, CONFIG_MAPS).await
            && has_listeners
            && cluster.spec.listeners.is_none()
        {
            self.prune(cluster, desired, CONFIG_MAPS).await;
        }
    }

    /// Updates the broker config, then the StatefulSets, and then the pods. Stops at the first missing result.
    async fn update_brokers(
        &mut self,
        cluster: &ResolvedCluster,
        desired: &[DesiredObject],
        rollout: Option<Rollout>,
        volumes: Option<volumes::Outcome>,
    ) -> Option<()> {
        let rollout = rollout?;
        let (config, mut others) = split_broker_config(cluster, desired);
        let has_config = self.apply(cluster, &config, CONFIG_MAPS).await;

        let volumes = volumes.filter(|_| self.can_start_pods(cluster))?;
        if !has_config {
            // A StatefulSet changes only after the ConfigMap has its rollout record. A missing one need not wait.
            others.retain(|set| !self.observed.owned.contains_key(&apply::name_of(set)));
            self.apply(cluster, &others, STATEFUL_SETS).await;
            return None;
        }
        self.apply(cluster, desired, STATEFUL_SETS).await.then_some(())?;
        self.prune(cluster, desired, STATEFUL_SETS).await;
        self.findings.built = Some(cluster.clone());

        match rollout {
            Rollout::Active => self.roll(cluster, &volumes).await,
            Rollout::Suspended => Some(()),
        }
    }

    /// Updates what must follow the pods and the clock even during a pause.
    async fn keep_clients_connected(&mut self, mut cluster: ResolvedCluster) {
        cluster.pools.pods.extend(self.observed.sets.pod_names());
        self.serve_clients(&cluster).await;
        let Some(desired) = self.build(&cluster, Rollout::Suspended) else { return };
        let (_, others) = split_broker_config(&cluster, &desired);
        self.apply(&cluster, &others, BUDGETS).await;
        self.apply(&cluster, &others, CONFIG_MAPS).await;
        // Without the listeners, `desired` does not know which pods are running.
        if self.findings.listeners.is_none() {
            return;
        }
        let Self { handle, context, observed, .. } = *self;
        let is_balancer = |object: &&DesiredObject| {
            object.object.data.pointer("/spec/type").is_some_and(|kind| kind == "LoadBalancer")
        };
        for service in desired.iter().filter(is_balancer) {
            let applied = &mut self.saved.applied;
            let patch =
                apply::patch_reachable_selector(handle, context, observed, &cluster, service, applied);
            self.findings.failures.check(&apply::title(service), patch.await);
        }
    }

    /// Routes the existing Services without an accepted spec, as after an operator upgrade during a refusal.
    async fn keep_existing_services_routed(&mut self) {
        let Self { context, observed, .. } = *self;
        let mut bare = observed.cluster.as_ref().clone();
        bare.spec = KafkaClusterSpec::new(0, bare.spec.storage);
        if let Ok(mut cluster) = validate::resolve(&bare, &context.defaults, &observed.sets, &BTreeSet::new())
        {
            cluster.pools.pods = observed.sets.pod_names();
            cluster.spec.listeners = Some(listeners::of_existing_services(observed));
            if let Some(locations) = self.locate_pods(&cluster).await {
                self.route_clients(&cluster, &locations).await;
            }
        }
    }

    /// Updates the listeners and the EndpointSlices. Returns whether the listeners are up to date.
    async fn serve_clients(&mut self, cluster: &ResolvedCluster) -> bool {
        let Some(locations) = self.locate_pods(cluster).await else { return false };
        let has_listeners = self.publish_listeners(cluster, locations.clone()).await;
        self.route_clients(cluster, &locations).await;
        has_listeners
    }

    async fn locate_pods(&mut self, cluster: &ResolvedCluster) -> Option<Vec<PodLocation>> {
        self.findings.failures.check("pod addresses", listeners::locate_pods(self.context, cluster).await)
    }

    /// Points the external Services at the pods.
    async fn route_clients(&mut self, cluster: &ResolvedCluster, locations: &[PodLocation]) {
        let is_migrating_slices = self.saved.listeners.slices.advance(cluster, self.observed);
        self.findings.check_again_in(is_migrating_slices.then_some(listeners::REWRITE_DELAY));
        let routing = ResolvedListeners { is_migrating_slices, ..ResolvedListeners::unresolved(locations) };
        let desired = build::listener_objects(cluster, &routing);
        if let Some(desired) = self.findings.failures.check("EndpointSlices", desired)
            && self.apply(cluster, &desired, ENDPOINT_SLICES).await
        {
            self.prune(cluster, &desired, ENDPOINT_SLICES).await;
        }
    }

    /// Gives the brokers their certificates and advertised addresses. Returns whether that succeeded.
    async fn publish_listeners(&mut self, cluster: &ResolvedCluster, locations: Vec<PodLocation>) -> bool {
        let (context, observed, saved) = (self.context, self.observed, &mut self.saved.listeners);
        let prepared = listeners::prepare(context, observed, cluster, locations, saved).await;
        let Some(served) = self.findings.failures.check("listeners", prepared) else { return false };
        let published = listeners::publish(context, observed, cluster, served.as_ref(), saved).await;
        if self.findings.failures.check(&listeners::secret_title(cluster), published).is_none() {
            return false;
        }
        self.findings.evaluated.push(LISTENERS);
        let Some(mut served) = served else { return true };
        if cluster.spec.hibernates() {
            // A broker without a pod has no node address.
            served.plan.problems.retain(|problem| problem.reason != Reason::AddressUnknown);
        }
        self.findings.failures.problems.extend(served.problem());
        self.findings.check_again_in(Some(served.next_check(cluster)));
        !self.findings.listeners.insert(served).lacks_secret_access
    }

    /// Chooses the image and pod templates for the brokers.
    async fn choose_pod_templates(&mut self, cluster: &mut ResolvedCluster) -> Result<Rollout, Error> {
        let Self { context, observed, .. } = *self;
        let before = observed.rollout_record(cluster)?;
        let upgrade =
            upgrade::step(context, observed, cluster, &before.images, &mut self.saved.upgrade).await?;
        template_revisions::choose(cluster, &before, &observed.sets)?;
        self.findings.check_again_in(upgrade.next_check);
        self.findings.notes.extend(upgrade.note);
        self.findings.evaluated.push(UPGRADED);
        Ok(if upgrade.is_suspended { Rollout::Suspended } else { Rollout::Active })
    }

    async fn resize_volumes(&mut self, cluster: &mut ResolvedCluster) -> Option<volumes::Outcome> {
        let outcome = volumes::step(self.context, self.observed, cluster, &mut self.saved.volumes).await;
        let mut outcome = self.findings.failures.check("PersistentVolumeClaims", outcome)?;
        self.findings.failures.problems.extend(outcome.refused.take());
        self.findings.notes.append(&mut outcome.notes);
        self.findings.evaluated.extend([SPEC_APPLIED, VOLUMES_RESIZED]);
        self.findings.check_again_in(outcome.in_progress.then_some(POLL_INTERVAL));
        self.findings.check_again_in(outcome.has_old_template.then_some(volumes::REPLACEMENT_RETRY_DELAY));
        Some(outcome)
    }

    fn build(&mut self, cluster: &ResolvedCluster, rollout: Rollout) -> Option<Vec<DesiredObject>> {
        let is_suspended = rollout == Rollout::Suspended;
        let unresolved = ResolvedListeners::default();
        let served = self.findings.listeners.as_ref().unwrap_or(&unresolved);
        let desired = build::build(cluster, roll::evictable(self.observed, is_suspended), Some(served));
        self.findings.failures.check("objects", desired)
    }

    /// Applies the desired objects of one kind. Returns whether all of them are up to date.
    async fn apply(&mut self, cluster: &ResolvedCluster, desired: &[DesiredObject], plural: &str) -> bool {
        let Self { handle, context, observed, .. } = *self;
        let mut is_complete = true;
        for object in desired.iter().filter(|object| object.resource.plural == plural) {
            let result =
                apply::apply(handle, context, observed, cluster, object, &mut self.saved.applied).await;
            let is_outage = result.as_ref().is_err_and(|failure| failure.is_outage());
            is_complete &= self.findings.failures.check(&apply::title(object), result).is_some();
            if is_outage {
                break;
            }
        }
        is_complete
    }

    /// Deletes the objects of one kind that are no longer needed.
    async fn prune(&mut self, cluster: &ResolvedCluster, desired: &[DesiredObject], plural: &str) {
        let retiring = cluster.pools.retiring.iter().map(|set| (STATEFUL_SETS.to_owned(), set.clone()));
        let wanted: BTreeSet<OwnedName> = desired.iter().map(apply::name_of).chain(retiring).collect();
        let is_unwanted = |name: &OwnedName| name.0 == plural && !wanted.contains(name);
        self.saved.applied.retain(|name, _| !is_unwanted(name));
        for (name, live) in self.observed.owned.iter().filter(|(name, _)| is_unwanted(name)) {
            let result = apply::delete(self.context, cluster, plural, live).await;
            self.findings.failures.check(&format!("deleting {plural}/{}", name.1), result);
        }
    }

    /// Returns whether the objects that a pod needs exist, even if they are not up to date.
    fn can_start_pods(&self, cluster: &ResolvedCluster) -> bool {
        let (state, owner) = (self.handle.state(), cluster.owner());
        let exists = |plural: &str, name: String| {
            let live = state.owned.get(&(plural.to_owned(), name));
            live.is_some_and(|live| ownership::classify(&live.metadata, &owner) != Claim::Foreign)
        };
        let has_listeners = cluster.spec.listeners.is_none()
            || self.findings.listeners.is_some()
            || state.secrets.contains_key(&names::listeners_secret(&cluster.name));
        has_listeners
            && exists(CONFIG_MAPS, names::config_map(&cluster.name))
            && ACCOUNT.iter().all(|plural| exists(plural, build::account_name(&cluster.name)))
    }

    /// Advances the rolling restart.
    async fn roll(&mut self, cluster: &ResolvedCluster, volumes: &volumes::Outcome) -> Option<()> {
        let Self { handle, context, observed, .. } = *self;
        let result =
            roll::step(handle, context, observed, cluster, &volumes.to_restart, &mut self.saved.roll).await;
        let status = self.findings.failures.check("rolling restart", result)?;
        self.findings.check_again_in(status.progress.as_ref().map(|_| POLL_INTERVAL));
        self.findings.roll = status;
        Some(())
    }

    /// Finds out why pods have been missing or unready for longer than `POD_START_TIMEOUT`. Returns the brokers
    /// whose nodes are lost, or None if that is unknown.
    async fn explain_unready_pods(&mut self, cluster: &ResolvedCluster) -> Option<Vec<(i32, String)>> {
        let since =
            (!self.observed.sets.are_ready()).then(|| self.saved.unready_since.unwrap_or_else(Instant::now));
        self.saved.unready_since = since;
        self.findings.check_again_in(since.map(|_| POLL_INTERVAL));
        if since.is_none_or(|since| since.elapsed() < POD_START_TIMEOUT) {
            return Some(Vec::new());
        }
        let (context, failures) = (self.context, &mut self.findings.failures);
        let pods = failures.check("pods", list_pods(context, &cluster.namespace, &cluster.name).await)?;
        self.findings.pod_failure =
            failures.check("pods", pod_diagnostics::find(context, cluster, &pods).await).flatten();
        // Nodes that were shut down for the sleep may register late, with their disks.
        if self.observed.cluster.hibernation() == Hibernation::Waking {
            return Some(Vec::new());
        }
        failures.check("nodes", lost_nodes::find(context, cluster, &pods).await)
    }

    async fn replace_volumes(&mut self, cluster: &ResolvedCluster, lost: &[(i32, String)]) {
        let Self { handle, context, observed, .. } = *self;
        let blocked = |why: &str| Replacement::before(&observed.cluster, why);
        let result = match self.findings.roll.is_restarting_broker {
            true => Ok(blocked("another broker is restarting")),
            false => replace::step(handle, context, cluster, lost).await,
        };
        self.findings.replacement =
            result.as_ref().map_or_else(|error| blocked(&error.to_string()), Clone::clone);
        self.findings.failures.check("volume replacement", result);
        self.findings.check_again_in(self.findings.replacement.in_progress().then_some(POLL_INTERVAL));
    }

    /// Records the settings that refused KafkaTopics keep. A failure is retried, but is not the cluster's problem.
    async fn record_refused_topics(&mut self) {
        let due: Vec<_> = self.handle.state().controller.accepted_specs_to_record().collect();
        for (topic, value) in due {
            match accepted::record(self.context, topic.as_ref(), value).await {
                Ok(Some(topic)) => {
                    self.handle.state().controller.apply_topic_response(Arc::new(topic.with_open_requests()))
                }
                Ok(None) => {}
                Err(error) => {
                    let is_outage = matches!(error, Error::Timeout | Error::Api(_));
                    self.findings.failures.error.get_or_insert(error);
                    if is_outage {
                        break;
                    }
                }
            }
        }
    }
}

/// Separates the ConfigMap with the broker config from the other objects.
fn split_broker_config(
    cluster: &ResolvedCluster,
    desired: &[DesiredObject],
) -> (Vec<DesiredObject>, Vec<DesiredObject>) {
    let name = names::config_map(&cluster.name);
    desired.iter().cloned().partition(|it| it.resource.plural == CONFIG_MAPS && it.object.name_any() == name)
}
