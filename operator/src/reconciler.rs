//! Runs a [`Reconciler`] under kube's [`Controller`], with the leader check, error policy and tracing span that all kinds share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use futures::{Stream, StreamExt as _};
use kube::ResourceExt as _;
use kube::runtime::controller::{self, Action, Controller};
use tokio::time::timeout;
use tracing::{Instrument as _, Span};

use crate::cache::{Cache, Object};
use crate::error::Error;
use crate::watch::{ObjectName, name_of};

/// While an operator replica waits to become the leader, it checks at this interval whether the object to
/// reconcile still exists.
const STANDBY_INTERVAL: Duration = Duration::from_secs(10);

/// When to reconcile again if nothing changes.
pub(crate) enum Requeue {
    /// Reconcile again after this delay, and reset the back-off.
    After(Duration),
    /// Reconcile again after the next back-off delay.
    Backoff,
}

/// Reconciles one Kubernetes object. Each object has its own reconciler, which lives as long as the object
/// and can keep state between reconciles.
pub(crate) trait Reconciler: Send + 'static {
    /// The reconciled type.
    type Object: Object;
    /// Value of the `controller` field in logs.
    const NAME: &'static str;
    /// Delays after errors and after [`Requeue::Backoff`].
    const BACKOFF: ExponentialBuilder;

    /// Waits until this replica is the leader and may reconcile the object. Returns false if the operator shuts down.
    fn wait_until_active(&mut self) -> impl Future<Output = bool> + Send;

    /// Brings the object closer to its desired state.
    fn reconcile(&mut self, object: Arc<Self::Object>)
    -> impl Future<Output = Result<Requeue, Error>> + Send;
}

/// Returns the span of one reconcile. It has no parent, because kube's span repeats the object's name.
pub(crate) fn span(controller: &'static str, (namespace, name): &ObjectName) -> Span {
    tracing::info_span!(parent: None, "reconcile", controller, namespace, name)
}

/// Starts a controller that reconciles each object of `cache` whenever `triggers` yields it. `triggers` must also yield
/// removed objects, so that their reconcilers are dropped. `create` returns the reconciler for a new object.
pub(crate) fn spawn<R: Reconciler>(
    cache: Arc<Cache<R::Object>>,
    triggers: impl Stream<Item = Arc<R::Object>> + Send + 'static,
    create: impl Fn(&Arc<R::Object>) -> R + Send + Sync + 'static,
) {
    let controller = Controller::for_shared_stream(triggers, cache.store().clone());
    let runner = Arc::new(Runner { cache, create: Box::new(create), idle: Mutex::default() });
    let results = controller.run(reconcile, error_policy, Arc::clone(&runner));
    tokio::spawn(results.for_each(move |result| {
        if let Err(controller::Error::ObjectNotFound(object)) = result {
            runner.forget(&(object.namespace.clone().unwrap_or_default(), object.name.clone()));
        }
        std::future::ready(())
    }));
}

async fn reconcile<R: Reconciler>(object: Arc<R::Object>, runner: Arc<Runner<R>>) -> Result<Action, Error> {
    let (name, mut entry) = (name_of(&*object), runner.take(&object));
    let is_active = timeout(STANDBY_INTERVAL, entry.reconciler.wait_until_active()).await;
    // Use the latest cached object, because it may have changed while this replica waited to become the
    // leader.
    let result = match (is_active, runner.cache.latest(&object)) {
        (Ok(false), _) | (_, None) => return Ok(Action::await_change()),
        (Ok(true), Some(object)) => entry.reconciler.reconcile(object).instrument(span(R::NAME, &name)).await,
        (Err(_), _) => Ok(Requeue::After(Duration::ZERO)),
    };
    let action = result.map(|requeue| entry.action(requeue));
    runner.idle().insert(name, entry);
    action
}

fn error_policy<R: Reconciler>(object: Arc<R::Object>, error: &Error, runner: Arc<Runner<R>>) -> Action {
    let name = name_of(&*object);
    if !error.is_benign() {
        span(R::NAME, &name).in_scope(|| tracing::warn!(%error, "reconcile failed; retrying"));
    }
    runner.idle().get_mut(&name).map_or_else(Action::await_change, |entry| entry.action(Requeue::Backoff))
}

type Create<R> = dyn Fn(&Arc<<R as Reconciler>::Object>) -> R + Send + Sync;

struct Runner<R: Reconciler> {
    cache: Arc<Cache<R::Object>>,
    create: Box<Create<R>>,
    /// The reconciler of each object that is not being reconciled right now. A reconcile takes its reconciler
    /// out of this map, which is safe because kube's controller never runs two reconciles of one object at
    /// once.
    idle: Mutex<HashMap<ObjectName, Entry<R>>>,
}

impl<R: Reconciler> Runner<R> {
    /// Takes the reconciler of an object, or creates one if the object is new or was re-created.
    fn take(&self, object: &Arc<R::Object>) -> Entry<R> {
        let (uid, entry) = (object.uid(), self.idle().remove(&name_of(&**object)));
        let entry = entry.filter(|entry| entry.uid == uid);
        entry.unwrap_or_else(|| Entry { uid, reconciler: (self.create)(object), backoff: R::BACKOFF.build() })
    }

    fn forget(&self, name: &ObjectName) {
        if self.cache.get(name).is_none() {
            self.idle().remove(name);
        }
    }

    fn idle(&self) -> MutexGuard<'_, HashMap<ObjectName, Entry<R>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Entry<R> {
    uid: Option<String>,
    reconciler: R,
    backoff: ExponentialBackoff,
}

impl<R: Reconciler> Entry<R> {
    fn action(&mut self, requeue: Requeue) -> Action {
        match requeue {
            Requeue::After(delay) => {
                self.backoff = R::BACKOFF.build();
                Action::requeue(delay)
            }
            Requeue::Backoff => self.backoff.next().map_or_else(Action::await_change, Action::requeue),
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::cache::tests::object;

    /// A reconciler for tests. It sends an event for each reconcile and when it is dropped. Its first
    /// reconcile fails.
    struct Probe {
        is_leader: watch::Receiver<bool>,
        events: mpsc::UnboundedSender<String>,
        attempts: u32,
    }

    impl Reconciler for Probe {
        type Object = ConfigMap;
        const NAME: &'static str = "probe";
        const BACKOFF: ExponentialBuilder =
            ExponentialBuilder::new().with_min_delay(Duration::from_millis(1));

        async fn wait_until_active(&mut self) -> bool {
            self.is_leader.wait_for(|is_leader| *is_leader).await.is_ok()
        }

        async fn reconcile(&mut self, object: Arc<ConfigMap>) -> Result<Requeue, Error> {
            self.attempts += 1;
            let generation = object.metadata.generation.unwrap();
            self.events.send(format!("attempt {} at generation {generation}", self.attempts)).unwrap();
            if self.attempts == 1 {
                Err(Error::Timeout)
            } else {
                Ok(Requeue::After(Duration::from_secs(3600)))
            }
        }
    }

    impl Drop for Probe {
        fn drop(&mut self) {
            let _ = self.events.send("dropped".to_owned());
        }
    }

    #[tokio::test]
    async fn reconciler_waits_for_leadership_retries_and_is_dropped_with_its_object() {
        let (cache, is_leader) = (Arc::new(Cache::default()), watch::Sender::new(false));
        let ((sender, mut events), leader) = (mpsc::unbounded_channel(), is_leader.subscribe());
        spawn(Arc::clone(&cache), cache.subscribe(), move |_| {
            sender.send("created".to_owned()).unwrap();
            Probe { is_leader: leader.clone(), events: sender.clone(), attempts: 0 }
        });
        let mut expect = async |all: &[&str]| {
            for expected in all {
                assert_eq!(events.recv().await.unwrap(), *expected);
            }
        };
        cache.insert(object("x", 1, 1));
        expect(&["created"]).await;
        cache.insert(object("x", 2, 2));
        is_leader.send_replace(true);
        expect(&["attempt 1 at generation 2", "attempt 2 at generation 2"]).await;

        cache.insert(object("y", 1, 3));
        // The object was replaced by one with a new UID. A retry for the old object may still be queued, so
        // skip events until the old object's reconciler is dropped.
        while events.recv().await.unwrap() != "dropped" {}
        for expected in ["created", "attempt 1 at generation 1", "attempt 2 at generation 1"] {
            assert_eq!(events.recv().await.unwrap(), expected);
        }
        cache.remove(&name_of(&object("y", 1, 3)));
        while events.recv().await.unwrap() != "dropped" {}
    }
}
