//! Mirrors groups and transactions. While a mirror's source cluster serves the topics, this broker's
//! coordinators proxy requests to the source's coordinators, and write each result to their own logs before
//! they respond to the client. They thus already have most of the state, and a cutover has little more to
//! copy than the latest offsets. The decisions about transactions are in `milena_mirror::transactions`.
//!
//! | module | subject |
//! |---|---|
//! | `link` | connections to the source's coordinators |
//! | `members`, `streams`, `offsets`, `transactions` | proxied requests |
//! | `follow` | the mirror's task, phase by phase |
//! | `follow_groups`, `follow_transactions`, `write_back_offsets`, `share_groups` | the state that the task compares with the source |
//! | `commits`, `outcome`, `anchors`, `local_offsets` | commits that span both clusters |
//! | `carry`, `open_transactions`, `after_cutover` | transactions that stay open across a cutover |

mod after_cutover;
mod anchors;
mod carry;
mod commits;
mod follow;
mod follow_groups;
mod follow_transactions;
mod link;
mod local_offsets;
mod members;
mod offsets;
mod open_transactions;
mod outcome;
mod probes;
mod share_groups;
mod streams;
mod transactions;
mod verify_offsets;
mod write_back_offsets;

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use kafka_protocol::{ResponseError, protocol::StrBytes};
use milena_control::cluster::ClusterImage;
use milena_coordinators::{groups, transactions::Error as TransactionError};
use milena_coordinators_io::Coordinators;
use milena_crds::mirror::{MirrorPlan, Phase};
use milena_mirror::coordinators::Stage;
use milena_node::node::Node;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub(crate) use carry::carry_transactions;
pub(crate) use follow::follow;
use link::CoordinatorLink;
pub use offsets::InTransaction;

/// Maximum time that a request waits for a cutover before it gets a retriable error. Clients time out after
/// 30 s.
const MAX_HOLD: Duration = Duration::from_secs(20);
/// Polling interval while a request waits for a cutover or for the mirror's task to start. The task starts
/// shortly after the mirror appears in the metadata image, and no notification signals that.
const LINK_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Proxies group and transaction requests to the sources of mirrors.
pub struct CoordinatorProxy {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    /// The connections to each source's coordinators, by mirror name. The references are weak because each
    /// mirror's task owns its connections.
    links: Mutex<BTreeMap<String, Weak<CoordinatorLink>>>,
    /// Caches which mirrors still have partitions that follow their source, together with the metadata image
    /// that this was computed from.
    followed: Mutex<(Weak<ClusterImage>, FollowingByMirror)>,
}

/// By mirror name, whether any of the mirror's partitions still copies records from the source. Mirrors
/// without partitions are omitted.
type FollowingByMirror = BTreeMap<Arc<str>, bool>;

/// Why a request has no response from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotProxied {
    /// The request is not sent to the source. This cluster's own coordinator must handle it.
    Here,
    /// The client gets this error code.
    Failed(i16),
}

/// The type of a coordinator. The values are the key types of FindCoordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum CoordinatorKind {
    Group = 0,
    Transaction = 1,
}

/// The error that makes clients look up their coordinator and retry.
const UNAVAILABLE: NotProxied = NotProxied::Failed(groups::Error::CoordinatorNotAvailable as i16);

impl From<groups::Error> for NotProxied {
    fn from(error: groups::Error) -> Self {
        NotProxied::Failed(error.code())
    }
}

impl From<TransactionError> for NotProxied {
    fn from(error: TransactionError) -> Self {
        NotProxied::Failed(error.code())
    }
}

impl From<ResponseError> for NotProxied {
    fn from(error: ResponseError) -> Self {
        NotProxied::Failed(error.code())
    }
}

/// Returns the response to a proxied request, or `None` if this cluster must handle the request itself.
/// `failed` builds an error response.
pub fn proxied_response<T>(passed: Result<T, NotProxied>, failed: impl FnOnce(i16) -> T) -> Option<T> {
    match passed {
        Ok(response) => Some(response),
        Err(NotProxied::Failed(code)) => Some(failed(code)),
        Err(NotProxied::Here) => None,
    }
}

/// Works like [`proxied_response`], but converts an error code to a group coordinator error.
pub fn group_outcome<T>(passed: Result<T, NotProxied>) -> Option<Result<T, groups::Error>> {
    proxied_response(passed.map(Ok), |code| {
        Err(groups::Error::from_code(code).unwrap_or(groups::Error::UnknownServerError))
    })
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Returns the plan (desired state) of the mirror that selects a group or transactional id and is not cut
/// over. If several mirrors match, the first by name wins.
fn plan_of<'a>(image: &'a ClusterImage, kind: CoordinatorKind, key: &str) -> Option<&'a MirrorPlan> {
    image.mirrors.values().find(|plan| plan.phase != Phase::Here && names(plan, kind, key))
}

fn names(plan: &MirrorPlan, kind: CoordinatorKind, key: &str) -> bool {
    match kind {
        CoordinatorKind::Group => plan.groups.matches(key),
        CoordinatorKind::Transaction => plan.transactional_ids.matches(key),
    }
}

impl CoordinatorProxy {
    /// Creates the proxy. It proxies nothing until a mirror's task runs.
    pub(crate) fn new(node: Arc<Node>, coordinators: Arc<Coordinators>) -> Arc<CoordinatorProxy> {
        let (links, followed) = Default::default();
        let relay = Arc::new(CoordinatorProxy { node, coordinators, links, followed });
        relay.coordinators.set_relay(Arc::downgrade(&relay) as Weak<CoordinatorProxy>);
        relay
    }

    /// Returns the connections to the source's coordinators through which to proxy a request. Fails unless
    /// this broker is the local coordinator of the group or transactional id. Waits while a cutover is in
    /// progress, and while the broker checks its leaderships after a freeze.
    async fn route(&self, kind: CoordinatorKind, key: &str) -> Result<Arc<CoordinatorLink>, NotProxied> {
        let link = self.find_link(kind, key).await?;
        match kind {
            CoordinatorKind::Group => self.coordinators.groups.check_here(key).await?,
            CoordinatorKind::Transaction => self.coordinators.transactions.check_here(key).await?,
        }
        Ok(link)
    }

    async fn find_link(&self, kind: CoordinatorKind, key: &str) -> Result<Arc<CoordinatorLink>, NotProxied> {
        if self.stage_of(kind, key).is_none() {
            return Err(NotProxied::Here);
        }
        let (deadline, mut changes) = (Instant::now() + MAX_HOLD, self.node.view_changes());
        while Instant::now() < deadline {
            match self.stage_of(kind, key).ok_or(NotProxied::Here)? {
                (Stage::Following | Stage::Draining, Some(link)) if link.mirror.fence.is_open() => {
                    return Ok(link);
                }
                _ => _ = timeout(LINK_CHECK_INTERVAL, changes.changed()).await,
            }
        }
        Err(UNAVAILABLE)
    }

    /// Returns the mirroring stage of a group or transactional id and the link to the source's coordinators,
    /// or `None` if no mirror applies to the id.
    fn stage_of(&self, kind: CoordinatorKind, key: &str) -> Option<(Stage, Option<Arc<CoordinatorLink>>)> {
        let image = &self.node.view().image;
        if let Some(plan) = plan_of(image, kind, key) {
            return Some((self.stage(image, plan), self.link(&plan.name)));
        }
        // A broker that started from its cached metadata, while the control plane was unreachable, may know
        // which partitions are mirrored but not which groups and transactional ids are. Requests must then
        // wait, because the mirror's source cluster may be coordinating their group or transaction.
        let lacks_plans = image.from_cache && image.mirrors.is_empty();
        let is_unsure =
            lacks_plans && self.with_partition_states(image, |all| all.values().any(|follows| *follows));
        is_unsure.then_some((Stage::Unsure, None))
    }

    fn link(&self, name: &str) -> Option<Arc<CoordinatorLink>> {
        self.links.lock().get(name)?.upgrade()
    }

    fn stage(&self, image: &Arc<ClusterImage>, plan: &MirrorPlan) -> Stage {
        Stage::of(plan.phase, self.with_partition_states(image, |all| all.get(&*plan.name) == Some(&false)))
    }

    /// Calls `look` with a map that says, for each mirror, whether any of its partitions still follows the
    /// source. Building the map scans all topics, so it is cached until the metadata image changes.
    fn with_partition_states(
        &self,
        image: &Arc<ClusterImage>,
        look: impl FnOnce(&FollowingByMirror) -> bool,
    ) -> bool {
        let (seen, followed) = &mut *self.followed.lock();
        if seen.as_ptr() != Arc::as_ptr(image) {
            (*seen, *followed) = (Arc::downgrade(image), followed_by_mirror(image));
        }
        look(followed)
    }
}

fn followed_by_mirror(image: &ClusterImage) -> FollowingByMirror {
    let mut followed = BTreeMap::new();
    for topic in image.topics.values() {
        let mut states = topic.partitions.iter().flatten().peekable();
        let Some(first) = states.peek() else { continue };
        if let Some(name) = topic.mirror.as_ref().or(first.mirror.as_ref()) {
            let follows = followed.entry(name.clone()).or_insert(false);
            *follows = *follows || states.any(|state| state.mirror.is_some());
        }
    }
    followed
}
