//! KafkaConnects and KafkaConnectors. Each object has a task of its own, so a connector whose database does not answer holds up
//! no other. That of a KafkaConnect keeps the workers' objects, and shows connectors' tasks what it finds as [`Workers`].

mod access;
mod apply;
mod connector;
mod connector_api;
mod decide;
mod diagnostics;
mod lag;
mod objects;
mod pod;
mod properties;
mod references;
mod rest;
mod status;
mod worker_secrets;
mod workers;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use kube::runtime::watcher::Config;
use kube::{Resource, ResourceExt as _};
use milena_crds::{KafkaConnect, KafkaConnector, names};
use serde::de::DeserializeOwned;
use tokio::sync::watch::{self, Receiver, Sender};

use crate::context::Context;
use crate::leader::Namespaces;
use crate::state::Clusters;
use crate::watch::{Change, ObjectName, Watch, deliver, name_of, version_of};

/// Wait between two looks while something is under way, and while nothing is: workers tell of no change by themselves.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const CALM_INTERVAL: Duration = Duration::from_secs(10);

/// Why something is not as its spec says: reason and message of the condition `Ready`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Trouble {
    reason: &'static str,
    message: String,
}

impl Trouble {
    fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// What the connectors of one KafkaConnect work with.
#[derive(Default)]
struct Workers {
    /// The REST interfaces of those that serve, by pod.
    ready: BTreeMap<String, SocketAddr>,
    /// The keys of Secrets that settings name; none where workers have a provider of that name of their own.
    secrets: Option<references::Values>,
    /// Records that groups of consumers are behind.
    lags: BTreeMap<String, i64>,
}

/// The objects of one kind, each as its task is shown it. A task ends with its sender.
type Objects<K> = BTreeMap<ObjectName, Sender<Arc<K>>>;

#[derive(Default)]
struct State {
    connects: Objects<KafkaConnect>,
    connectors: Objects<KafkaConnector>,
    /// Watches of connectors whose first list is still to come: no connector counts as deleted before.
    unlisted: usize,
    workers: BTreeMap<ObjectName, Arc<Workers>>,
}

impl State {
    /// Wakes the task of a KafkaConnect.
    fn wake_connect(&self, name: &ObjectName) {
        self.connects.get(name).into_iter().for_each(|connect| connect.send_modify(|_| {}));
    }

    fn connectors_of(&self, connect: &ObjectName) -> Vec<Arc<KafkaConnector>> {
        let all = self.connectors.values().map(|connector| Arc::clone(&connector.borrow()));
        all.filter(|connector| connect_of(connector) == *connect).collect()
    }
}

/// What all these tasks share.
struct Shared {
    clusters: Arc<Clusters>,
    claimed: Namespaces,
    state: Mutex<State>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts the watches. Without the definitions, or the right to their objects, the operator goes on with all else.
pub fn start(context: &Context, clusters: &Arc<Clusters>, claimed: &Namespaces) {
    let shared = Arc::new(Shared {
        clusters: Arc::clone(clusters),
        claimed: claimed.clone(),
        state: Mutex::default(),
    });
    for api in context.scope.apis(&context.client) {
        let shared = Arc::clone(&shared);
        let watch = watch_of(api, |connect: &KafkaConnect| Some(connect.name_any()));
        tokio::spawn(deliver(watch, context.metrics.clone(), move |change| {
            let mut state = shared.state();
            if let Some(object) = take_change(&mut state.connects, change).new {
                tokio::spawn(workers::run(Arc::clone(&shared), object));
            }
            let State { connects, workers, .. } = &mut *state;
            workers.retain(|name, _| connects.contains_key(name));
        }));
    }
    for api in context.scope.apis(&context.client) {
        let (shared, mut is_listed) = (Arc::clone(&shared), false);
        shared.state().unlisted += 1;
        let watch = watch_of(api, |connector: &KafkaConnector| Some(connector.spec.connect.clone()));
        tokio::spawn(deliver(watch, context.metrics.clone(), move |change| {
            let mut state = shared.state();
            if matches!(change, Change::Listed) && !std::mem::replace(&mut is_listed, true) {
                state.unlisted -= 1;
            }
            let Taken { new, changed } = take_change(&mut state.connectors, change);
            changed.into_iter().for_each(|connector| state.wake_connect(&connect_of(&connector)));
            if let Some(object) = new {
                tokio::spawn(connector::run(Arc::clone(&shared), object));
            }
        }));
    }
}

fn watch_of<K: Resource<DynamicType = ()>>(
    api: kube::Api<milena_kubeclient::Guarded<K>>,
    cluster_of: fn(&K) -> Option<String>,
) -> Watch<K> {
    let resource = K::plural(&()).into_owned();
    Watch { api, config: Config::default(), resource, cluster_of, may_be_refused: true, definition: None }
}

/// What a change has brought.
struct Taken<K> {
    /// An object that has no task yet.
    new: Option<Receiver<Arc<K>>>,
    /// An object that came, went, or wants something else.
    changed: Option<Arc<K>>,
}

/// Notes a change. One of the status alone wakes no task.
fn take_change<K: Resource>(objects: &mut Objects<K>, change: Change<K>) -> Taken<K> {
    let gone = match change {
        Change::Applied(object) | Change::Found(object) => {
            let (name, object) = (name_of(&object), Arc::new(object));
            let Some(known) = objects.get(&name).filter(|known| known.borrow().uid() == object.uid()) else {
                let (sender, receiver) = watch::channel(Arc::clone(&object));
                objects.insert(name, sender);
                return Taken { new: Some(receiver), changed: Some(object) };
            };
            let is_changed = known.send_if_modified(|known| {
                let before = std::mem::replace(known, Arc::clone(&object));
                before.meta().generation != object.meta().generation
                    || before.annotations() != object.annotations()
            });
            return Taken { new: None, changed: is_changed.then_some(object) };
        }
        Change::Deleted(object) => objects.remove(&name_of(&object)),
        Change::Missing { name, .. } => objects.remove(&name),
        Change::Listed | Change::Broken => None,
    };
    Taken { new: None, changed: gone.map(|gone| Arc::clone(&gone.borrow())) }
}

/// One object as its task knows it: from the watch, or from the answer to its own write where that is newer.
struct Followed<K> {
    watched: Receiver<Arc<K>>,
    object: Arc<K>,
    context: Context,
    /// Keeps the namespace claimed.
    _claim: Arc<()>,
}

impl<K> Followed<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
{
    fn new(shared: &Shared, watched: Receiver<Arc<K>>) -> Self {
        let object = Arc::clone(&watched.borrow());
        let (context, claim) = shared.claimed.context_in(&object.namespace().unwrap_or_default());
        Self { watched, object, context, _claim: claim }
    }

    /// Waits for a change or for so long, and then until this replica works. `false`: the object is gone.
    async fn wait(&mut self, longest: Duration) -> bool {
        if matches!(tokio::time::timeout(longest, self.watched.changed()).await, Ok(Err(_))) {
            return false;
        }
        loop {
            tokio::select! {
                biased;
                changed = self.watched.changed() => if changed.is_err() { return false },
                works = self.context.working() => if works { break } else { return false },
            }
        }
        let watched = Arc::clone(&self.watched.borrow_and_update());
        if version_of(&*watched) > version_of(&*self.object) {
            self.object = watched;
        }
        true
    }

    /// Whether the operator is to leave the object alone.
    fn is_left_alone(&self) -> bool {
        self.object.meta().deletion_timestamp.is_some()
            || self.object.annotations().get(names::PAUSED).is_some_and(|value| value == "true")
    }
}

fn connect_of(connector: &KafkaConnector) -> ObjectName {
    (connector.namespace().unwrap_or_default(), connector.spec.connect.clone())
}
