//! Maintains a user's Secret in the application's namespace. The Secret holds the connection settings and the
//! credentials of the user's delegate, which is the KafkaUser that the operator maintains for it in the
//! cluster's namespace.
//!
//! The application's namespace owns the password. If the user provides a password or edits the Secret, the
//! password is copied to the delegate's Secret.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Config;
use kube::{Api, Resource as _, ResourceExt as _};
use milena_crds::user::{SecretKey, UserAuthenticationType};
use milena_crds::{KafkaUser, names};
use milena_reasons::Reason;
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::json;
use tokio::task::AbortHandle;

use super::connection::Settings;
use super::plan::Rejection;
use super::write::Executor;
use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::delegates::CONNECTION_COMPONENT;
use crate::delegates::registry::{DelegateCache, lock};
use crate::error::Error;
use crate::ownership::Owner;
use crate::secrets::{POLL_INTERVAL, name_taken, rbac};
use crate::users::{jaas_config, read_password};
use crate::watch::{Change, ObjectName, Watch, deliver, name_of};

const PASSWORD: &str = "password";
const JAAS: &str = "sasl.jaas.config";
/// Length of a generated password, which gives 190 random bits.
const PASSWORD_LENGTH: usize = 32;

/// A request to write a user's Secret.
#[derive(Debug)]
pub(crate) struct SecretRequest {
    /// The KafkaUser in the application's namespace that the Secret is for.
    pub original: Arc<KafkaUser>,
    /// The name of the Secret of the user's delegate (its KafkaUser in the cluster's namespace), if there is
    /// one.
    pub source: Option<String>,
    /// The connection settings.
    pub settings: Settings,
    /// A hash of all inputs of the Secret.
    pub input_hash: u64,
}

/// The result of writing a user's Secret.
#[derive(Clone, Debug)]
pub(crate) struct SecretResult {
    /// The [`SecretRequest::input_hash`] of the write. If the current hash differs, the Secret is out of
    /// date.
    pub input_hash: u64,
    /// `Ok` if the Secret was written, or else the reason why it could not be.
    pub outcome: Result<(), Rejection>,
}

/// The cached result of writing a user's Secret, valid until the Secret changes or a refresh is due.
#[derive(Default)]
struct Entry {
    /// The result of the write. None while the write is in progress, and after it failed.
    given: Option<SecretResult>,
    /// The Secret's resourceVersion.
    version: Option<String>,
    again: Option<Instant>,
}

type Entries = Arc<Mutex<HashMap<ObjectName, Entry>>>;

/// Tracks the Secrets that the operator wrote for a cluster's users in application namespaces, and watches
/// them for changes.
pub(crate) struct UserSecrets {
    delegate_cache: Arc<DelegateCache>,
    entries: Entries,
    watches: HashMap<String, AbortOnDrop>,
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl UserSecrets {
    /// Creates a tracker that has no Secrets and no watches yet.
    pub(crate) fn new(delegate_cache: Arc<DelegateCache>) -> Self {
        Self { delegate_cache, entries: Entries::default(), watches: HashMap::new() }
    }

    /// Returns the cached result of writing each user's Secret.
    pub(crate) fn given(&self) -> HashMap<ObjectName, SecretResult> {
        lock(&self.entries)
            .iter()
            .filter_map(|(name, entry)| Some((name.clone(), entry.given.clone()?)))
            .collect()
    }

    /// Returns whether it is time to retry writing a user's Secret, or to poll a user-provided password.
    pub(crate) fn is_due(&self) -> bool {
        lock(&self.entries).values().any(Entry::is_due)
    }

    /// Forgets the cached write result of each user Secret that must be written again or is not in `wanted`.
    /// Starts a watch in each namespace that has one of the remaining Secrets.
    pub(crate) fn refresh<'a>(&mut self, context: &Context, wanted: impl Iterator<Item = &'a ObjectName>) {
        let wanted: HashSet<&ObjectName> = wanted.collect();
        let namespaces: HashSet<&String> = wanted.iter().map(|name| &name.0).collect();
        self.watches.retain(|namespace, _| namespaces.contains(namespace));
        let mut entries = lock(&self.entries);
        entries.retain(|name, entry| wanted.contains(name) && !entry.is_due());
        for ((namespace, _), _) in entries.iter().filter(|(_, entry)| entry.version.is_some()) {
            self.watches.entry(namespace.clone()).or_insert_with(|| {
                let (delegate_cache, entries) = (Arc::clone(&self.delegate_cache), Arc::clone(&self.entries));
                AbortOnDrop(
                    tokio::spawn(watch(context.clone(), namespace.clone(), delegate_cache, entries))
                        .abort_handle(),
                )
            });
        }
    }

    /// Writes a user's Secret and caches the result.
    pub(crate) async fn write_secret(
        &self,
        executor: &Executor<'_>,
        order: &SecretRequest,
    ) -> Result<(), Error> {
        let name = name_of(&*order.original);
        // Insert a placeholder in the cache before the write. If someone changes the Secret during the write,
        // the watch removes the placeholder, which causes the write to be repeated.
        lock(&self.entries).insert(name.clone(), Entry::default());
        let made = match sync_secret(executor, order).await {
            Err(Error::Refused(why)) => Err(Rejection::new(Reason::SecretNotMade, why)),
            other => other?,
        };
        let is_polled = made.is_err() || password_reference(&order.original).is_some();
        let entry = Entry {
            version: made.clone().ok(),
            given: Some(SecretResult { input_hash: order.input_hash, outcome: made.map(drop) }),
            again: is_polled.then(|| Instant::now() + POLL_INTERVAL),
        };
        lock(&self.entries).entry(name).and_modify(|in_flight| *in_flight = entry);
        self.delegate_cache.wake.notify_one();
        Ok(())
    }
}

impl Entry {
    fn is_due(&self) -> bool {
        self.again.is_some_and(|again| again <= Instant::now())
    }
}

/// Watches the users' Secrets in one namespace. When a Secret is changed or deleted, forgets the result of
/// its last write, so that it is written again.
async fn watch(context: Context, namespace: String, delegate_cache: Arc<DelegateCache>, entries: Entries) {
    let made = format!("{}={MANAGER},{}={CONNECTION_COMPONENT}", names::MANAGED_BY, names::COMPONENT);
    let watch: Watch<PartialObjectMeta<Secret>> = Watch {
        api: Api::namespaced(context.client.clone(), &namespace),
        config: Config::default().labels(&made),
        resource: "secrets".to_owned(),
        cluster_of: |_| Some(String::new()),
        is_optional: true,
        definition: None,
    };
    let mut listed = HashSet::new();
    deliver(watch, context.metrics.clone(), move |change| {
        let mut entries = lock(&entries);
        let count = entries.len();
        if let Change::Found(secret) = &change {
            listed.insert(secret.name_any());
        }
        match change {
            Change::Applied(secret) | Change::Found(secret) => {
                let name = name_of(&secret);
                if entries.get(&name).is_some_and(|entry| entry.version != secret.resource_version()) {
                    entries.remove(&name);
                }
            }
            Change::Deleted(secret) => drop(entries.remove(&name_of(&secret))),
            Change::Missing { name, .. } => drop(entries.remove(&name)),
            Change::Listed => {
                let listed = std::mem::take(&mut listed);
                entries.retain(|name, _| name.0 != namespace || listed.contains(&name.1));
            }
            Change::Broken => {}
        }
        if entries.len() != count {
            delegate_cache.wake.notify_one();
        }
    })
    .await;
}

/// Returns the reference to a user-provided password.
fn password_reference(user: &KafkaUser) -> Option<&SecretKey> {
    Some(&user.spec.authentication.as_ref()?.password.as_ref()?.value_from.secret_key_ref)
}

/// Creates or updates a user's Secret in the application's namespace. Returns its resourceVersion.
async fn sync_secret(
    executor: &Executor<'_>,
    order: &SecretRequest,
) -> Result<Result<String, Rejection>, Error> {
    let (user, client) = (&*order.original, &executor.context.client);
    let (namespace, name) = name_of(user);
    let api: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    let found = match with_timeout(api.get_opt(&name)).await {
        Err(Error::Refused(_)) => {
            obtain_secret_access(executor, &namespace).await?;
            with_timeout(api.get_opt(&name)).await?
        }
        found => found?,
    };
    let is_ours = |secret: &Secret| {
        let has = |label: &str, value: &str| secret.labels().get(label).is_some_and(|found| found == value);
        has(names::MANAGED_BY, MANAGER) && has(names::COMPONENT, CONNECTION_COMPONENT)
    };
    if let Some(foreign) = found.as_ref().filter(|found| !is_ours(found)) {
        return Err(name_taken(foreign, "KafkaUser"));
    }

    let sources: Api<Secret> = Api::namespaced(client.clone(), &executor.delegate_cache.cluster.0);
    let source = match &order.source {
        Some(source) => with_timeout(sources.get(source)).await?,
        None => Secret::default(),
    };
    let bytes = |(key, text): (&str, String)| (key.to_owned(), ByteString(text.into_bytes()));
    let mut data = source.data.clone().unwrap_or_default();
    data.extend(order.settings.iter().cloned().map(bytes));
    let mut login = BTreeMap::new();
    let kind = user.spec.authentication.as_ref().map(|how| how.kind);
    if matches!(kind, Some(UserAuthenticationType::ScramSha256 | UserAuthenticationType::ScramSha512)) {
        let password = match choose_password(executor.context, &api, user, found.as_ref(), &source).await? {
            Ok(password) => password,
            Err(rejection) => return Ok(Err(rejection)),
        };
        login.extend([(JAAS, jaas_config(&user.user_name(), &password)), (PASSWORD, password)].map(bytes));
        data.extend(login.clone());
    }

    let version = put(executor.context, &api, user, found, data).await?;
    let has = |(key, value): (&String, &ByteString)| {
        source.data.as_ref().and_then(|all| all.get(key)) == Some(value)
    };
    if !login.iter().all(has) {
        executor.context.may_write()?;
        let patch = json!({ "metadata": { "resourceVersion": source.resource_version() }, "data": login });
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        with_timeout(sources.patch(&source.name_any(), &parameters, &Patch::Merge(patch))).await?;
    }
    Ok(Ok(version))
}

/// Creates the RoleBinding that gives the operator access to Secrets in an application's namespace. Its owner
/// is the Namespace and not a KafkaUser, because it must outlive any single user.
async fn obtain_secret_access(executor: &Executor<'_>, namespace: &str) -> Result<(), Error> {
    let Some(found) = executor.inputs.namespaces.all.get(namespace) else { return Ok(()) };
    let reference = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Namespace".to_owned(),
        name: namespace.to_owned(),
        uid: found.uid.clone(),
        ..OwnerReference::default()
    };
    let owner = Owner { namespace: namespace.to_owned(), cluster: "kafkausers".to_owned(), reference };
    rbac::obtain(executor.context, &owner).await
}

/// Returns the user's password. `api` is for the application's namespace, so Secrets of other namespaces
/// cannot be referenced.
async fn choose_password(
    context: &Context,
    api: &Api<Secret>,
    user: &KafkaUser,
    found: Option<&Secret>,
    source: &Secret,
) -> Result<Result<String, Rejection>, Error> {
    let read = |secret: &Secret, key: &str| {
        read_password(secret, key, user, Some(source))
            .map_err(|message| Rejection::new(Reason::PasswordNotFound, message))
            .transpose()
    };
    let (namespace, own) = name_of(user);
    if let Some(SecretKey { name, key }) = password_reference(user) {
        // Validate the name, because it becomes part of an API path.
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
            && name.starts_with(|first: char| first.is_ascii_alphanumeric());
        let secret = if is_name { with_timeout(api.get_opt(name)).await? } else { None };
        return Ok(secret.and_then(|secret| read(&secret, key)).unwrap_or_else(|| {
            let message = format!(
                "the namespace {namespace} has no Secret {name} with a value for the key {key}: create \
                     it"
            );
            Err(Rejection::new(Reason::PasswordNotFound, message))
        }));
    }
    if found.is_none() && user.status.as_ref().is_some_and(|status| status.secret.is_some()) {
        // The Secret existed and was deleted, which is how a user asks for a new password. Before generating
        // one, check that the Secret was not simply garbage collected along with its KafkaUser.
        let users: Api<KafkaUser> = Api::namespaced(context.client.clone(), &namespace);
        let now = with_timeout(users.get_metadata(&own)).await?;
        if now.uid() != user.uid() || now.metadata.deletion_timestamp.is_some() {
            return Err(Error::Conflict);
        }
        return Ok(Ok(Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH)));
    }
    let known = found.and_then(|found| read(found, PASSWORD)).or_else(|| read(source, PASSWORD));
    known.ok_or(Error::Conflict)
}

/// Writes the Secret with this content and the user as its owner. Other labels and annotations are kept.
async fn put(
    context: &Context,
    api: &Api<Secret>,
    user: &KafkaUser,
    found: Option<Secret>,
    data: BTreeMap<String, ByteString>,
) -> Result<String, Error> {
    let mut secret = found.clone().unwrap_or_default();
    let labels =
        [(names::COMPONENT, CONNECTION_COMPONENT), (names::APP_NAME, "milena"), (names::MANAGED_BY, MANAGER)];
    secret.labels_mut().extend(labels.map(|(label, value)| (label.to_owned(), value.to_owned())));
    secret.metadata.name = Some(user.name_any());
    let owner =
        user.controller_owner_ref(&()).map(|owner| OwnerReference { block_owner_deletion: None, ..owner });
    secret.metadata.owner_references = Some(owner.into_iter().collect());
    secret.data = Some(data);
    if found.as_ref() != Some(&secret) {
        context.may_write()?;
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        secret = match found {
            Some(_) => with_timeout(api.replace(&user.name_any(), &parameters, &secret)).await?,
            None => with_timeout(api.create(&parameters, &secret)).await?,
        };
    }
    Ok(secret.resource_version().unwrap_or_default())
}
