//! The Secrets that KafkaMirrors name. They are not watched, for the operator watches only those that it has made.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use milena_controller::mirrors::{SecretData, WantedMirror, client_properties, refuse_files};
use milena_crds::KafkaMirror;

use crate::context::Context;
use crate::error::Error;
use crate::secrets::Secrets;

/// How soon a Secret that has changed is noticed.
const ROTATION_LOOK: Duration = Duration::from_secs(10);
/// The same while somebody is likely to be putting one right.
const REPAIR_LOOK: Duration = Duration::from_secs(1);

/// What was read of them.
#[derive(Default)]
pub struct Sources {
    secrets: BTreeMap<String, SecretData>,
    /// Which were asked for, and when.
    asked: BTreeSet<String>,
    read: Option<Instant>,
    has_errors: bool,
}

impl Sources {
    /// The objects with what their Secrets say. Those that are known are read again only while all `is_calm`.
    pub async fn resolve(
        &mut self,
        context: &Context,
        namespace: &str,
        objects: &[Arc<KafkaMirror>],
        is_calm: bool,
    ) -> Result<Vec<WantedMirror>, Error> {
        let named: BTreeSet<String> =
            objects.iter().flat_map(|one| &one.spec.source.secrets).cloned().collect();
        let interval = if self.has_errors { REPAIR_LOOK } else { ROTATION_LOOK };
        if named != self.asked || is_calm && self.read.is_none_or(|read| read.elapsed() >= interval) {
            let mut secrets = BTreeMap::new();
            for name in named.iter().filter(|name| is_name_of_secret(name)) {
                if let Some(secret) = Secrets::new(context, namespace).get(name).await? {
                    let data = secret.data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0));
                    secrets.insert(name.clone(), data.collect());
                }
            }
            (self.secrets, self.asked, self.read) = (secrets, named, Some(Instant::now()));
        }
        let wanted = |object: &Arc<KafkaMirror>| {
            let source = &object.spec.source;
            let client = match source.secrets.iter().find(|name| !is_name_of_secret(name)) {
                Some(name) => {
                    Err(format!("\"{name}\" is no name of a Secret: name one of this namespace, alone"))
                }
                None => client_properties(source, &self.secrets).and_then(refuse_files),
            };
            WantedMirror { object: Arc::clone(object), client }
        };
        let wanted: Vec<WantedMirror> = objects.iter().map(wanted).collect();
        self.has_errors = wanted.iter().any(|one| one.client.is_err());
        Ok(wanted)
    }
}

/// The name becomes a part of a path in the API server: `../` would lead out of the namespace.
fn is_name_of_secret(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|letter| {
            letter.is_ascii_lowercase() || letter.is_ascii_digit() || matches!(letter, '-' | '.')
        })
}
