//! A user's Secret in the namespace of its original: what the delegate logs in with, and where.
//!
//! A password belongs to that namespace: one that is brought, or written into the Secret, goes to the delegate's Secret.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Config;
use kube::{Api, Resource as _, ResourceExt as _};
use milena_crds::user::{SecretKey, UserAuthenticationType};
use milena_crds::{KafkaUser, names};
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::json;
use tokio::task::AbortHandle;

use super::connection::Settings;
use super::plan::Refusal;
use super::write::Shell;
use crate::api::{MANAGER, within};
use crate::context::Context;
use crate::delegates::registry::{Books, lock};
use crate::error::Error;
use crate::ownership::Owner;
use crate::secrets::{rbac, text};
use crate::users::jaas_config;
use crate::watch::{Change, ObjectName, Watch, deliver, name_of};

/// What these Secrets are for: their label.
pub const COMPONENT: &str = "connection";
const PASSWORD: &str = "password";
const JAAS: &str = "sasl.jaas.config";
/// Characters of a new password: 190 random bits.
const PASSWORD_LENGTH: usize = 32;
/// How soon it is looked again at what stood in the way.
const SOON: Duration = Duration::from_secs(15);
/// The same for passwords that users have brought, whose Secrets are not watched.
const LATER: Duration = Duration::from_secs(300);

/// A Secret that is to be given.
#[derive(Debug)]
pub struct Order {
    /// For which user.
    pub original: Arc<KafkaUser>,
    /// The Secret of the delegate, if it has one.
    pub source: Option<String>,
    /// Where and how the user connects.
    pub settings: Settings,
    /// A hash of all that the Secret follows from.
    pub stamp: u64,
}

/// What came of an order.
#[derive(Clone, Debug)]
pub struct Given {
    /// The order's stamp.
    pub stamp: u64,
    /// Why there is no Secret, if there is none.
    pub outcome: Result<(), Refusal>,
}

/// What is remembered of an order, until the Secret changes or the time is up.
#[derive(Default)]
struct Entry {
    /// None while the order is carried out, and where that has failed.
    given: Option<Given>,
    /// The Secret's resourceVersion.
    version: Option<String>,
    again: Option<Instant>,
}

type Entries = Arc<Mutex<HashMap<ObjectName, Entry>>>;

/// The Secrets that the users of one cluster were given, with a watch in each of their namespaces.
pub struct Handouts {
    books: Arc<Books>,
    entries: Entries,
    watches: HashMap<String, AbortOnDrop>,
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Handouts {
    /// None so far.
    pub fn new(books: Arc<Books>) -> Self {
        Self { books, entries: Entries::default(), watches: HashMap::new() }
    }

    /// What came of the orders that still count.
    pub fn given(&self) -> HashMap<ObjectName, Given> {
        lock(&self.entries)
            .iter()
            .filter_map(|(name, entry)| Some((name.clone(), entry.given.clone()?)))
            .collect()
    }

    /// Whether one is to be looked at again.
    pub fn is_due(&self) -> bool {
        lock(&self.entries).values().any(Entry::is_due)
    }

    /// Forgets what is due or no longer wanted, and watches the namespaces of the rest.
    pub fn refresh<'a>(&mut self, context: &Context, wanted: impl Iterator<Item = &'a ObjectName>) {
        let wanted: HashSet<&ObjectName> = wanted.collect();
        let namespaces: HashSet<&String> = wanted.iter().map(|name| &name.0).collect();
        self.watches.retain(|namespace, _| namespaces.contains(namespace));
        let mut entries = lock(&self.entries);
        entries.retain(|name, entry| wanted.contains(name) && !entry.is_due());
        for ((namespace, _), _) in entries.iter().filter(|(_, entry)| entry.version.is_some()) {
            self.watches.entry(namespace.clone()).or_insert_with(|| {
                let (books, entries) = (Arc::clone(&self.books), Arc::clone(&self.entries));
                AbortOnDrop(
                    tokio::spawn(watch(context.clone(), namespace.clone(), books, entries)).abort_handle(),
                )
            });
        }
    }

    /// Carries out an order.
    pub async fn give(&self, shell: &Shell<'_>, order: &Order) -> Result<(), Error> {
        let name = name_of(&*order.original);
        // The watch takes this out where the Secret changes meanwhile, and the order is then carried out again.
        lock(&self.entries).insert(name.clone(), Entry::default());
        let made = match make(shell, order).await {
            Err(Error::Refused(why)) => Err(Refusal::new("SecretNotMade", why)),
            other => other?,
        };
        let wait = if made.is_err() { Some(SOON) } else { brought(&order.original).map(|_| LATER) };
        let entry = Entry {
            version: made.clone().ok(),
            given: Some(Given { stamp: order.stamp, outcome: made.map(drop) }),
            again: wait.map(|wait| Instant::now() + wait),
        };
        lock(&self.entries).entry(name).and_modify(|under_way| *under_way = entry);
        self.books.wake.notify_one();
        Ok(())
    }
}

impl Entry {
    fn is_due(&self) -> bool {
        self.again.is_some_and(|again| again <= Instant::now())
    }
}

/// Forgets each order whose Secret is changed or deleted.
async fn watch(context: Context, namespace: String, books: Arc<Books>, entries: Entries) {
    let made = format!("{}={MANAGER},{}={COMPONENT}", names::MANAGED_BY, names::COMPONENT);
    let watch: Watch<PartialObjectMeta<Secret>> = Watch {
        api: Api::namespaced(context.client.clone(), &namespace),
        config: Config::default().labels(&made),
        resource: "secrets".to_owned(),
        cluster_of: |_| Some(String::new()),
        may_be_refused: true,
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
            books.wake.notify_one();
        }
    })
    .await;
}

/// Where a user's own password is.
fn brought(user: &KafkaUser) -> Option<&SecretKey> {
    Some(&user.spec.authentication.as_ref()?.password.as_ref()?.value_from.secret_key_ref)
}

/// Makes the Secret, or brings it up to date. Answers with its resourceVersion.
async fn make(shell: &Shell<'_>, order: &Order) -> Result<Result<String, Refusal>, Error> {
    let (user, client) = (&*order.original, &shell.context.client);
    let (namespace, name) = name_of(user);
    let api: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    let found = match within(api.get_opt(&name)).await {
        Err(Error::Refused(_)) => {
            obtain_right(shell, &namespace).await?;
            within(api.get_opt(&name)).await?
        }
        found => found?,
    };
    let is_ours = |secret: &Secret| {
        let has = |label: &str, value: &str| secret.labels().get(label).is_some_and(|found| found == value);
        has(names::MANAGED_BY, MANAGER) && has(names::COMPONENT, COMPONENT)
    };
    if found.as_ref().is_some_and(|found| !is_ours(found)) {
        let why = format!(
            "the Secret {name} exists and is not the operator's: delete it, or give the user another name"
        );
        return Err(Error::Refused(why));
    }

    let sources: Api<Secret> = Api::namespaced(client.clone(), &shell.books.cluster.0);
    let source = match &order.source {
        Some(source) => within(sources.get(source)).await?,
        None => Secret::default(),
    };
    let bytes = |(key, text): (&str, String)| (key.to_owned(), ByteString(text.into_bytes()));
    let mut data = source.data.clone().unwrap_or_default();
    data.extend(order.settings.iter().cloned().map(bytes));
    let mut login = BTreeMap::new();
    let kind = user.spec.authentication.as_ref().map(|how| how.kind);
    if matches!(kind, Some(UserAuthenticationType::ScramSha256 | UserAuthenticationType::ScramSha512)) {
        let password = match choose_password(shell.context, &api, user, found.as_ref(), &source).await? {
            Ok(password) => password,
            Err(refusal) => return Ok(Err(refusal)),
        };
        login.extend([(JAAS, jaas_config(&user.user_name(), &password)), (PASSWORD, password)].map(bytes));
        data.extend(login.clone());
    }

    let version = put(shell.context, &api, user, found, data).await?;
    let has = |(key, value): (&String, &ByteString)| {
        source.data.as_ref().and_then(|all| all.get(key)) == Some(value)
    };
    if !login.iter().all(has) {
        shell.context.may_write()?;
        let patch = json!({ "metadata": { "resourceVersion": source.resource_version() }, "data": login });
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        within(sources.patch(&source.name_any(), &parameters, &Patch::Merge(patch))).await?;
    }
    Ok(Ok(version))
}

/// The right to Secrets lasts as long as the namespace: its users come and go.
async fn obtain_right(shell: &Shell<'_>, namespace: &str) -> Result<(), Error> {
    let Some(found) = shell.scene.namespaces.all.get(namespace) else { return Ok(()) };
    let reference = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Namespace".to_owned(),
        name: namespace.to_owned(),
        uid: found.uid.clone(),
        ..OwnerReference::default()
    };
    let owner = Owner { namespace: namespace.to_owned(), cluster: "kafkausers".to_owned(), reference };
    rbac::obtain(shell.context, &owner).await
}

/// The password that a user is to have. `api` is of the original's namespace: no other's Secrets can be named.
async fn choose_password(
    context: &Context,
    api: &Api<Secret>,
    user: &KafkaUser,
    found: Option<&Secret>,
    source: &Secret,
) -> Result<Result<String, Refusal>, Error> {
    // Editors leave the end of a line.
    let read = |secret: &Secret, key: &str| {
        let text = text(secret, key)?;
        Some(text.trim_end_matches(['\r', '\n']).to_owned()).filter(|password| !password.is_empty())
    };
    let (namespace, own) = name_of(user);
    if let Some(SecretKey { name, key }) = brought(user) {
        // The name becomes part of a path.
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
            && name.starts_with(|first: char| first.is_ascii_alphanumeric());
        let secret = if is_name { within(api.get_opt(name)).await? } else { None };
        return Ok(secret.and_then(|secret| read(&secret, key)).ok_or_else(|| {
            let message =
                format!("the namespace {namespace} has no Secret {name} with a text under {key}: make it");
            Refusal::new("PasswordNotFound", message)
        }));
    }
    if found.is_none() && user.status.as_ref().is_some_and(|status| status.secret.is_some()) {
        // To delete the Secret asks for a new password, unless it went with its KafkaUser.
        let users: Api<KafkaUser> = Api::namespaced(context.client.clone(), &namespace);
        let now = within(users.get_metadata(&own)).await?;
        if now.uid() != user.uid() || now.metadata.deletion_timestamp.is_some() {
            return Err(Error::Conflict);
        }
        return Ok(Ok(Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH)));
    }
    let known = found.and_then(|found| read(found, PASSWORD)).or_else(|| read(source, PASSWORD));
    known.map(Ok).ok_or(Error::Conflict)
}

/// Gives the Secret this content, and the user as its owner. Labels and annotations of others stay.
async fn put(
    context: &Context,
    api: &Api<Secret>,
    user: &KafkaUser,
    found: Option<Secret>,
    data: BTreeMap<String, ByteString>,
) -> Result<String, Error> {
    let mut secret = found.clone().unwrap_or_default();
    let labels = [(names::COMPONENT, COMPONENT), (names::APP_NAME, "milena"), (names::MANAGED_BY, MANAGER)];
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
            Some(_) => within(api.replace(&user.name_any(), &parameters, &secret)).await?,
            None => within(api.create(&parameters, &secret)).await?,
        };
    }
    Ok(secret.resource_version().unwrap_or_default())
}
