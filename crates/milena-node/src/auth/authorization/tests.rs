use std::{collections::BTreeSet, path::Path, sync::atomic::AtomicUsize};

use futures::FutureExt as _;
use milena_auth::acl::{AccessReview, AclPatternType, AclPermission, Binding};
use milena_cluster_protocol::Member;
use milena_control::users::{AclChanges, UserEdit, new_spec};
use milena_coordinators::groups::consumer::Viewer as _;
use milena_crds::{KafkaUser, KafkaUserSpec, user::Authorization};

use super::*;
use crate::auth::Requester;

const READ: AclOperation = AclOperation::Read;
const TOPIC: AclResourceType = AclResourceType::Topic;

fn peer(principal: Principal) -> Arc<Requester> {
    let peer = Peer::new(([127, 0, 0, 1], 1000).into(), ([127, 0, 0, 1], 9092).into());
    peer.principal.store(Arc::new(principal));
    Requester::new(Arc::new(peer))
}

fn users(spec: KafkaUserSpec) -> Arc<Users> {
    let super_users = vec!["root".to_owned(), "User:CN=admin".to_owned()];
    let authorization = Authorization { super_users, ..Authorization::default() };
    let mut users = Users { authorization: Some(Arc::new(authorization)), ..Users::default() };
    users.apply(&KafkaUser::new("alice", spec));
    Arc::new(users)
}

fn alice(topics: &[&str]) -> Arc<Users> {
    let binding = |topic: &&str| Binding {
        kind: TOPIC,
        name: (*topic).to_owned(),
        pattern: AclPatternType::Literal,
        user: "alice".to_owned(),
        host: "*".to_owned(),
        operation: READ,
        permission: AclPermission::Allow,
    };
    let mut spec = new_spec("demo", "alice", "alice");
    UserEdit::Acls(AclChanges { add: topics.iter().map(binding).collect(), remove: Vec::new() })
        .apply(&mut spec);
    users(spec)
}

#[test]
fn everything_is_allowed_until_authorization_is_enabled() {
    let authorizer = Authorizer::default();
    let peer = peer(Principal::anonymous());
    assert!(peer.rights(&authorizer).is_unrestricted());
    authorizer.follow(&alice(&[]), false);
    assert!(!peer.rights(&authorizer).allow(READ, TOPIC, "orders"));
    authorizer.follow(&Arc::default(), false);
    assert!(peer.rights(&authorizer).allow(READ, TOPIC, "orders"));
}

#[test]
fn permissions_are_cached_until_acls_change() {
    let authorizer = Authorizer::default();
    authorizer.follow(&alice(&["orders"]), false);
    let peer = peer(Principal::user("alice"));
    let before = peer.rights(&authorizer);
    assert!(before.allow(READ, TOPIC, "orders") && !before.allow(READ, TOPIC, "others"));
    assert_eq!(peer.rights(&authorizer).stamp(), before.stamp());
    authorizer.follow(&alice(&["others"]), false);
    let after = peer.rights(&authorizer);
    assert!(after.stamp() != before.stamp() && !after.allow(READ, TOPIC, "orders"));
    // Re-authenticating as another user changes the permissions.
    peer.peer.principal.store(Arc::new(Principal::user("bob")));
    assert!(!peer.rights(&authorizer).allow(READ, TOPIC, "others"));
}

#[test]
fn super_users_and_brokers_may_do_everything() {
    let authorizer = Authorizer::default();
    authorizer.follow(&alice(&[]), false);
    for name in ["root", "CN=admin"] {
        assert!(peer(Principal::user(name)).rights(&authorizer).allow(READ, TOPIC, "orders"), "{name}");
    }
    let broker = peer(Principal::anonymous());
    assert!(!broker.rights(&authorizer).is_unrestricted());
    broker.peer.member.set(Member::Broker(1)).unwrap();
    assert!(broker.rights(&authorizer).is_unrestricted());
}

#[test]
fn resource_without_acls_can_be_open_to_everyone() {
    let authorizer = Authorizer::default();
    authorizer.follow(&alice(&["orders"]), true);
    let permissions = peer(Principal::user("bob")).rights(&authorizer);
    assert!(permissions.allow(READ, TOPIC, "others") && !permissions.allow(READ, TOPIC, "orders"));
}

/// Returns a fake authorizer that allows reading the topic in `allows`, and counts reviews in `count`.
fn kubernetes(
    folder: &Path,
    allows: Arc<ArcSwapOption<String>>,
    count: Arc<AtomicUsize>,
) -> Arc<RbacAuthorizer> {
    let reviewer = move |principal: &Principal, question: &AccessReview| {
        count.fetch_add(1, Ordering::Relaxed);
        let topic =
            allows.load().as_ref().is_some_and(|topic| question.name.as_deref() == Some(topic.as_str()));
        let allowed = topic && question.operation == READ && principal.groups() == ["system:authenticated"];
        async move { Ok(allowed) }.boxed()
    };
    RbacAuthorizer::with(Arc::new(reviewer), folder)
}

#[tokio::test(start_paused = true)]
async fn access_reviews_are_cached_and_refreshed() {
    let (allows, count) = (Arc::new(ArcSwapOption::empty()), Arc::new(AtomicUsize::new(0)));
    allows.store(Some(Arc::new("orders".to_owned())));
    let authorizer = Authorizer::default();
    authorizer.follow(&alice(&[]), false);
    let folder = tempfile::tempdir().unwrap();
    let api_server = kubernetes(folder.path(), allows.clone(), count.clone());
    authorizer.ask_kubernetes(api_server.clone());
    tokio::spawn(api_server.keep_fresh());
    let account = Principal::user("system:serviceaccount:shop:orders");
    let peer = peer(account.clone().in_groups(vec!["system:authenticated".to_owned()]));
    let permissions = peer.rights(&authorizer);
    assert!(!permissions.allow(READ, TOPIC, "orders"), "not known yet");
    for _ in 0..3 {
        permissions.review_access(READ, TOPIC, ["orders", "others"]).await;
        assert!(permissions.allow(READ, TOPIC, "orders") && !permissions.allow(READ, TOPIC, "others"));
    }
    assert_eq!(count.load(Ordering::Relaxed), 3, "one review for all topics and one per name");
    let granted = authorizer.granted();
    assert_eq!(granted.len(), 1, "as kafka-acls.sh shows it: {granted:?}");
    assert_eq!((granted[0].name.as_str(), granted[0].operation), ("orders", READ));
    let stamp = permissions.stamp();
    allows.store(None);
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    let permissions = peer.rights(&authorizer);
    assert!(permissions.stamp() != stamp);
    permissions.review_access(READ, TOPIC, ["orders"]).await;
    assert!(!permissions.allow(READ, TOPIC, "orders"), "the grant is revoked within a minute");
    // A principal that did not authenticate through Kubernetes never gets an RBAC access review, even if it
    // has a ServiceAccount's name.
    let before = count.load(Ordering::Relaxed);
    let permissions = super::tests::peer(account).rights(&authorizer);
    permissions.review_access(READ, TOPIC, ["orders"]).await;
    assert!(!permissions.allow(READ, TOPIC, "orders"));
    assert_eq!(count.load(Ordering::Relaxed), before);
}

/// Simulates a broker start while the API server is up or down.
fn started(folder: &Path, decisions: bool) -> (Authorizer, Arc<RbacAuthorizer>) {
    let authorizer = Authorizer::default();
    authorizer.follow(&alice(&[]), false);
    let reviewer = move |_: &Principal, question: &AccessReview| {
        let allowed = question.name.as_deref() == Some("orders");
        async move { decisions.then_some(allowed).ok_or_else(|| "away".to_owned()) }.boxed()
    };
    let api_server = RbacAuthorizer::with(Arc::new(reviewer), folder);
    authorizer.ask_kubernetes(api_server.clone());
    (authorizer, api_server)
}

#[tokio::test]
async fn topics_matched_by_a_group_are_reviewed() {
    let folder = tempfile::tempdir().unwrap();
    let (authorizer, _api_server) = started(folder.path(), true);
    let account = Principal::user("system:serviceaccount:shop:orders");
    let permissions = peer(account.in_groups(vec!["system:authenticated".to_owned()])).rights(&authorizer);
    let mut found = BTreeSet::from(["orders", "others"].map(str::to_owned));
    // Call `keep_visible` on a blocking thread, as the group coordinator does.
    let visible = tokio::task::spawn_blocking(move || {
        permissions.keep_visible(&mut found);
        found
    });
    assert_eq!(visible.await.unwrap(), BTreeSet::from(["orders".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn saved_grants_apply_when_api_server_is_down_at_start() {
    let folder = tempfile::tempdir().unwrap();
    let account = Principal::user("system:serviceaccount:shop:orders");
    let peer = || peer(account.clone().in_groups(vec!["system:authenticated".to_owned()]));
    let (authorizer, api_server) = started(folder.path(), true);
    let permissions = peer().rights(&authorizer);
    permissions.review_access(READ, TOPIC, ["orders", "others"]).await;
    assert!(permissions.allow(READ, TOPIC, "orders"));
    let keeping = tokio::spawn(api_server.keep_fresh());
    let is_kept = || folder.path().join("last-known-rights").exists();
    while !is_kept() {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    keeping.abort();

    let (authorizer, _) = started(folder.path(), false);
    for _ in 0..2 {
        let permissions = peer().rights(&authorizer);
        permissions.review_access(READ, TOPIC, ["orders", "others"]).await;
        assert!(permissions.allow(READ, TOPIC, "orders") && !permissions.allow(READ, TOPIC, "others"));
    }
}
