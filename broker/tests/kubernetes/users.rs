//! KafkaUsers in a real API server: changes made by clients, and RBAC authorization.

use std::sync::Arc;

use k8s_openapi::api::{
    core::v1::Secret,
    rbac::v1::{Role, RoleBinding},
};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kafka_protocol::ResponseError;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use milena_auth::{
    Principal,
    acl::{AclOperation, AclPatternType, AclPermission, AclResourceType, Binding, Verdict},
};
use milena_control::{
    ClusterAdmin as _,
    cluster::{ClusterImage, Users},
    quotas,
    quotas::{Quota, QuotaChanges, QuotaEntity, QuotaSubject},
    users::{AclChanges, CredentialEdit},
};
use milena_control_kubernetes::Kubernetes;
use milena_crds::{KafkaCluster, KafkaUser, credentials::ScramCredential, names, user::Authorization};
use milena_net::Peer;
use milena_node::auth::{
    Requester,
    authorization::{self, Authorizer},
};
use milena_test_support::control_plane;
use serde_json::json;

use crate::scene::{Scene, sees, wait_for};

const READ: AclOperation = AclOperation::Read;
const TOPIC: AclResourceType = AclResourceType::Topic;

fn binding() -> Binding {
    Binding {
        kind: TOPIC,
        name: "orders".to_owned(),
        pattern: AclPatternType::Prefix,
        user: "Alice".to_owned(),
        host: "*".to_owned(),
        operation: READ,
        permission: AclPermission::Allow,
    }
}

fn may_read(image: &ClusterImage) -> bool {
    let permissions = image.users.acls.of_user("Alice").rights([127, 0, 0, 1].into(), TOPIC, "orders-1");
    permissions.verdict(READ) == Verdict::Allowed
}

impl Scene {
    pub(crate) async fn users_are_objects(&self, broker: &Kubernetes) {
        let (users, object) = (self.api::<KafkaUser>(), names::object_name("Alice"));
        let add = AclChanges { add: vec![binding()], remove: Vec::new() };
        broker.alter_acls("Alice", add).await.unwrap();
        assert_eq!(users.get(&object).await.unwrap().user_name(), "Alice");
        sees(broker, may_read).await;

        let quota = |value| QuotaChanges::from([(Quota::ProducerByteRate, value)]);
        let own = QuotaEntity { user: Some(QuotaSubject::Named("Alice".to_owned())), client: None };
        let of_others = QuotaEntity { user: Some(QuotaSubject::Others), client: None };
        broker.alter_quotas(own.clone(), quota(Some(1024.0))).await.unwrap();
        broker.alter_quotas(of_others.clone(), quota(Some(2048.0))).await.unwrap();
        sees(broker, |image| quotas::all(&image.users).len() == 2).await;
        let cluster = self.api::<KafkaCluster>().get("demo").await.unwrap();
        assert_eq!(cluster.spec.quotas.unwrap().users.unwrap().producer_byte_rate, Some(2048));

        let password = ScramCredential {
            iterations: 4096,
            salt: "c2FsdA==".to_owned(),
            stored_key: "a2V5".to_owned(),
            server_key: "a2V5".to_owned(),
        };
        let set = || -> CredentialEdit {
            let password = password.clone();
            Box::new(move |credentials| credentials.sha512 = Some(password.clone()))
        };
        let refused = broker.alter_credentials("Alice", set()).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::NotController, "the operator makes the Secret: {refused}");
        let name = Some(names::credentials_secret("demo"));
        let secret = Secret { metadata: ObjectMeta { name, ..ObjectMeta::default() }, ..Secret::default() };
        self.api::<Secret>().create(&PostParams::default(), &secret).await.unwrap();
        broker.alter_credentials("Alice", set()).await.unwrap();
        sees(broker, |image| image.users.credentials.get("Alice").is_some_and(|one| one.sha512.is_some()))
            .await;
        // Each mechanism's credential is set and deleted without affecting the other.
        let other = ScramCredential { iterations: 8192, ..password.clone() };
        let set_other: CredentialEdit = Box::new(move |credentials| credentials.sha256 = Some(other.clone()));
        let iterations = |image: &ClusterImage| {
            let known = image.users.credentials.get("Alice")?;
            Some([&known.sha256, &known.sha512].map(|one| one.as_ref().map(|one| one.iterations)))
        };
        broker.alter_credentials("Alice", set_other).await.unwrap();
        sees(broker, |image| iterations(image) == Some([Some(8192), Some(4096)])).await;
        broker.alter_credentials("Alice", Box::new(|credentials| credentials.sha256 = None)).await.unwrap();
        sees(broker, |image| iterations(image) == Some([None, Some(4096)])).await;
        broker.alter_credentials("Alice", Box::new(|credentials| credentials.sha512 = None)).await.unwrap();
        sees(broker, |image| image.users.credentials.is_empty()).await;

        // A KafkaUser that a broker created is deleted once it has no password, quotas or ACLs left.
        broker.alter_quotas(own, quota(None)).await.unwrap();
        broker.alter_quotas(of_others, quota(None)).await.unwrap();
        let remove = AclChanges { add: Vec::new(), remove: vec![binding()] };
        broker.alter_acls("Alice", remove).await.unwrap();
        assert!(users.get_opt(&object).await.unwrap().is_none());
        sees(broker, |image| !may_read(image) && quotas::all(&image.users).is_empty()).await;
    }

    pub(crate) async fn rbac_grants_access(&self) {
        let role = json!({
            "metadata": { "name": "reads-orders" },
            "rules": [{
                "apiGroups": ["kafka.milena.dev"], "resources": ["topics"], "verbs": ["read"], "resourceNames": ["orders"],
            }],
        });
        let role: Role = serde_json::from_value(role).unwrap();
        self.api::<Role>().create(&PostParams::default(), &role).await.unwrap();
        let role_binding = json!({
            "metadata": { "name": "billing-reads-orders" },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reads-orders" },
            "subjects": [{ "kind": "ServiceAccount", "name": "billing", "namespace": "shop" }],
        });
        let role_binding: RoleBinding = serde_json::from_value(role_binding).unwrap();
        self.api::<RoleBinding>().create(&PostParams::default(), &role_binding).await.unwrap();

        let authorization = Some(Arc::new(Authorization::default()));
        let users = Arc::new(Users { authorization, ..Users::default() });
        let billing = Principal::user("system:serviceaccount:shop:billing");
        let billing =
            billing.in_groups(vec!["system:serviceaccounts".to_owned(), "system:authenticated".to_owned()]);
        wait_for("the API server knows the Role", async || {
            // Use a new authorizer each time, because it caches decisions.
            let authorizer = Authorizer::default();
            authorizer.follow(&users, false);
            let folder = tempfile::tempdir().unwrap();
            let kubernetes = authorization::RbacAuthorizer::new(
                self.plane.client.clone().into(),
                "default",
                folder.path(),
            );
            authorizer.ask_kubernetes(kubernetes.clone());
            let peer = Peer::new(([127, 0, 0, 1], 1000).into(), ([127, 0, 0, 1], 9092).into());
            peer.principal.store(Arc::new(billing.clone()));
            let permissions = Requester::new(Arc::new(peer)).rights(&authorizer);
            let mut allowed = Vec::new();
            for (operation, topic) in [
                (READ, "orders"),
                (AclOperation::Describe, "orders"),
                (AclOperation::Write, "orders"),
                (READ, "bills"),
            ] {
                permissions.review_access(operation, TOPIC, [topic]).await;
                allowed.push(permissions.allow(operation, TOPIC, topic));
            }
            if allowed == [true, true, false, false] { Ok(()) } else { Err(allowed) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_broker_enforces_deny_rules_of_an_unparsable_user() {
    let Some(assets) = control_plane::assets() else { return };
    let scene = Scene::new(&assets).await;
    let deny = json!({ "type": "deny", "resource": { "type": "topic", "name": "salaries" }, "operations": ["Read"] });
    let user = json!({
        "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaUser", "metadata": { "name": "bob" },
        "spec": { "cluster": "demo", "authentication": { "type": "future" }, "authorization": { "acls": [deny] } },
    });
    let (users, params) = (scene.api::<KafkaUser>(), PatchParams::apply("test"));
    let schema =
        json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let newer = json!({ "spec": { "versions": [{ "name": "v1alpha1", "served": true, "storage": true, "schema": schema }] } });
    let crds = Api::<CustomResourceDefinition>::all(users.clone().into_client());
    crds.patch("kafkausers.milena.dev", &params, &Patch::Merge(newer)).await.unwrap();
    wait_for("the CRD accepts the user", async || {
        users.patch_metadata("bob", &params, &Patch::Apply(&user)).await
    })
    .await;

    let broker = scene.start_broker().await;
    sees(&broker, |image| {
        let permissions = image.users.acls.of_user("bob").rights([127, 0, 0, 1].into(), TOPIC, "salaries");
        permissions.verdict(READ) == Verdict::Denied
    })
    .await;
}
