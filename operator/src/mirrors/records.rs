//! Persists the state of a cluster's mirrors (`MirrorRecords`). The state is stored under one key of the
//! cluster's credentials Secret, because brokers already watch that Secret.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use milena_crds::mirror::{MIRRORS_KEY, MirrorRecords};
use milena_crds::names;
use serde_json::json;

use crate::context::Context;
use crate::error::Error;
use crate::ownership::Owner;
use crate::secrets::Secrets;
use crate::state::Handle;

/// The mirrors' persisted state as it was last read or written.
#[derive(Default)]
pub(crate) struct Records {
    current: MirrorRecords,
    /// The resourceVersion of the Secret, or None if it does not exist.
    version: Option<String>,
    /// Whether the mirrors' state exists only in the operator's memory, because the credentials Secret that
    /// stored it was deleted.
    is_lost: bool,
    is_read: bool,
}

impl Records {
    /// Returns the current persisted state of the mirrors.
    pub(crate) fn current(&self) -> &MirrorRecords {
        &self.current
    }

    /// Forces the next refresh to read from the API server, because a write may have succeeded without a
    /// response.
    pub(crate) fn read_again(&mut self) {
        self.is_read = false;
    }

    /// Reads the mirrors' persisted state if the credentials Secret has changed. For a cluster without
    /// mirrors, the Secret is only read once.
    pub(crate) async fn refresh(
        &mut self,
        context: &Context,
        handle: &Handle,
        cluster: &Owner,
        has_mirrors: bool,
    ) -> Result<(), Error> {
        let name = names::credentials_secret(&cluster.cluster);
        let has_changed = match (handle.state().secrets.get(&name), &self.version) {
            (Some(seen), Some(version)) => seen.is_newer_than(version),
            (seen, known) => seen.is_some() != known.is_some(),
        };
        if !self.is_read || has_changed && (has_mirrors || !self.current.is_empty()) {
            self.take(Secrets::new(context, &cluster.namespace).get(&name).await?.as_ref());
        }
        Ok(())
    }

    fn take(&mut self, found: Option<&Secret>) {
        let text = found.and_then(|found| found.data.as_ref()?.get(MIRRORS_KEY));
        match text.and_then(|text| serde_json::from_slice(&text.0).ok()) {
            Some(records) => (self.current, self.is_lost) = (records, false),
            None => self.is_lost = !self.current.is_empty(),
        }
        (self.version, self.is_read) = (found.and_then(Secret::resource_version), true);
    }

    /// Replaces the mirrors' persisted state. If the Secret already holds this state, nothing is written.
    ///
    /// If `confirm` is true, this verifies even for an unchanged state that nobody else has modified the
    /// Secret. Pass true before partitions start or stop following the source (safety rule 15).
    ///
    /// # Errors
    /// [`Error::Conflict`] if the Secret has changed since it was read.
    pub(crate) async fn write(
        &mut self,
        context: &Context,
        cluster: &Owner,
        records: &MirrorRecords,
        confirm: bool,
    ) -> Result<(), Error> {
        let is_same = *records == self.current && !self.is_lost;
        if is_same && !confirm {
            return Ok(());
        }
        let (secrets, name) =
            (Secrets::new(context, &cluster.namespace), names::credentials_secret(&cluster.cluster));
        let Some(version) = &mut self.version else {
            secrets.create_credentials(cluster).await?;
            return Err(Error::Conflict);
        };
        if is_same {
            let newest = secrets.get(&name).await?.and_then(|found| found.resource_version());
            return if newest.as_ref() == Some(version) { Ok(()) } else { Err(Error::Conflict) };
        }
        // Write the `mirrors.json` key even if no mirror is left. Brokers take a missing key to mean that the
        // credentials Secret was deleted by accident and re-created.
        let text = ByteString(serde_json::to_vec(records)?);
        let change = json!({ "metadata": { "resourceVersion": version }, "data": { MIRRORS_KEY: text } });
        *version = secrets.patch(&name, change).await?;
        (self.current, self.is_lost) = (records.clone(), false);
        Ok(())
    }
}
