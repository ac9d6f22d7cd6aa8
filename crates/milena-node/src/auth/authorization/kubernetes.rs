//! Authorizes Kubernetes identities with RBAC. Access reviews run in the cluster's namespace, against virtual
//! resources that exist only for this purpose.

use std::{
    collections::HashMap,
    path::Path,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use k8s_openapi::api::authorization::v1::{
    LocalSubjectAccessReview, ResourceAttributes, SubjectAccessReviewSpec,
};
use kube::core::ObjectMeta;
use milena_auth::{
    Principal,
    acl::{
        AccessReview, AclOperation, AclPatternType, AclPermission, AclResourceType, Binding, CLUSTER_NAME,
        RbacCache,
    },
};
use parking_lot::{Mutex, RwLock};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tracing::{info, warn};

use super::saved_grants::SavedGrantsFile;
use crate::auth::ApiClient;

/// Name of the file that stores the last access review results. Apache Kafka ignores the file if it is later
/// started on the same data directory.
const FILE: &str = "last-known-rights";
/// API group of the virtual resources that RBAC rules for Kafka clients refer to.
const GROUP: &str = "kafka.milena.dev";
/// Maximum number of concurrent access reviews per user.
const MAX_CONCURRENT_REVIEWS: usize = 16;
/// Maximum number of resource names that get an access review in one request. List responses omit the
/// remaining names.
const MAX_NAMES_PER_REQUEST: usize = 1000;
/// Time limit for one access review. It allows for an overloaded API server, because clients need new reviews
/// after a failover.
const ACCESS_REVIEW_TIMEOUT: Duration = Duration::from_secs(8);
/// Time after a failed access review during which no further review is sent.
const ACCESS_REVIEW_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Interval between checks for cached results that need a refresh.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Runs an access review and returns whether the operation is allowed.
pub(crate) type Reviewer =
    Arc<dyn Fn(&Principal, &AccessReview) -> BoxFuture<'static, Result<bool, String>> + Send + Sync>;

/// The RBAC authorizer, with its cache of access review results.
pub struct RbacAuthorizer {
    reviewer: Reviewer,
    users: Mutex<HashMap<Arc<str>, Arc<RbacGrants>>>,
    /// The last known RBAC grants, which are saved on disk for use while the API server is unavailable.
    memory: SavedGrantsFile,
    begun: Instant,
    /// End of the backoff after a failed access review.
    backoff_until: Mutex<Option<Instant>>,
}

/// The cached RBAC results of one user.
pub(crate) struct RbacGrants {
    principal: Principal,
    decisions: RwLock<RbacCache>,
    /// Number of times that one of the user's cached RBAC results has changed.
    changes: AtomicU64,
    /// Lock that lets only one of the user's connections run access reviews at a time. The others usually
    /// need the same reviews, and then find the results in the cache.
    review_lock: tokio::sync::Mutex<()>,
    authorizer: Weak<RbacAuthorizer>,
}

impl std::fmt::Debug for RbacGrants {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Granted").field("principal", &self.principal).finish_non_exhaustive()
    }
}

impl RbacAuthorizer {
    /// Creates an authorizer that reviews access in `namespace` and saves the results in `folder`.
    pub fn new(client: ApiClient, namespace: &str, folder: &Path) -> Arc<RbacAuthorizer> {
        let namespace = namespace.to_owned();
        let reviewer = move |principal: &Principal, question: &AccessReview| {
            let (client, review) = (client.clone(), review(&namespace, principal, question));
            async move { Ok(client.review(&review).await?.status.is_some_and(|status| status.allowed)) }
                .boxed()
        };
        RbacAuthorizer::with(Arc::new(reviewer), folder)
    }

    /// Creates an authorizer with a custom reviewer.
    pub(crate) fn with(reviewer: Reviewer, folder: &Path) -> Arc<RbacAuthorizer> {
        Arc::new(RbacAuthorizer {
            reviewer,
            users: Mutex::default(),
            memory: SavedGrantsFile::of(folder.join(FILE)),
            begun: Instant::now(),
            backoff_until: Mutex::default(),
        })
    }

    /// Returns the cache entry of a user, creating it if needed.
    pub(super) fn granted_to(self: &Arc<Self>, principal: &Principal) -> Arc<RbacGrants> {
        let mut users = self.users.lock();
        if let Some(known) = users.get(principal.name()).filter(|known| known.principal == *principal) {
            return known.clone();
        }
        let granted = Arc::new(RbacGrants {
            principal: principal.clone(),
            decisions: RwLock::default(),
            changes: AtomicU64::new(0),
            review_lock: tokio::sync::Mutex::default(),
            authorizer: Arc::downgrade(self),
        });
        users.insert(Arc::from(principal.name()), granted.clone());
        granted
    }

    /// Runs an access review, or fails at once during the backoff after a failure.
    async fn review(&self, principal: &Principal, question: &AccessReview) -> Result<bool, String> {
        if self.backoff_until.lock().is_some_and(|until| Instant::now() < until) {
            return Err("backing off after a failed access review".to_owned());
        }
        let response = timeout(ACCESS_REVIEW_TIMEOUT, (self.reviewer)(principal, question)).await;
        let response = response
            .unwrap_or_else(|_| Err(format!("access review timed out after {ACCESS_REVIEW_TIMEOUT:?}")));
        *self.backoff_until.lock() = response.is_err().then(|| Instant::now() + ACCESS_REVIEW_RETRY_DELAY);
        response
    }

    /// Returns the cached grants of all connected users as ACL bindings.
    pub(crate) fn allowed(&self) -> Vec<Binding> {
        let users: Vec<Arc<RbacGrants>> = self.users.lock().values().cloned().collect();
        let of_user = |granted: Arc<RbacGrants>| {
            let allowed: Vec<AccessReview> = granted.decisions.read().allowed().collect();
            allowed.into_iter().map(move |question| binding(granted.principal.name(), &question))
        };
        users.into_iter().flat_map(of_user).collect()
    }

    /// Refreshes the cached RBAC results of connected users and evicts those of other users. Never returns.
    pub async fn keep_fresh(self: Arc<Self>) {
        let mut looks = interval(REFRESH_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_away = false;
        loop {
            looks.tick().await;
            let users: Vec<Arc<RbacGrants>> = {
                let mut users = self.users.lock();
                users.retain(|_, granted| Arc::strong_count(granted) > 1);
                users.values().cloned().collect()
            };
            let now = self.begun.elapsed();
            let due = users.iter().flat_map(|granted| {
                if granted.decisions.write().forget(now) {
                    granted.changes.fetch_add(1, Ordering::Release);
                }
                let due = granted.decisions.read().due(now);
                due.into_iter().map(move |question| (granted.clone(), question))
            });
            let due: Vec<_> = due.collect();
            let count = due.len();
            let decisions = stream::iter(due)
                .map(|(granted, question)| async move { granted.run_review(&question).await });
            let errors: Vec<String> = decisions
                .buffer_unordered(MAX_CONCURRENT_REVIEWS)
                .filter_map(|response| async move { response.err() })
                .collect()
                .await;
            match errors.first() {
                Some(error) if !is_away => {
                    is_away = true;
                    warn!(%error, "cannot refresh Kubernetes RBAC permissions; using cached results");
                }
                None if is_away && count > 0 => {
                    is_away = false;
                    info!("RBAC access reviews are working again");
                }
                _ => {}
            }
            self.memory.keep().await;
        }
    }
}

impl RbacGrants {
    /// Returns the number of times that one of the user's cached RBAC results has changed.
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Returns whether an operation is allowed, or `None` if no result is cached.
    pub(super) fn allows(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> Option<bool> {
        self.decisions.read().may(operation, kind, name)
    }

    /// Asks Kubernetes whether the operation is allowed on all resources of the type and, if it is not, on
    /// each of `names`.
    pub(super) async fn review_access(
        &self,
        operation: AclOperation,
        kind: AclResourceType,
        names: Vec<Arc<str>>,
    ) {
        let Some(authorizer) = self.authorizer.upgrade() else { return };
        let _turn = self.review_lock.lock().await;
        self.decisions.write().need(operation, kind, authorizer.begun.elapsed());
        let of_all = self.decisions.read().open_of_all(operation, kind);
        self.run_reviews(of_all).await;
        let of_some: Vec<AccessReview> = {
            let decisions = self.decisions.read();
            let names = names.iter().take(MAX_NAMES_PER_REQUEST);
            names.flat_map(|name| decisions.open_of_one(operation, kind, name)).collect()
        };
        self.run_reviews(of_some).await;
    }

    async fn run_reviews(&self, questions: Vec<AccessReview>) {
        let decisions =
            stream::iter(questions).map(|question| async move { self.run_review(&question).await });
        // A failed review leaves no result, so the operation is denied until a review succeeds.
        decisions.buffer_unordered(MAX_CONCURRENT_REVIEWS).for_each(|_| async {}).await;
    }

    async fn run_review(&self, question: &AccessReview) -> Result<(), String> {
        let authorizer = self.authorizer.upgrade().ok_or("the broker is shutting down")?;
        let (memory, user) = (&authorizer.memory, self.principal.name());
        let response = authorizer.review(&self.principal, question).await;
        let allowed = match response {
            Ok(allowed) => {
                memory.note(user, question, allowed);
                allowed
            }
            Err(_) if memory.allows(user, question) => true,
            Err(error) => return Err(error),
        };
        if self.decisions.write().note(question, allowed, authorizer.begun.elapsed()) {
            self.changes.fetch_add(1, Ordering::Release);
        }
        response.map(|_| ())
    }
}

/// Converts an RBAC grant to the equivalent ACL binding.
fn binding(user: &str, question: &AccessReview) -> Binding {
    let name = match (&question.name, question.kind) {
        (Some(name), _) => name,
        (None, AclResourceType::Cluster) => CLUSTER_NAME,
        (None, _) => "*",
    };
    Binding {
        kind: question.kind,
        name: name.to_owned(),
        pattern: AclPatternType::Literal,
        user: user.to_owned(),
        host: "*".to_owned(),
        operation: question.operation,
        permission: AclPermission::Allow,
    }
}

fn review(namespace: &str, principal: &Principal, question: &AccessReview) -> LocalSubjectAccessReview {
    let attributes = ResourceAttributes {
        group: Some(GROUP.to_owned()),
        resource: Some(resource(question.kind).to_owned()),
        verb: Some(format!("{:?}", question.operation).to_lowercase()),
        name: question.name.as_deref().map(str::to_owned),
        namespace: Some(namespace.to_owned()),
        ..ResourceAttributes::default()
    };
    LocalSubjectAccessReview {
        metadata: ObjectMeta { namespace: Some(namespace.to_owned()), ..ObjectMeta::default() },
        spec: SubjectAccessReviewSpec {
            user: Some(principal.name().to_owned()),
            groups: Some(principal.groups().to_vec()),
            resource_attributes: Some(attributes),
            ..SubjectAccessReviewSpec::default()
        },
        status: None,
    }
}

/// Returns the resource name that Roles use for a resource type.
fn resource(kind: AclResourceType) -> &'static str {
    match kind {
        AclResourceType::Topic => "topics",
        AclResourceType::Group => "groups",
        AclResourceType::Cluster => "clusters",
        AclResourceType::TransactionalId => "transactionalids",
    }
}
