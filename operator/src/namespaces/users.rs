//! Plans the writes for users. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use kube::ResourceExt as _;
use milena_crds::{KafkaCluster, KafkaTopic, KafkaUser, KafkaUserSpec, KafkaUserStatus};

use super::plan::{self, Job, READY, Refusal, SPEC_APPLIED, Scene, Write};
use super::policy::Permit;
use super::secret::{Given, Order};
use super::user_names::{Names, gets_certificate};
use super::{acls, connection, topics};
use crate::delegates::registry::Shelf;
use crate::delegates::{Delegate, Kind as _, Record, original_of};
use crate::hash::fnv1a;
use crate::watch::{ObjectName, name_of};

/// The inputs of the plan other than the users' originals and delegates.
pub struct Known<'a> {
    /// The originals and delegates of topics.
    pub topics: &'a Shelf<KafkaTopic>,
    /// Every KafkaUser in the cluster's namespace.
    pub all: &'a [Arc<KafkaUser>],
    /// Users whose passwords were set with Kafka's tools.
    pub passwords: &'a HashSet<String>,
    /// Versions of the Secrets in the cluster's namespace, by name.
    pub secrets: &'a BTreeMap<String, String>,
    /// The result of writing each original's Secret.
    pub given: &'a HashMap<ObjectName, Given>,
}

/// Plans the writes for one cluster's users.
pub fn plan(scene: &Scene<'_>, shelf: &Shelf<KafkaUser>, known: &Known<'_>) -> Vec<Job<KafkaUser>> {
    let (pairs, single) =
        plan::pair(shelf, |user| user.status.as_ref().is_some_and(|it| it.cluster.is_some()));
    let mut planner = scene.policy.cluster.as_deref().map(|cluster| {
        let mut names = Names::new(&cluster.spec, known.all, known.passwords);
        single.iter().for_each(|delegate| names.add_delegate(delegate, false));
        pairs.iter().filter_map(|(_, delegate)| *delegate).for_each(|one| names.add_delegate(one, true));
        Planner { scene, known, cluster, names, topics: topics::by_namespace(scene, known.topics) }
    });
    let mut jobs = Vec::new();
    for delegate in single {
        let write = match &planner {
            Some(planner) => planner.part(delegate),
            None => delegate.is_bound().then(|| end(delegate, false)).flatten(),
        };
        jobs.push(Job { original: None, writes: write.into_iter().collect() });
    }
    for (original, delegate) in pairs {
        let delegate = delegate.map(|delegate| &**delegate);
        let writes = match (scene.permit(&name_of(&**original).0), &mut planner) {
            (Permit::Allowed, Some(planner)) => planner.follow(original, delegate),
            (Permit::Allowed | Permit::NoNamespace, _) => Vec::new(),
            (Permit::Denied(refusal), _) => shut_out(scene, original, delegate, refusal),
            (Permit::NoCluster(refusal) | Permit::Unknown(refusal), _) => {
                show(scene, original, delegate.is_some(), Err(refusal), None).into_iter().collect()
            }
        };
        jobs.push(Job { original: Some(Arc::clone(original)), writes });
    }
    jobs.retain(|job| !job.writes.is_empty());
    jobs
}

/// Plans for a cluster that exists.
struct Planner<'a> {
    scene: &'a Scene<'a>,
    known: &'a Known<'a>,
    cluster: &'a KafkaCluster,
    names: Names<'a>,
    topics: HashMap<&'a str, BTreeSet<&'a str>>,
}

impl Planner<'_> {
    /// Returns the write for a delegate whose original is missing.
    fn part(&self, delegate: &Delegate<KafkaUser>) -> Option<Write> {
        let namespace = &delegate.of.0;
        if delegate.is_bound() {
            return end(delegate, self.names.is_shared(&delegate.object));
        }
        // The delegate was restored from a backup or after a CRD deletion, and its original may follow.
        // Applications keep their access in the meantime.
        match self.scene.permit(namespace) {
            Permit::Allowed if self.names.refuse(namespace, &delegate.object, Some(delegate)).is_none() => {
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

    /// Returns the delegate's spec for a namespace's user, and a message about anything that was dropped.
    fn allowed_spec(&self, namespace: &str, user: &KafkaUser) -> (KafkaUserSpec, Option<String>) {
        let mut spec = user.spec.clone();
        spec.cluster.clone_from(&self.scene.policy.name.1);
        spec.user_name = Some(user.user_name());
        // The delegate would look up that Secret in the cluster's namespace.
        spec.authentication.iter_mut().for_each(|how| how.password = None);
        let none = BTreeSet::new();
        let topics = self.topics.get(namespace).unwrap_or(&none);
        let withheld = acls::narrow(&mut spec, &self.cluster.spec, namespace, topics);
        (spec, withheld)
    }

    /// Syncs the delegate with an original in an allowed namespace.
    fn follow(&mut self, original: &Arc<KafkaUser>, delegate: Option<&Delegate<KafkaUser>>) -> Vec<Write> {
        let (scene, name) = (self.scene, name_of(&**original));
        // A paused user still loses the ACLs that it may no longer have.
        let source: &KafkaUser = match (original.is_left_alone(), delegate) {
            (false, _) => original,
            (true, Some(delegate)) => &delegate.object,
            (true, None) => return Vec::new(),
        };
        let own = scene.delegate_name(&**original);
        let is_unmarked = |user: &Arc<KafkaUser>| {
            user.metadata.name.as_ref() == Some(&own) && original_of(&**user).is_none()
        };
        if delegate.is_none() && self.known.all.iter().any(is_unmarked) {
            return vec![plan::adopt(own, &name)];
        }
        if let Some(refusal) = self.names.refuse(&name.0, source, delegate) {
            return shut_out(scene, original, delegate, refusal);
        }
        let (spec, withheld) = self.allowed_spec(&name.0, source);
        let record = Record {
            delegate_uid: delegate.and_then(|delegate| delegate.object.uid()),
            has_certificate: gets_certificate(source) || delegate.is_some_and(|it| it.record.has_certificate),
            ..Record::of(&**original)
        };
        let Some(delegate) = delegate else {
            self.names.add_original(original);
            return vec![scene.create(&**original, &spec, record, Vec::new())];
        };
        let change =
            plan::change(delegate, &record, plan::difference(&delegate.object.spec, &spec), Vec::new());
        if change.is_some() || original.is_left_alone() {
            return change.into_iter().collect();
        }
        self.hand_out(original, &delegate.object, withheld).into_iter().collect()
    }

    /// Writes the Secret to the original's namespace once the delegate is ready, and then updates the status.
    fn hand_out(
        &self,
        original: &Arc<KafkaUser>,
        delegate: &KafkaUser,
        withheld: Option<String>,
    ) -> Option<Write> {
        let ready = delegate.ready()?;
        if ready.status != "True" {
            let message = format!("in the namespace {}: {}", self.scene.policy.name.0, ready.message);
            return show(
                self.scene,
                original,
                true,
                Err(Refusal::new("DelegateNotReady", message)),
                withheld,
            );
        }
        let settings = match connection::settings(self.cluster, original) {
            Ok(settings) => settings,
            Err(refusal) => return show(self.scene, original, true, Err(refusal), withheld),
        };
        let source = delegate.status.as_ref().and_then(|status| status.secret.clone());
        let version = source.as_ref().map(|source| self.known.secrets.get(source));
        let inputs = format!("{:?}", (original.uid(), original.metadata.generation, version, &settings));
        let stamp = fnv1a(inputs.as_bytes());
        match self.known.given.get(&name_of(&**original)).filter(|given| given.stamp == stamp) {
            Some(given) => show(self.scene, original, true, given.outcome.clone(), withheld),
            None => Some(Write::GiveSecret(Box::new(Order {
                original: Arc::clone(original),
                source,
                settings,
                stamp,
            }))),
        }
    }
}

/// Removes the user of a deleted original. The name stays reserved for the namespace if a certificate was
/// issued for it, or if the cluster's namespace grants it additional ACLs.
fn end(delegate: &Delegate<KafkaUser>, is_shared: bool) -> Option<Write> {
    if delegate.record.has_certificate || is_shared { strip(delegate) } else { Some(plan::delete(delegate)) }
}

/// Removes everything but the name from a delegate, including its password and ACLs.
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

fn shut_out(
    scene: &Scene<'_>,
    original: &KafkaUser,
    delegate: Option<&Delegate<KafkaUser>>,
    refusal: Refusal,
) -> Vec<Write> {
    let status = show(scene, original, delegate.is_some(), Err(refusal), None);
    delegate.and_then(strip).into_iter().chain(status).collect()
}

/// Returns the write for an original's status.
fn show(
    scene: &Scene<'_>,
    original: &KafkaUser,
    has_delegate: bool,
    outcome: Result<(), Refusal>,
    withheld: Option<String>,
) -> Option<Write> {
    let secret = outcome.is_ok().then(|| original.name_any());
    let ready = match outcome {
        Ok(()) => {
            let message = format!(
                "the Secret {} contains the user's credentials and connection settings",
                original.name_any()
            );
            scene.condition(original, READY, true, READY, message)
        }
        Err(refusal) => scene.condition(original, READY, false, refusal.reason, refusal.message),
    };
    let stays = original.unapplied_spec().filter(|_| has_delegate).map(|why| ("UserStaysAsItIs", why));
    let differs = stays.or(withheld.map(|why| ("RightsWithheld", why)));
    let differs = differs.map(|(reason, why)| scene.condition(original, SPEC_APPLIED, false, reason, why));
    let status = KafkaUserStatus {
        conditions: std::iter::once(ready).chain(differs).collect(),
        observed_generation: original.metadata.generation,
        cluster: has_delegate.then(|| scene.policy.reference()),
        username: Some(original.user_name()),
        secret,
    };
    plan::status(&original.status, status)
}
