//! Maintains the membership object, which has the keys by which brokers and the operator authenticate each
//! other; see [`Members`].
//!
//! Brokers register their own keys, but do not replace an entry with a higher broker epoch, such as one from a
//! backup. The operator therefore registers a broker whose entry is missing or wrong. It gets the key from the
//! process that listens at the address of the broker's pod, and does not trust what the broker's Lease claims.
//! Registration runs in the background, and leader elections never wait for it.

use std::net::SocketAddr;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_cluster_protocol::{
    Endpoint, Member,
    introduction::members::{Registration, annotation_of, object_name},
};
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaPartitions, KafkaPartitionsSpec, names};
use serde_json::{Value, json};

use super::{FailureDetector, ProbeOutcome, probe};
use crate::api::{MANAGER, owner, with_timeout};
use crate::brokers::{MembershipChanges, UnverifiedBroker};
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;

impl FailureDetector {
    /// Starts a background update of the object that lists the brokers' and the operator's keys and
    /// addresses, unless an update is already running.
    pub(crate) fn update_members(&self) {
        let (missing, cluster) = self.membership_changes();
        let Some(cluster) = cluster.filter(|_| missing != MembershipChanges::default()) else { return };
        if self.context.may_write().is_err() {
            return;
        }
        let (handle, context) = (Arc::clone(&self.handle), self.context.clone());
        self.updating_members.start(&self.handle, async move {
            if let Err(error) = write_members(&handle, &context, &cluster, missing).await
                && !error.is_benign()
            {
                let (namespace, name) = &handle.name;
                tracing::warn!(namespace, name, %error, "failed to update the cluster membership; retrying");
            }
            // Even after a success, brokers that did not respond are still unverified.
            false
        });
    }

    fn membership_changes(&self) -> (MembershipChanges, Option<Arc<KafkaCluster>>) {
        let state = self.handle.state();
        let cluster = state.cluster.clone().filter(|cluster| cluster.metadata.deletion_timestamp.is_none());
        let wanted = cluster.as_ref().map(|cluster| cluster.spec.broker_ids()).unwrap_or_default();
        (state.brokers.membership_changes(self.context.identity.key(), &wanted), cluster)
    }
}

async fn write_members(
    handle: &Handle,
    context: &Context,
    cluster: &KafkaCluster,
    missing: MembershipChanges,
) -> Result<(), Error> {
    let object = MembersObject { handle, context, name: object_name(&handle.name.1) };
    if missing.operator {
        object.write(&Patch::Apply(operator_key_patch(cluster, context)), true).await?;
    }
    let gone =
        missing.departed.into_iter().map(|broker| (annotation_of(Member::Broker(broker)), Value::Null));
    let proven = futures::future::join_all(missing.unverified.iter().map(|one| verify(context, one))).await;
    let is_changed = |(broker, at): &(i32, Registration)| !handle.state().brokers.is_known(*broker, at);
    let proven = proven.into_iter().flatten().filter(is_changed).map(|(broker, registration)| {
        tracing::info!(
            namespace = handle.name.0,
            name = handle.name.1,
            broker,
            "registering a broker as a cluster member, identified by its pod address"
        );
        (annotation_of(Member::Broker(broker)), json!(registration.to_string()))
    });
    let annotations: serde_json::Map<String, Value> = gone.chain(proven).collect();
    if annotations.is_empty() {
        return Ok(());
    }
    object.write(&Patch::Merge(json!({ "metadata": { "annotations": annotations } })), false).await
}

/// Connects to a broker's pod and returns its entry for the membership object, or None if the process cannot
/// be identified yet.
async fn verify(context: &Context, unverified: &UnverifiedBroker) -> Option<(i32, Registration)> {
    let UnverifiedBroker { broker, epoch, address, port } = *unverified;
    let ProbeOutcome::Connected(stream) = probe(SocketAddr::new(address, port)).await else { return None };
    let key = context.identity.peer_key(stream).await;
    let key =
        key.inspect_err(|error| tracing::debug!(broker, %error, "cannot verify a broker's key")).ok()?;
    let endpoint = Some(Endpoint { port, key });
    Some((broker, Registration { epoch, address: Some(address), endpoint }))
}

/// Returns the server-side apply patch that writes this operator's public key to the cluster's membership
/// object. It leaves the brokers' keys unchanged.
fn operator_key_patch(cluster: &KafkaCluster, context: &Context) -> Value {
    let name = cluster.name_any();
    let labels =
        [(names::CLUSTER, name.as_str()), (names::MANAGED_BY, MANAGER), (names::COMPONENT, "members")];
    let metadata = ObjectMeta {
        name: Some(object_name(&name)),
        labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
        annotations: Some([(annotation_of(Member::Operator), context.identity.key().to_string())].into()),
        owner_references: cluster.uid().map(|uid| vec![owner(&name, &uid)]),
        ..ObjectMeta::default()
    };
    let spec = KafkaPartitionsSpec { cluster: name, ..KafkaPartitionsSpec::default() };
    json!(KafkaPartitions { metadata, spec })
}

struct MembersObject<'a> {
    handle: &'a Handle,
    context: &'a Context,
    name: String,
}

impl MembersObject<'_> {
    async fn write(&self, patch: &Patch<Value>, applied: bool) -> Result<(), Error> {
        self.context.may_write()?;
        let api: Api<KafkaPartitions> = Api::namespaced(self.context.client.clone(), &self.handle.name.0);
        let parameters = match applied {
            true => PatchParams::apply(MANAGER).force(),
            false => PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() },
        };
        let written = with_timeout(api.patch(&self.name, &parameters, patch)).await?;
        let mut state = self.handle.state();
        if !state.is_deleted_since(&written.metadata) {
            state.brokers.apply_members(Some(&written));
        }
        Ok(())
    }
}
