//! The records of a cluster's mirrors: one key in its Secret of credentials, which brokers watch anyway.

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

/// The records as they were read or written last.
#[derive(Default)]
pub struct Records {
    current: MirrorRecords,
    /// The resourceVersion of the Secret; none where there was none.
    version: Option<String>,
    /// The Secret lacks `current`, for somebody has deleted it.
    is_lost: bool,
    is_read: bool,
}

impl Records {
    /// What the next step begins from.
    pub fn current(&self) -> &MirrorRecords {
        &self.current
    }

    /// Has the next refresh ask the API server: a write may have been done whose answer was lost.
    pub fn read_again(&mut self) {
        self.is_read = false;
    }

    /// Reads them where the Secret has changed. A cluster without mirrors has it read once.
    pub async fn refresh(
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

    /// Puts these in the place of those that were read. Where they are the same and partitions are to change sides, it is
    /// confirmed that they are still the newest (rule 15).
    ///
    /// # Errors
    /// [`Error::Conflict`] where the Secret has changed since.
    pub async fn write(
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
        // The key stays after the last mirror: brokers take a Secret without it for one that was made anew by mistake.
        let text = ByteString(serde_json::to_vec(records)?);
        let change = json!({ "metadata": { "resourceVersion": version }, "data": { MIRRORS_KEY: text } });
        *version = secrets.patch(&name, change).await?;
        (self.current, self.is_lost) = (records.clone(), false);
        Ok(())
    }
}
