//! Reads the Secrets that KafkaMirrors refer to. They are polled, because the operator only watches its own
//! Secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use milena_controller::mirrors::{SecretData, WantedMirror, client_properties, refuse_files};
use milena_crds::KafkaMirror;

use crate::context::Context;
use crate::error::Error;
use crate::secrets::Secrets;

/// Polling interval for the Secrets.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Polling interval while a Secret is invalid, because someone is probably fixing it.
const INVALID_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A cache of the Secrets that a cluster's KafkaMirrors refer to.
#[derive(Default)]
pub(crate) struct Sources {
    secrets: BTreeMap<String, SecretData>,
    /// The names of the Secrets that were last read.
    secret_names: BTreeSet<String>,
    read: Option<Instant>,
    has_errors: bool,
}

impl Sources {
    /// Returns the mirrors with their client configs, including the values from their Secrets. The Secrets
    /// are cached. They are refreshed periodically only if `is_stable` is true, which means that no cutover
    /// or failback is in progress.
    pub(crate) async fn resolve(
        &mut self,
        context: &Context,
        namespace: &str,
        objects: &[Arc<KafkaMirror>],
        is_stable: bool,
    ) -> Result<Vec<WantedMirror>, Error> {
        let named: BTreeSet<String> =
            objects.iter().flat_map(|one| &one.spec.source.secrets).cloned().collect();
        let interval = if self.has_errors { INVALID_POLL_INTERVAL } else { POLL_INTERVAL };
        if named != self.secret_names || is_stable && self.read.is_none_or(|read| read.elapsed() >= interval)
        {
            let mut secrets = BTreeMap::new();
            for name in named.iter().filter(|name| is_name_of_secret(name)) {
                if let Some(secret) = Secrets::new(context, namespace).get(name).await? {
                    let data = secret.data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0));
                    secrets.insert(name.clone(), data.collect());
                }
            }
            (self.secrets, self.secret_names, self.read) = (secrets, named, Some(Instant::now()));
        }
        let wanted = |object: &Arc<KafkaMirror>| {
            let source = &object.spec.source;
            let client = match source.secrets.iter().find(|name| !is_name_of_secret(name)) {
                Some(name) => Err(format!(
                    "\"{name}\" is not a valid Secret name: use the name of a Secret in this namespace, \
                         without a prefix"
                )),
                None => client_properties(source, &self.secrets).and_then(refuse_files),
            };
            WantedMirror { object: Arc::clone(object), client }
        };
        let wanted: Vec<WantedMirror> = objects.iter().map(wanted).collect();
        self.has_errors = wanted.iter().any(|one| one.client.is_err());
        Ok(wanted)
    }
}

/// Returns whether `name` is a valid Secret name. The name becomes part of an API path, where `../` would
/// escape the namespace.
fn is_name_of_secret(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|letter| {
            letter.is_ascii_lowercase() || letter.is_ascii_digit() || matches!(letter, '-' | '.')
        })
}
