//! Writes the statuses and Events of KafkaMirrors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::api::{Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Api, Resource as _, ResourceExt as _};
use milena_controller::mirrors::{MirrorEvent, is_status_due, new_troubles};
use milena_crds::{KafkaMirror, KafkaMirrorStatus};
use milena_reasons::Relayed;
use serde_json::json;

use crate::api::{MANAGER, status_patch, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::hash::fnv1a;
use crate::state::Handle;

/// The time of each mirror's last status write.
#[derive(Default)]
pub(crate) struct Statuses(BTreeMap<String, Instant>);

impl Statuses {
    /// Writes the statuses that are due.
    pub(crate) async fn write(
        &mut self,
        context: &Context,
        handle: &Handle,
        objects: &[Arc<KafkaMirror>],
        mut statuses: BTreeMap<String, KafkaMirrorStatus>,
    ) -> Result<(), Error> {
        self.0.retain(|name, _| statuses.contains_key(name));
        for (mirror, status) in &mut statuses {
            for condition in &mut status.conditions {
                condition.message = qualify_commands(&condition.message, mirror, handle);
            }
        }
        for object in objects {
            let name = object.name_any();
            let age = self.0.get(&name).map_or(Duration::MAX, Instant::elapsed);
            let old = object.status.as_ref();
            let Some(status) = statuses.get(&name).filter(|status| is_status_due(old, status, age)) else {
                continue;
            };
            let written = match write(context, object, status).await {
                Err(Error::Refused(reason)) => {
                    tracing::warn!(mirror = name, reason, "the status of a KafkaMirror was refused");
                    continue;
                }
                written => written?,
            };
            let mut state = handle.state();
            // Cache the updated KafkaMirror only if it is still in the cache, because it may have been
            // deleted or re-created during the write.
            if state.mirrors.get(&name).is_some_and(|known| known.uid() == written.uid()) {
                state.apply_mirror(written);
            }
            drop(state);
            publish_events(context, handle, new_troubles(&name, old, status));
            self.0.insert(name, Instant::now());
        }
        Ok(())
    }
}

/// Makes the `milena` commands in a broker's message name the mirror, the cluster and the namespace.
/// Otherwise they would act on the reader's default cluster.
fn qualify_commands(message: &str, mirror: &str, handle: &Handle) -> String {
    let (namespace, cluster) = &handle.name;
    let flags = format!("--cluster {cluster} -n {namespace}");
    message
        .replace("`milena mirror cutover --", &format!("`milena mirror cutover {mirror} --"))
        .replace("--without-source`", &format!("--without-source {flags}`"))
        .replace("`milena topics deleted`", &format!("`milena topics deleted {flags}`"))
}

async fn write(
    context: &Context,
    object: &KafkaMirror,
    status: &KafkaMirrorStatus,
) -> Result<KafkaMirror, Error> {
    context.may_write()?;
    let api: Api<KafkaMirror> =
        Api::namespaced(context.client.clone(), &object.namespace().unwrap_or_default());
    let mut patch = status_patch(object.status.as_ref(), status)?;
    // Include the UID, so that a re-created object is not patched.
    if let Some(fields) = patch.as_object_mut() {
        fields.insert("metadata".to_owned(), json!({ "uid": object.uid() }));
    }
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    with_timeout(api.patch_status(&object.name_any(), &parameters, &Patch::Merge(patch)))
        .await
        .map(crate::watch::trim)
}

/// Logs the mirrors' Events and publishes them in the background. If the KafkaMirror has been deleted, its
/// Event is attached to the KafkaCluster instead.
pub(crate) fn publish_events(context: &Context, handle: &Handle, events: Vec<MirrorEvent>) {
    for MirrorEvent { mirror, warning, reason, message } in events {
        let (namespace, name) = &handle.name;
        let message = qualify_commands(&message, &mirror, handle);
        tracing::info!(namespace, name, mirror, reason, "{message}");
        let state = handle.state();
        let of_cluster = || state.cluster.as_ref().map(|cluster| cluster.object_ref(&()));
        let Some(about) = state.mirrors.get(&mirror).map(|one| one.object_ref(&())).or_else(of_cluster)
        else {
            continue;
        };
        let (context, type_) =
            (context.clone(), if warning { EventType::Warning } else { EventType::Normal });
        // Put a hash of the message into the action. Events with the same reason and action are merged into a
        // series that keeps only the first message.
        let action = format!("Mirror-{:016x}", fnv1a(message.as_bytes()));
        tokio::spawn(async move {
            context.publish_event(&about, type_, Relayed(&reason), &action, message).await
        });
    }
}
