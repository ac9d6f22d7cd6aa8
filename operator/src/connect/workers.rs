//! Reconciles a KafkaConnect: applies its Kubernetes objects, finds its workers, and deletes connectors whose
//! KafkaConnector is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use backon::ExponentialBuilder;
use hyper::Method;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use kube::core::DynamicObject;
use milena_crds::accepted::{ACCEPTED_SPEC, Accepted, CONDITION, Recorded as _};
use milena_crds::connect::{ArtifactType, ConnectorPlugin};
use milena_crds::{KafkaConnect, KafkaConnectSpec, KafkaConnectStatus, KafkaConnector, KafkaUser};
use milena_reasons::Reason;
use milena_reasons::condition_type::{READY, RECORDED};
use serde_json::{Value, json};

use super::access::{self, Access};
use super::admission::{Review, has_waiting_revocation};
use super::apply::{self, Applier};
use super::decide::{OWNER_KEY, owner_value, spec_config};
use super::objects::DesiredObject;
use super::pod::{self, TemplateInputs};
use super::properties::{self, REST_PORT};
use super::references::{self, Reference, Settings, Values};
use super::status::{self, Verdict};
use super::{
    BUSY_INTERVAL, IDLE_INTERVAL, NOT_READY_BACKOFF, NotReady, Shared, Workers, diagnostics,
    is_paused_or_deleting, lag, objects, rest, worker_secrets,
};
use crate::accepted;
use crate::api::with_timeout;
use crate::cluster::assigns_users;
use crate::cluster::failures::{Failure, Failures};
use crate::conditions::publish_new_failures;
use crate::context::Context;
use crate::error::Error;
use crate::hash::fnv1a;
use crate::reconciler::{Reconciler, Requeue};
use crate::watch::name_of;

/// The response to `GET /connectors?expand=info`: the config and type of each connector.
type Listing = BTreeMap<String, Value>;

/// The workers' startup config.
struct Plan {
    access: Access,
    settings: Settings,
    named: BTreeSet<Reference>,
}

/// Reconciles one KafkaConnect. Once it is gone, Kubernetes deletes the objects that it owns.
pub(crate) struct ConnectReconciler {
    shared: Arc<Shared>,
    /// The KafkaConnect with the spec that is in effect.
    object: Arc<KafkaConnect>,
    accepted: Option<Accepted<KafkaConnectSpec>>,
    /// The reasons why the spec is refused, followed by the failed steps of the running reconcile.
    failures: Failures,
    context: Context,
    /// Keeps the operator's Lease in this namespace renewed for as long as this reconciler exists. The
    /// operator may manage a namespace only while it holds that Lease.
    _claim: Arc<()>,
    applier: Applier,
    /// The values of the `${secrets:NAME:KEY}` references, as last copied into the Secret that workers mount.
    secrets: Values,
    /// Whether the Kubernetes distribution assigns Linux user ids to pods, as OpenShift does. `None` until
    /// checked.
    assigns_users: Option<bool>,
    /// Whether the last reconcile found all workers ready and up to date.
    is_settled: bool,
    /// Whether this reconcile changed the Secret that workers mount.
    has_new_secrets: bool,
    /// Reconcile counter. Each reconcile queries a different worker, in case one hangs.
    turn: usize,
}

impl Reconciler for ConnectReconciler {
    type Object = KafkaConnect;
    const NAME: &'static str = "connect";
    const BACKOFF: ExponentialBuilder = NOT_READY_BACKOFF;

    async fn wait_until_active(&mut self) -> bool {
        self.context.wait_until_active().await
    }

    async fn reconcile(&mut self, connect: Arc<KafkaConnect>) -> Result<Requeue, Error> {
        (self.failures, self.has_new_secrets) = (Failures::default(), false);
        let started = Instant::now();
        let result = self.sync(&connect).await;
        self.context.metrics.record_reconcile(Self::NAME, result.is_ok(), started.elapsed());
        result.map(|()| match (self.has_new_secrets, self.is_settled) {
            (true, _) => Requeue::After(BUSY_INTERVAL),
            (false, true) => Requeue::After(IDLE_INTERVAL),
            (false, false) => Requeue::Backoff,
        })
    }
}

impl Drop for ConnectReconciler {
    fn drop(&mut self) {
        self.shared.workers().remove(&name_of(&*self.object));
    }
}

impl ConnectReconciler {
    pub(super) fn new(shared: &Arc<Shared>, connect: &Arc<KafkaConnect>) -> Self {
        let (context, claim) = shared.claimed.context_in(&connect.namespace().unwrap_or_default());
        Self {
            shared: Arc::clone(shared),
            object: Arc::clone(connect),
            accepted: None,
            failures: Failures::default(),
            context,
            _claim: claim,
            applier: Applier::default(),
            secrets: Values::new(),
            assigns_users: None,
            is_settled: false,
            has_new_secrets: false,
            turn: 0,
        }
    }

    /// Accepts or refuses the spec, keeps the accepted spec running, and updates the status.
    async fn sync(&mut self, requested: &KafkaConnect) -> Result<(), Error> {
        let is_paused = is_paused_or_deleting(requested);
        self.accepted = requested.accepted(self.accepted.take());
        let annotation = match requested.metadata.deletion_timestamp {
            None => self.review(requested, is_paused).await?,
            Some(_) => None,
        };
        self.object = Arc::new(requested.in_effect(self.accepted.as_ref()));
        let (connect, context) = (Arc::clone(&self.object), self.context.clone());
        let name = name_of(connect.as_ref());
        let api: Api<Pod> = Api::namespaced(context.client.clone(), &name.0);
        let pods =
            with_timeout(api.list(&ListParams::default().labels(&objects::selector(&connect)))).await?.items;
        let ready: BTreeMap<String, SocketAddr> =
            pods.iter().filter_map(|pod| Some((pod.name_any(), rest_address(pod)?))).collect();
        self.turn = self.turn.wrapping_add(1);
        let worker = self.turn.checked_rem(ready.len()).and_then(|turn| ready.values().nth(turn)).copied();
        let listing: Option<Listing> = match worker {
            Some(worker) => rest::get(worker, "/connectors?expand=info").await.ok(),
            None => None,
        };
        let connectors = self.shared.connectors_of(&name);
        let set = if is_paused { None } else { self.apply(&connectors, &pods, listing.as_ref()).await };
        self.publish_workers(ready.clone(), listing.as_ref()).await;
        let before = connect.status.clone().unwrap_or_default();
        let mut connector_plugins = before.connector_plugins;
        if let Some((worker, listing)) = worker.zip(listing.as_ref()) {
            self.delete_connectors_without_objects(worker, listing).await?;
            if let Ok(mut found) = rest::get::<Vec<ConnectorPlugin>>(worker, "/connector-plugins").await {
                found.sort_by(|one, other| (&one.class, &one.version).cmp(&(&other.class, &other.version)));
                connector_plugins = found;
            }
        }
        let verdict = match (self.failures.summary(), self.failures.error.take(), set) {
            (Some(problem), ..) => Err(NotReady::new(problem.reason, problem.message)),
            (None, Some(error), _) => return Err(error),
            (None, None, Some(set)) => self
                .shared
                .check_cluster_is_awake(&connect)
                .and_then(|()| readiness(&connect, &set, &pods, listing.is_some())),
            (None, None, None) => Err(NotReady::new(
                Reason::Paused,
                "reconciliation is paused: remove the annotation milena.dev/paused to resume",
            )),
        };
        let generation = connect.metadata.generation;
        let waits = has_waiting_revocation(&connect.spec, &requested.spec);
        let accepted =
            self.accepted.as_ref().and_then(|it| accepted::condition(requested, Some(it), is_paused, waits));
        let recorded = (RECORDED, Ok((Reason::Digest, requested.digests(annotation.as_deref()))));
        let accepted = accepted.map(|(is_true, reason, message)| {
            (CONDITION, if is_true { Ok((reason, message)) } else { Err(NotReady::new(reason, message)) })
        });
        let condition = |(type_, verdict)| status::condition(type_, verdict, &before.conditions, generation);
        self.is_settled = verdict.is_ok();
        let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        let status = KafkaConnectStatus {
            conditions: [(READY, verdict)]
                .into_iter()
                .chain(accepted)
                .chain([recorded])
                .map(condition)
                .collect(),
            observed_generation: generation,
            replicas: count(pods.len()),
            ready_replicas: count(ready.len()),
            selector: objects::selector(&connect),
            url: format!("http://{}.{}.svc:{REST_PORT}", objects::service_name(&connect), name.0),
            connector_plugins,
        };
        if let Some(updated) = context.update_status(&*connect, &status).await? {
            self.shared.connects.record_write(updated);
            publish_new_failures(&context, &*connect, &before.conditions, &status.conditions).await;
        }
        Ok(())
    }

    /// Decides which spec is in effect, and records it. Returns the annotation.
    async fn review(&mut self, requested: &KafkaConnect, is_paused: bool) -> Result<Option<String>, Error> {
        let assigns_users = assigns_users(&self.context, &mut self.assigns_users).await?;
        let review = Review { shared: &self.shared, context: &self.context, assigns_users };
        let before =
            self.accepted.as_ref().map(|it| KafkaConnect { spec: it.spec.clone(), ..requested.clone() });
        let is_unchanged = before.as_ref().is_some_and(|before| before.spec == requested.spec);
        let accepted = match is_unchanged
            || !is_paused && review.run(requested, before.as_ref(), &mut self.failures).await
        {
            true => Some(Accepted::new(&requested.metadata, requested.spec.clone())),
            false => self.accepted.clone(),
        };
        let Some(accepted) = accepted else { return Ok(None) };
        let annotation = requested.annotation_for(&accepted);
        let recorded = accepted::record(&self.context, requested, annotation.clone()).await;
        if matches!(recorded, Err(Error::Conflict)) {
            // The cached resource is outdated, so its digests must not reach the status.
            return Err(Error::Conflict);
        }
        // Reverting to the accepted spec must always work.
        let subject = format!("annotation {ACCEPTED_SPEC}");
        let recorded = if is_unchanged { recorded.ok() } else { self.failures.check(&subject, recorded) };
        if let Some(response) = recorded {
            self.accepted = Some(accepted);
            response.into_iter().for_each(|updated| self.shared.connects.record_write(updated));
        }
        Ok(annotation)
    }

    /// Applies the workers' objects in independent steps. Returns the StatefulSet, unless a step that it needs
    /// has failed.
    async fn apply(
        &mut self,
        connectors: &[Arc<KafkaConnector>],
        pods: &[Pod],
        listing: Option<&Listing>,
    ) -> Option<DynamicObject> {
        let (connect, context) = (Arc::clone(&self.object), self.context.clone());
        let plan = self.plan().await;
        let plan = self.failures.check("access to Kafka", plan);
        let collected = self.collect_secrets(plan.as_ref(), connectors, pods, listing).await;
        let collected = self.failures.check(&format!("Secret {}", objects::secret_name(&connect)), collected);
        self.accepted.as_ref()?;
        let started = collected.and(plan).map(|plan| {
            let secrets = references::version(&references::look_up(&plan.named, &self.secrets)?);
            let files = properties::files(&connect, &plan.access, &plan.settings)?;
            let version = format!("{:016x}", fnv1a(json!([files, secrets]).to_string().as_bytes()));
            Ok::<_, NotReady>((files, (plan.access, version)))
        });
        let (files, started) = started.and_then(|started| self.failures.check("config", started)).unzip();
        let mut can_start_pods = true;
        for desired in objects::supporting_objects(&connect, &files.unwrap_or_default(), &context.lease.0) {
            match desired.resource.kind.as_str() {
                "ConfigMap" if started.is_none() => {}
                "Service" | "PodDisruptionBudget" => drop(self.apply_object(&desired).await),
                _ => can_start_pods &= self.apply_object(&desired).await.is_some(),
            }
        }
        let (access, version) = started.filter(|_| can_start_pods)?;
        let basis = TemplateInputs {
            access: &access,
            settings_version: &version,
            assigns_users: self.assigns_users == Some(true),
        };
        let set =
            self.apply_object(&objects::stateful_set(&connect, &pod::template(&connect, &basis))).await?;
        // Delete a KafkaUser that is no longer needed only after the rollout, because old workers still
        // authenticate with it.
        let is_needless =
            access.own_user.is_none() && connect.spec.user != Some(objects::base_name(&connect));
        if is_needless && !self.is_settled && readiness(&connect, &set, pods, true).is_ok() {
            let user = objects::user(&connect, &Value::Null);
            self.failures.check(&apply::title(&user), apply::delete(&context, &user).await);
        }
        Some(set)
    }

    async fn apply_object(&mut self, desired: &DesiredObject) -> Option<DynamicObject> {
        let result = self.applier.apply(&self.context, desired).await;
        self.failures.check(&apply::title(desired), result)
    }

    /// Computes the workers' config. Creates their KafkaUser if necessary, and fails until it is ready.
    async fn plan(&mut self) -> Result<Plan, Failure> {
        let connect = Arc::clone(&self.object);
        let access = resolve_access(&self.shared, &self.context, &connect).await?;
        if let Some(spec) = &access.own_user {
            let desired = objects::user(&connect, spec);
            let user = match self.apply_object(&desired).await {
                Some(user) => user,
                None => apply::find(&self.context, &desired).await?.ok_or(Error::NotFound)?,
            };
            user_not_ready(&serde_json::from_value(json!(user))?).map_or(Ok(()), Err)?;
        }
        let (settings, named) = properties::settings(&connect, &access)?;
        Ok(Plan { access, settings, named })
    }

    async fn collect_secrets(
        &mut self,
        plan: Option<&Plan>,
        connectors: &[Arc<KafkaConnector>],
        pods: &[Pod],
        listing: Option<&Listing>,
    ) -> Result<(), Error> {
        let (connect, context) = (Arc::clone(&self.object), self.context.clone());
        let namespace = connect.namespace().unwrap_or_default();
        let mut named = plan.map(|plan| plan.named.clone()).unwrap_or_default();
        for connector in connectors.iter().filter(|_| !properties::has_own_secrets(&connect)) {
            named.extend(references::rewrite(&mut spec_config(connector), &namespace).unwrap_or_default());
        }
        let before = worker_secrets::read_mounted_secret(&context, &connect).await?;
        let values = worker_secrets::read_values(&context, &namespace, &named).await?;
        // Only remove unused keys from the mounted Secret once all workers run the current spec. Until then,
        // an old worker may still need them.
        let is_current = connect
            .status
            .as_ref()
            .is_some_and(|status| status.observed_generation == connect.metadata.generation);
        let running = listing
            .filter(|_| self.is_settled && is_current && plan.is_some())
            .map(|all| json!(all).to_string());
        let is_used = |file: &str| {
            named.iter().any(|reference| reference.file() == file)
                || running.as_ref().is_none_or(|running| running.contains(&references::placeholder(file)))
        };
        let content = worker_secrets::content(&values, before.as_ref(), is_used);
        let got = self.applier.apply(&context, &objects::secret(&connect, &content)).await?;
        self.secrets = values;
        // `refresh_mounts` annotates the pods, which makes the kubelet refresh their Secret mounts. If this
        // reconcile has just changed the Secret, the kubelet may not have seen the new content yet, so leave
        // the refresh to the next reconcile.
        match before.filter(|before| before.resource_version() == got.resource_version()) {
            Some(secret) => {
                self.failures.check("pods", worker_secrets::refresh_mounts(&context, pods, &secret).await);
            }
            None => self.has_new_secrets = true,
        }
        Ok(())
    }

    /// Shares the ready workers' addresses, the referenced Secret values and the consumer group lags with the
    /// KafkaConnector reconcilers.
    async fn publish_workers(&self, ready: BTreeMap<String, SocketAddr>, listing: Option<&Listing>) {
        let connect = self.object.as_ref();
        let is_sink = |one: &Value| one.pointer("/info/type").is_some_and(|kind| kind == "sink");
        let cluster = access::cluster_name(connect).and_then(|name| self.shared.clusters.find(&name));
        let lags = match cluster.filter(|_| listing.is_some_and(|all| all.values().any(is_sink))) {
            Some(cluster) => lag::read(&cluster).await,
            None => BTreeMap::new(),
        };
        let secrets = (!properties::has_own_secrets(connect)).then(|| self.secrets.clone());
        self.shared.workers().insert(name_of(connect), Arc::new(Workers { ready, secrets, lags }));
    }

    /// Deletes managed connectors that have no KafkaConnector. This needs no finalizer, so a resource can be
    /// deleted even while the workers or the operator are down.
    async fn delete_connectors_without_objects(
        &self,
        worker: SocketAddr,
        listing: &Listing,
    ) -> Result<(), Error> {
        let connect = name_of(self.object.as_ref());
        let had_object = |name: &str, one: &Value| {
            let reported = one.pointer("/info/config").and_then(|all| all.get(OWNER_KEY)?.as_str());
            reported == Some(&owner_value(&connect.0, &connect.1, name))
        };
        if !self.shared.connectors.is_synced() || is_paused_or_deleting(&*self.object) {
            return Ok(());
        }
        let wanted: BTreeSet<String> =
            self.shared.connectors_of(&connect).iter().map(|connector| connector.name_any()).collect();
        for (name, _) in listing.iter().filter(|(name, one)| had_object(name, one) && !wanted.contains(*name))
        {
            self.context.may_write()?;
            match rest::send(worker, Method::DELETE, &format!("/connectors/{name}"), None).await {
                Ok(_) => {
                    tracing::info!(
                        namespace = connect.0,
                        name,
                        "deleted a connector whose KafkaConnector was deleted"
                    )
                }
                Err(failure) => {
                    tracing::warn!(
                        namespace = connect.0,
                        name,
                        error = failure.message(),
                        "failed to delete a connector; retrying"
                    );
                }
            }
        }
        Ok(())
    }
}

/// Resolves how workers connect to brokers.
pub(super) async fn resolve_access(
    shared: &Shared,
    context: &Context,
    connect: &KafkaConnect,
) -> Result<Access, Failure> {
    let Some(name) = access::cluster_name(connect) else {
        let servers = connect.spec.bootstrap_servers.clone().unwrap_or_default();
        return Ok(Access {
            settings: [("bootstrap.servers".to_owned(), servers)].into(),
            ..Access::default()
        });
    };
    let Some(cluster) = shared.clusters.find(&name).and_then(|handle| handle.state().cluster.clone()) else {
        let message = format!(
            "there is no KafkaCluster {} in the namespace {}: create it, or change spec.cluster",
            name.1, name.0
        );
        return Err(NotReady::new(Reason::ClusterNotFound, message).into());
    };
    // The brokers' Role must now let their web console show connectors.
    if connect.namespace() == cluster.namespace()
        && let Some(handle) = shared.clusters.find(&name)
        && !std::mem::replace(&mut handle.state().had_connects, true)
    {
        handle.wake_objects.notify_one();
    }
    let Some(name) = &connect.spec.user else { return Ok(access::choose(connect, &cluster, None)?) };
    let users: Api<KafkaUser> =
        Api::namespaced(context.client.clone(), &connect.namespace().unwrap_or_default());
    let Some(user) = with_timeout(users.get_opt(name)).await? else {
        let message = format!("there is no KafkaUser {name}: create it, or remove spec.user");
        return Err(NotReady::new(Reason::UserNotReady, message).into());
    };
    user_not_ready(&user).map_or(Ok(()), Err)?;
    Ok(access::choose(connect, &cluster, Some(&user))?)
}

/// Returns the REST API address of a worker that is ready and not terminating.
fn rest_address(pod: &Pod) -> Option<SocketAddr> {
    let status = pod.status.as_ref().filter(|_| pod.metadata.deletion_timestamp.is_none())?;
    status.conditions.iter().flatten().find(|one| one.type_ == READY && one.status == "True")?;
    Some(SocketAddr::new(status.pod_ip.as_ref()?.parse().ok()?, REST_PORT))
}

fn user_not_ready(user: &KafkaUser) -> Option<NotReady> {
    let mut conditions = user.status.iter().flat_map(|status| &status.conditions);
    let why = match conditions.find(|one| one.type_ == READY) {
        Some(ready) if ready.status == "True" => return None,
        Some(ready) => &ready.message,
        None => "its credentials are being created",
    };
    Some(NotReady::new(
        Reason::UserNotReady,
        format!("the KafkaUser {} is not ready: {why}", user.name_any()),
    ))
}

/// Computes the `Ready` condition: whether all workers are ready and match the StatefulSet `set`.
pub(crate) fn readiness(
    connect: &KafkaConnect,
    set: &DynamicObject,
    pods: &[Pod],
    has_responded: bool,
) -> Verdict {
    let artifacts = connect.spec.plugins.iter().flat_map(|plugin| &plugin.artifacts);
    let volumes = set.data.pointer("/spec/template/spec/volumes").and_then(Value::as_array);
    let mounted = volumes.into_iter().flatten().filter(|volume| volume.get("image").is_some()).count();
    // An API server without support for image volumes silently drops the volume's `image` field.
    if mounted < artifacts.filter(|artifact| artifact.kind == ArtifactType::Image).count() {
        let message = "this Kubernetes cluster does not support image volumes: set `type: copy` and a path for the \
             artifacts in spec.plugins";
        return Err(NotReady::new(Reason::NoImageVolumes, message));
    }
    let staying = || pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none());
    if let Some(message) = staying().find_map(diagnostics::explain_pod) {
        return Err(NotReady::new(Reason::WorkerFailed, message));
    }
    let is_observed =
        set.data.pointer("/status/observedGeneration").and_then(Value::as_i64) == set.metadata.generation;
    let newest = set.data.pointer("/status/updateRevision").and_then(Value::as_str).filter(|_| is_observed);
    let is_newest = |pod: &&Pod| {
        pod.labels().get("controller-revision-hash").is_some_and(|own| Some(own.as_str()) == newest)
    };
    let serving = pods.iter().filter(is_newest).filter_map(rest_address).count();
    let wanted = usize::try_from(connect.spec.replicas).unwrap_or(0);
    if serving != wanted || pods.len() != wanted {
        let name = objects::base_name(connect);
        let hint = if pods.len() < wanted {
            format!(
                "; if pods stay missing, see `kubectl -n {} describe statefulset {name}`",
                connect.namespace().unwrap_or_default()
            )
        } else {
            String::new()
        };
        return Err(NotReady::new(
            Reason::Starting,
            format!("{serving} of {wanted} workers are ready and up to date{hint}"),
        ));
    }
    if wanted > 0 && !has_responded {
        let message = format!(
            "the workers do not respond to the operator on port {REST_PORT}: check their logs and any \
             NetworkPolicies"
        );
        return Err(NotReady::new(Reason::NoAnswer, message));
    }
    Ok((Reason::Ready, format!("{serving} of {wanted} workers are ready")))
}
