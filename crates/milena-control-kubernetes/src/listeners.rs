//! Watches the Secret in which the operator publishes the listener configuration.
//!
//! The last valid document is cached in a private file, so a broker that starts while the API server is down
//! opens the same listeners as before.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, runtime::watcher::Config};
use milena_control::{listeners, listeners::WantedListeners, private_file};
use milena_crds::{KafkaCluster, names};
use milena_storage::StateFile;
use tokio::{sync::watch, task::block_in_place, time::timeout};
use tracing::{error, info, warn};

use super::{
    broker_identity::BrokerIdentity,
    lease::Registered,
    watches::{ObjectChange, watch_objects},
};

/// Key of the listener configuration in the Secret.
const KEY: &str = "listeners.json";
/// Name of the cache file in the first log directory.
const FILE: &str = "last-known-listeners";
/// Maximum size of the cache file in bytes, which is the size limit of a Secret.
const MAX_BYTES: u64 = 1024 * 1024;
/// Time that startup waits for the API server before it uses the cached listeners.
const FIRST_LISTENERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Tracks the listener Secret.
pub(crate) struct Listeners {
    wanted: watch::Sender<WantedListeners>,
    file: PathBuf,
    /// Whether this process has seen the Secret with the listener configuration. If the Secret disappears
    /// afterward, someone must have deleted it by mistake. The operator does not delete it when a cluster's
    /// listeners are removed; it only removes the key `listeners.json`.
    seen: bool,
}

impl Listeners {
    /// Starts with the listeners that are cached in the given log directory.
    pub(crate) fn remembered(dir: &Path) -> Listeners {
        let file = dir.join(FILE);
        let served = read(&file).unwrap_or_else(|error| {
            warn!(path = %file.display(), error, "failed to read the cached listener configuration");
            None
        });
        let wanted = WantedListeners { served: served.map(Arc::new), refused: None };
        Listeners { wanted: watch::Sender::new(wanted), file, seen: false }
    }

    /// Subscribes to the desired listeners.
    pub(crate) fn wanted(&self) -> watch::Receiver<WantedListeners> {
        self.wanted.subscribe()
    }

    /// Waits for the API server's first response, and returns the future that keeps watching. The caller must
    /// spawn it.
    pub(crate) async fn start(
        mut self,
        client: &Client,
        place: &BrokerIdentity,
        registered: &watch::Receiver<Registered>,
        needed: Arc<AtomicBool>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let name = names::listeners_secret(&place.cluster);
        let config = Config::default().fields(&format!("metadata.name={name}"));
        let mut changes =
            watch_objects::<Secret>(client, &place.namespace, config, registered, Some(needed)).boxed();
        let first = async {
            while let Some(change) = changes.next().await {
                let is_settled = !matches!(change, ObjectChange::Applied(_));
                if matches!(change, ObjectChange::Listed)
                    && !self.seen
                    && self.wanted.borrow().served.is_some()
                {
                    self.seen = has_custom_listeners(client, place).await;
                }
                self.take(change);
                if is_settled {
                    return;
                }
            }
        };
        // On a timeout, the broker opens the listeners from its cache file, which may be outdated until the
        // API server responds.
        let _ = timeout(FIRST_LISTENERS_TIMEOUT, first).await;
        async move {
            while let Some(change) = changes.next().await {
                self.take(change);
            }
        }
    }

    fn take(&mut self, change: ObjectChange<Secret>) {
        match change {
            ObjectChange::Applied(secret) => {
                self.seen = true;
                let document = secret.data.as_ref().and_then(|data| data.get(KEY));
                self.publish(document.map(|bytes| bytes.0.as_slice()));
            }
            ObjectChange::Gone(_) => {
                warn!(
                    "the listener Secret was deleted; keeping the current listeners until the operator re-creates it"
                );
            }
            // The watch has completed its list without ever seeing the Secret, so drop the listeners that
            // were loaded from the cache file.
            ObjectChange::Listed if !self.seen => self.publish(None),
            _ => {}
        }
    }

    fn publish(&self, document: Option<&[u8]>) {
        let served = match document.map(listeners::read).transpose() {
            Ok(served) => served.map(Arc::new),
            Err(refused) => {
                error!(refused, "invalid listener configuration; keeping the current listeners");
                self.wanted.send_modify(|wanted| wanted.refused = Some(refused));
                return;
            }
        };
        let wanted = WantedListeners { served, refused: None };
        let changed = self.wanted.borrow().served != wanted.served;
        if changed {
            info!("listener configuration changed");
            if let Err(error) = block_in_place(|| remember(&self.file, document)) {
                warn!(path = %self.file.display(), %error, "failed to cache the listeners for a restart without the API server");
            }
        }
        self.wanted.send_if_modified(|before| {
            let is_new = *before != wanted;
            *before = wanted;
            is_new
        });
    }
}

/// Returns whether the KafkaCluster has custom listeners. Returns true if the read fails or the
/// KafkaCluster does not exist, so that the listeners are kept.
async fn has_custom_listeners(client: &Client, place: &BrokerIdentity) -> bool {
    let clusters: Api<KafkaCluster> = Api::namespaced(client.clone(), &place.namespace);
    let found = clusters.get_opt(&place.cluster).await;
    let Ok(Some(cluster)) = found else { return true };
    cluster.in_effect(cluster.accepted(None).as_ref()).spec.listeners.is_some()
}

fn read(file: &Path) -> Result<Option<milena_crds::listeners::ServedListeners>, String> {
    let found = private_file::read(file, MAX_BYTES).map_err(|error| error.to_string())?;
    found.map(|found| listeners::read(&found)).transpose()
}

fn remember(file: &Path, document: Option<&[u8]>) -> io::Result<()> {
    let file = StateFile::at(file).private();
    match document {
        Some(document) => file.write(document),
        None => file.remove(),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use k8s_openapi::ByteString;

    use super::*;

    fn secret(document: &str) -> ObjectChange<Secret> {
        let data = [(KEY.to_owned(), ByteString(document.as_bytes().to_owned()))].into();
        ObjectChange::Applied(Box::new(Secret { data: Some(data), ..Secret::default() }))
    }

    fn port(listeners: &Listeners) -> Option<u16> {
        let served = listeners.wanted.borrow().served.clone();
        served.map(|served| served.listeners[0].port)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_last_document_that_can_be_used_is_served_and_remembered() {
        let dir = tempfile::tempdir().unwrap();
        let mut listeners = Listeners::remembered(dir.path());
        assert_eq!(port(&listeners), None);
        listeners.take(secret(r#"{"listeners": [{"name": "plain", "port": 9094}]}"#));
        assert_eq!(port(&listeners), Some(9094));
        listeners.take(secret("{"));
        assert_eq!(port(&listeners), Some(9094));
        assert!(listeners.wanted.borrow().refused.as_ref().unwrap().contains("cannot be read"));

        // The Secret is deleted.
        listeners.take(ObjectChange::Gone(String::new()));
        listeners.take(ObjectChange::Listed);
        assert_eq!(port(&listeners), Some(9094), "must not fall back to a plaintext port");

        // The broker restarts while the API server is down. The watch fails, and the cached listeners stay in
        // use.
        let mut again = Listeners::remembered(dir.path());
        again.take(ObjectChange::Broken);
        assert_eq!(port(&again), Some(9094));
        assert_eq!(fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode() & 0o777, 0o600);
        // The API server is reachable again, and its list does not contain the Secret. The cached listeners
        // are dropped.
        again.take(ObjectChange::Listed);
        assert_eq!(port(&again), None);
        assert_eq!(port(&Listeners::remembered(dir.path())), None);
        // The operator removes the listeners.
        listeners.take(ObjectChange::Applied(Box::default()));
        assert_eq!(port(&listeners), None);
    }
}
