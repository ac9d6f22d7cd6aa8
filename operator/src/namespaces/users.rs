//! Plans the writes for KafkaUsers in other namespaces (originals) and for their copies in the cluster's
//! namespace (delegates), which are what brokers see. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use kube::ResourceExt as _;
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaTopic, KafkaUser, KafkaUserSpec, KafkaUserStatus};
use milena_reasons::Reason;
use milena_reasons::condition_type::{READY, SPEC_APPLIED};

use super::plan::{self, Job, PlanInputs, Rejection, Write};
use super::policy::Permit;
use super::secret::{SecretRequest, SecretResult};
use super::user_names::{Names, gets_certificate};
use super::{acls, connection, topics};
use crate::delegates::registry::KindCache;
use crate::delegates::{Delegate, DelegateRecord, Kind as _, original_of};
use crate::hash::fnv1a;
use crate::watch::{ObjectName, name_of};

/// The additional inputs that [`plan()`] needs to sync the KafkaUsers in other namespaces.
pub(crate) struct UserInputs<'a> {
    /// The KafkaTopics in other namespaces, and their copies in the cluster's namespace (delegates).
    pub topics: &'a KindCache<KafkaTopic>,
    /// Every KafkaUser in the cluster's namespace.
    pub all: &'a [Arc<KafkaUser>],
    /// Names of the users whose passwords were set with Kafka's tools.
    pub passwords: &'a HashSet<String>,
    /// The resourceVersion of each of the cluster's Secrets, by Secret name.
    pub secrets: &'a BTreeMap<String, String>,
    /// For each KafkaUser in another namespace, the result of writing its Secret to that namespace.
    pub given: &'a HashMap<ObjectName, SecretResult>,
}

/// Plans the API server writes that sync one cluster's KafkaUsers in other namespaces.
pub(crate) fn plan(
    inputs: &PlanInputs<'_>,
    cache: &KindCache<KafkaUser>,
    known: &UserInputs<'_>,
) -> Vec<Job<KafkaUser>> {
    let (pairs, single) =
        plan::pair(cache, |user| user.status.as_ref().is_some_and(|it| it.cluster.is_some()));
    let mut planner = inputs.policy.cluster.as_deref().map(|cluster| {
        let mut names = Names::new(&cluster.spec, known.all, known.passwords);
        single.iter().for_each(|delegate| names.add_delegate(delegate, false));
        pairs.iter().filter_map(|(_, delegate)| *delegate).for_each(|one| names.add_delegate(one, true));
        Planner { inputs, known, cluster, names, topics: topics::by_namespace(inputs, known.topics) }
    });
    let mut jobs = Vec::new();
    for delegate in single {
        let write = match &planner {
            Some(planner) => planner.plan_orphan(delegate),
            None => delegate.is_bound().then(|| remove_user(delegate, false)).flatten(),
        };
        jobs.push(Job { original: None, writes: write.into_iter().collect() });
    }
    for (original, delegate) in pairs {
        let delegate = delegate.map(|delegate| &**delegate);
        let writes = match (inputs.permit(&name_of(&**original).0), &mut planner) {
            (Permit::Allowed, Some(planner)) => planner.sync_delegate(original, delegate),
            (Permit::Allowed | Permit::NoNamespace, _) => Vec::new(),
            (Permit::Denied(rejection), _) => revoke_access(inputs, original, delegate, rejection),
            (Permit::NoCluster(rejection) | Permit::Unknown(rejection), _) => {
                status_write(inputs, original, delegate.is_some(), Err(rejection), None).into_iter().collect()
            }
        };
        jobs.push(Job { original: Some(Arc::clone(original)), writes });
    }
    jobs.retain(|job| !job.writes.is_empty());
    jobs
}

/// Plans the API server writes for KafkaUsers that are in a different namespace than their KafkaCluster. It
/// is used only if that KafkaCluster exists.
struct Planner<'a> {
    inputs: &'a PlanInputs<'a>,
    known: &'a UserInputs<'a>,
    cluster: &'a KafkaCluster,
    names: Names<'a>,
    topics: HashMap<&'a str, BTreeSet<&'a str>>,
}

impl Planner<'_> {
    /// Plans the API server write for an orphaned delegate. A delegate is the operator's copy of a KafkaUser
    /// in the cluster's namespace. It is orphaned if its original in the application's namespace is missing.
    fn plan_orphan(&self, delegate: &Delegate<KafkaUser>) -> Option<Write> {
        let namespace = &delegate.of.0;
        if delegate.is_bound() {
            return remove_user(delegate, self.names.is_shared(&delegate.object));
        }
        // This copy of the KafkaUser was restored from a backup or after a CRD deletion, so its original in
        // the application's namespace may simply not be restored yet. Keep the copy, so that the application
        // keeps its access in the meantime.
        match self.inputs.permit(namespace) {
            Permit::Allowed
                if self
                    .names
                    .check_name(namespace, &delegate.object, Some(delegate), |_| false)
                    .is_none() =>
            {
                let (spec, _) = self.allowed_spec(namespace, &delegate.object);
                plan::change(
                    delegate,
                    &delegate.record,
                    plan::difference(&delegate.object.spec, &spec),
                    Vec::new(),
                )
            }
            Permit::Unknown(_) | Permit::NoCluster(_) => None,
            _ => strip(delegate),
        }
    }

    /// Returns the spec for a KafkaUser's copy in the cluster's namespace (its delegate), and a message about
    /// anything that was dropped because `namespace` may not grant it.
    fn allowed_spec(&self, namespace: &str, user: &KafkaUser) -> (KafkaUserSpec, Option<String>) {
        let mut spec = user.spec.clone();
        spec.cluster.clone_from(&self.inputs.policy.name.1);
        spec.user_name = Some(user.user_name());
        // Drop the reference to a password Secret. The spec is copied to the cluster's namespace, where the
        // same Secret name would refer to a different Secret.
        spec.authentication.iter_mut().for_each(|how| how.password = None);
        let none = BTreeSet::new();
        let topics = self.topics.get(namespace).unwrap_or(&none);
        let withheld = acls::restrict(&mut spec, &self.cluster.spec, namespace, topics);
        (spec, withheld)
    }

    /// Syncs a KafkaUser to its copy in the cluster's namespace (its delegate). The KafkaUser must be in a
    /// namespace that the cluster accepts.
    fn sync_delegate(
        &mut self,
        original: &Arc<KafkaUser>,
        delegate: Option<&Delegate<KafkaUser>>,
    ) -> Vec<Write> {
        let (inputs, name) = (self.inputs, name_of(&**original));
        // While a KafkaUser is paused or terminating, ignore its spec and use the spec of its copy in the
        // cluster's namespace. Even then, ACLs are removed from the copy if the application's namespace is no
        // longer allowed to grant them.
        let source: &KafkaUser = match (original.is_paused_or_deleting(), delegate) {
            (false, _) => original,
            (true, Some(delegate)) => &delegate.object,
            (true, None) => return Vec::new(),
        };
        let own = inputs.delegate_name(&**original);
        let is_unmarked = |user: &Arc<KafkaUser>| {
            user.metadata.name.as_ref() == Some(&own)
                && original_of(&**user).is_none()
                && user.kafka_name() == original.kafka_name()
        };
        if delegate.is_none() && self.known.all.iter().any(is_unmarked) {
            return vec![plan::adopt(own, &name)];
        }
        let may_replace = |restored: &KafkaUser| {
            let none = BTreeSet::new();
            let topics = self.topics.get(name.0.as_str()).unwrap_or(&none);
            acls::is_within_scope(&restored.spec, &self.cluster.spec, &name.0, topics)
        };
        if let Some(rejection) = self.names.check_name(&name.0, source, delegate, may_replace) {
            return revoke_access(inputs, original, delegate, rejection);
        }
        let (spec, withheld) = self.allowed_spec(&name.0, source);
        let record = DelegateRecord {
            delegate_uid: delegate.and_then(|delegate| delegate.object.uid()),
            has_certificate: gets_certificate(source) || delegate.is_some_and(|it| it.record.has_certificate),
            ..DelegateRecord::of(&**original)
        };
        let Some(delegate) = delegate else {
            self.names.add_original(original);
            return vec![inputs.create(&**original, &spec, record, Vec::new())];
        };
        let change =
            plan::change(delegate, &record, plan::difference(&delegate.object.spec, &spec), Vec::new());
        if change.is_some() || original.is_paused_or_deleting() {
            return change.into_iter().collect();
        }
        self.publish_secret(original, &delegate.object, withheld).into_iter().collect()
    }

    /// Writes the user's Secret to the application's namespace once the KafkaUser's copy in the cluster's
    /// namespace (`delegate`) is ready, and then updates the original's status.
    fn publish_secret(
        &self,
        original: &Arc<KafkaUser>,
        delegate: &KafkaUser,
        withheld: Option<String>,
    ) -> Option<Write> {
        let ready = delegate.ready()?;
        if ready.status != "True" {
            let message = format!("in the namespace {}: {}", self.inputs.policy.name.0, ready.message);
            return status_write(
                self.inputs,
                original,
                true,
                Err(Rejection::new(Reason::DelegateNotReady, message)),
                withheld,
            );
        }
        let settings = match connection::settings(self.cluster, original) {
            Ok(settings) => settings,
            Err(rejection) => return status_write(self.inputs, original, true, Err(rejection), withheld),
        };
        let source = delegate.status.as_ref().and_then(|status| status.secret.clone());
        let version = source.as_ref().map(|source| self.known.secrets.get(source));
        let inputs = format!("{:?}", (original.uid(), original.metadata.generation, version, &settings));
        let input_hash = fnv1a(inputs.as_bytes());
        match self.known.given.get(&name_of(&**original)).filter(|given| given.input_hash == input_hash) {
            Some(given) => status_write(self.inputs, original, true, given.outcome.clone(), withheld),
            None => Some(Write::UserSecret(Box::new(SecretRequest {
                original: Arc::clone(original),
                source,
                settings,
                input_hash,
            }))),
        }
    }
}

/// Deletes a KafkaUser's copy in the cluster's namespace after the original was deleted. In two cases the
/// copy is stripped to its user name instead, so that no other namespace can take the name: if a certificate
/// was issued for the name, or if a KafkaUser in the cluster's namespace grants it additional ACLs
/// (`is_shared`).
fn remove_user(delegate: &Delegate<KafkaUser>, is_shared: bool) -> Option<Write> {
    if delegate.record.has_certificate || is_shared { strip(delegate) } else { Some(plan::delete(delegate)) }
}

/// Removes the password, ACLs and quotas from a KafkaUser's copy in the cluster's namespace, so that only the
/// user name remains.
fn strip(delegate: &Delegate<KafkaUser>) -> Option<Write> {
    let there = &delegate.object.spec;
    let spec = KafkaUserSpec {
        cluster: there.cluster.clone(),
        user_name: Some(delegate.object.user_name()),
        authentication: None,
        authorization: None,
        quotas: None,
        quotas_by_client: BTreeMap::new(),
    };
    plan::change(delegate, &delegate.record, plan::difference(there, &spec), Vec::new())
}

fn revoke_access(
    inputs: &PlanInputs<'_>,
    original: &KafkaUser,
    delegate: Option<&Delegate<KafkaUser>>,
    rejection: Rejection,
) -> Vec<Write> {
    let status = status_write(inputs, original, delegate.is_some(), Err(rejection), None);
    delegate.and_then(strip).into_iter().chain(status).collect()
}

/// Returns the API server write that updates the status of `original`, a KafkaUser outside the cluster's
/// namespace.
fn status_write(
    inputs: &PlanInputs<'_>,
    original: &KafkaUser,
    has_delegate: bool,
    outcome: Result<(), Rejection>,
    withheld: Option<String>,
) -> Option<Write> {
    let secret = outcome.is_ok().then(|| original.name_any());
    let ready = match outcome {
        Ok(()) => {
            let message = format!(
                "the Secret {} contains the user's credentials and connection settings",
                original.name_any()
            );
            inputs.condition(original, READY, true, Reason::Ready, message)
        }
        Err(rejection) => inputs.condition(original, READY, false, rejection.reason, rejection.message),
    };
    let stays = original.unapplied_spec().filter(|_| has_delegate).map(|why| (Reason::UserStaysAsItIs, why));
    let differs = stays.or(withheld.map(|why| (Reason::RightsWithheld, why)));
    let differs = differs.map(|(reason, why)| inputs.condition(original, SPEC_APPLIED, false, reason, why));
    let status = KafkaUserStatus {
        conditions: std::iter::once(ready).chain(differs).collect(),
        observed_generation: original.metadata.generation,
        cluster: has_delegate.then(|| inputs.policy.reference()),
        username: Some(original.user_name()),
        secret,
    };
    plan::status(&original.status, status)
}
