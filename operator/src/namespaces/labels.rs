//! Watches the labels of namespaces, starting when a selector first needs them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Config;
use kube::{Api, ResourceExt as _};
use tokio::sync::watch::{Receiver, Sender};

use super::policy::{NamespaceMetadata, Namespaces};
use crate::api::with_timeout;
use crate::context::Context;
use crate::error::Error;
use crate::watch::{Change, Watch, deliver};

/// Delay before retrying when the operator has no permission to list namespaces.
const REFUSED_DELAY: Duration = Duration::from_secs(10);

/// One namespace watch that all clusters share.
#[derive(Default)]
pub(crate) struct LabelWatch {
    /// The UIDs and labels of all namespaces. None until the watch has listed them.
    known: Sender<Option<Arc<Namespaces>>>,
    is_started: AtomicBool,
}

impl LabelWatch {
    /// Returns a receiver that is notified of every change.
    pub(crate) fn subscribe(&self) -> Receiver<Option<Arc<Namespaces>>> {
        self.known.subscribe()
    }

    /// Returns the UIDs and labels of all namespaces. If the watch has not listed them yet, the result
    /// depends on `needed`: `None` if the caller needs the labels, and an empty set if it does not.
    pub(crate) fn now(&self, needed: bool) -> Option<Arc<Namespaces>> {
        self.known.borrow().clone().or_else(|| (!needed).then(Arc::default))
    }

    /// Starts the watch unless it is already running.
    pub(crate) fn start(&self, context: &Context) {
        if !self.is_started.swap(true, Ordering::Relaxed) {
            tokio::spawn(watch(context.clone(), self.known.clone()));
        }
    }
}

async fn watch(context: Context, known: Sender<Option<Arc<Namespaces>>>) {
    let api: Api<Namespace> = Api::all(context.client.clone());
    while let Err(error) = with_timeout(api.list_metadata(&ListParams::default().limit(1))).await {
        let mut delay = super::RETRY_DELAY;
        if matches!(error, Error::Refused(_)) {
            if known.borrow().is_none() {
                tracing::warn!(%error, "no permission to list namespaces; spec.namespaces of KafkaClusters cannot be evaluated");
                known
                    .send_replace(Some(Arc::new(Namespaces { is_forbidden: true, ..Namespaces::default() })));
            }
            delay = REFUSED_DELAY;
        }
        tokio::time::sleep(delay).await;
    }
    let watch: Watch<PartialObjectMeta<Namespace>> = Watch {
        api: Api::all(context.client.clone()),
        config: Config::default(),
        resource: "namespaces".to_owned(),
        cluster_of: |_| Some(String::new()),
        is_optional: true,
        definition: None,
    };
    let (mut namespaces, mut is_listed) = (Namespaces::default(), false);
    deliver(watch, context.metrics.clone(), move |change| {
        let is_changed = match change {
            Change::Applied(one) | Change::Found(one) => {
                let new =
                    NamespaceMetadata { uid: one.uid().unwrap_or_default(), labels: one.labels().clone() };
                let new = Arc::new(new);
                namespaces.all.insert(one.name_any(), Arc::clone(&new)) != Some(new)
            }
            Change::Deleted(one) => namespaces.all.remove(&one.name_any()).is_some(),
            Change::Missing { name, .. } => namespaces.all.remove(&name.1).is_some(),
            Change::Listed => !std::mem::replace(&mut is_listed, true),
            Change::Broken => false,
        };
        if is_changed && is_listed {
            known.send_replace(Some(Arc::new(namespaces.clone())));
        }
    })
    .await;
}
