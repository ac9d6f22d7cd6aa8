//! Tests the operator against a real API server. This file covers listeners, and runs the scenarios that
//! share its API server.
#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::panic, clippy::unwrap_used)]

mod backup;
mod broker;
mod cluster_setup;
mod connect;
mod crd_deletion;
mod hanging_webhook;
mod helm_install;
mod isr_relay;
mod legacy_rbac;
mod mirrors;
mod multiple_operators;
mod namespaces;
mod operator;
mod paused;
mod restore;
mod scale;
mod schemas;
mod shutdown;
mod upgrade_gate;
mod users;
mod zones;

use std::time::{SystemTime, UNIX_EPOCH};

use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_certificates::{Authority, validate_server_certificate};
use milena_crds::KafkaCluster;
use milena_crds::listeners::{LISTENERS_KEY, ServedListener, ServedListeners};
use milena_test_support::control_plane::{self, ControlPlane};
use serde_json::{Value, json};

use operator::{Operator, text, until};

/// Runs all scenarios against one API server, because starting it takes longer than the scenarios do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listeners_and_users() {
    let Some(assets) = control_plane::assets() else { return };
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    let legacy_operator = legacy_rbac::start(&plane).await;
    legacy_rbac::operator_works_with_legacy_roles(&plane).await;
    // Put the broker pods on the same node now. The current operator, which replaces the legacy operator
    // below, checks at startup whether brokers share a node.
    scale::put_brokers_on_one_node(&plane.client).await;
    drop(legacy_operator);
    let _operator = Operator::start(&plane.kubeconfig(), "all");
    scale::free_node_on_the_last_page_is_found(&plane.client).await;
    scale::topic_that_spans_several_objects_gets_all_partitions(&plane.client).await;
    let fixture = Fixture { plane: &plane };
    fixture.certificates_are_issued_and_replaced().await;
    fixture.load_balancer_address_is_advertised().await;
    users::passwords_and_certificates(&plane).await;
    fixture.token_review_binding_follows_service_account_listeners().await;
    fixture.removing_listeners_restores_defaults().await;
    paused::pause_blocks_reassignments_but_not_elections(&plane.client).await;
    zones::node_ranges_are_published(&plane.client).await;
    schemas::rejections_are_reported(&plane.client).await;
    shutdown::operator_stops_cleanly_during_reconciles(&plane).await;
}

/// Returns the Unix time in seconds.
fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().try_into().unwrap()
}

struct Fixture<'a> {
    plane: &'a ControlPlane,
}

/// Returns the reason and message of a condition, if it is present.
fn condition(cluster: &KafkaCluster, type_: &str) -> Option<(String, String)> {
    let conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    let found = conditions.into_iter().find(|condition| condition.type_ == type_)?;
    Some((found.reason.clone(), found.message.clone()))
}

impl Fixture<'_> {
    fn secrets(&self) -> Api<Secret> {
        Api::default_namespaced(self.plane.client.clone())
    }

    fn clusters(&self) -> Api<KafkaCluster> {
        Api::default_namespaced(self.plane.client.clone())
    }

    async fn set_listeners(&self, listeners: Value) {
        operator::apply(
            &self.plane.client,
            "KafkaCluster",
            "demo",
            json!({ "storage": { "size": "1Gi" }, "brokers": 3, "listeners": listeners }),
        )
        .await;
    }

    /// Waits until the published config of a listener matches the predicate, and returns it.
    async fn served(&self, name: &str, predicate: impl Fn(&ServedListener) -> bool) -> ServedListener {
        until(&format!("the listener {name} has the expected config"), async || {
            let secret = self.secrets().get_opt("demo-listeners").await.unwrap()?;
            let all: ServedListeners = serde_json::from_str(&text(&secret, LISTENERS_KEY)?).unwrap();
            all.listeners.into_iter().find(|one| one.name == name && predicate(one))
        })
        .await
    }

    async fn wait_for_reason(&self, reason: &str) -> String {
        until(&format!("the Listeners condition has the reason {reason}"), async || {
            let (found, message) = condition(&self.clusters().get("demo").await.unwrap(), "Listeners")?;
            (found == reason).then_some(message)
        })
        .await
    }

    async fn certificates_are_issued_and_replaced(&self) {
        let own = json!({ "brokerCertChainAndKey": { "secretName": "mine" } });
        self.set_listeners(json!([
            { "name": "pods", "port": 9093, "tls": true, "authentication": { "type": "tls" } },
            { "name": "mine", "port": 9094, "tls": true, "configuration": own },
        ]))
        .await;
        let pods = self.served("pods", |_| true).await.tls.unwrap();
        let given = validate_server_certificate(&pods.certificate, &pods.key, now()).unwrap();
        assert!(given.names.iter().any(|name| name == "demo-bootstrap.default.svc"), "{:?}", given.names);
        let maps: Api<ConfigMap> = Api::default_namespaced(self.plane.client.clone());
        let trusted = until("the CA certificate is published", async || {
            maps.get_opt("demo-ca").await.unwrap()?.data?.remove("ca.crt")
        })
        .await;
        let kept = self.secrets().get("demo-ca").await.unwrap();
        let authority =
            Authority::read(&text(&kept, "ca.crt").unwrap(), &text(&kept, "ca.key").unwrap()).unwrap();
        assert!(authority.has_signed(&given) && authority.certificates() == trusted);
        assert_eq!(pods.client_authorities.as_deref(), Some(trusted.as_str()));

        // The user-provided certificate is created, replaced, and finally made invalid.
        assert!(self.wait_for_reason("CertificateRefused").await.contains("no Secret mine"));
        let company = Authority::generate("company", now()).unwrap();
        let one = company.sign_server(&["kafka.example".to_owned()], now()).unwrap();
        let two = company.sign_server(&["kafka.example".to_owned()], now()).unwrap();
        for certificate in [&one, &two] {
            self.put("mine", &certificate.certificate, &certificate.key).await;
            self.served("mine", |served| served.tls.as_ref().unwrap().certificate == certificate.certificate)
                .await;
        }
        until("the Listeners condition is removed", async || {
            condition(&self.clusters().get("demo").await.unwrap(), "Listeners").is_none().then_some(())
        })
        .await;
        self.put("mine", &one.certificate, &two.key).await;
        let message = self.wait_for_reason("CertificateRefused").await;
        assert!(
            message.contains("does not match the certificate") && message.contains("stays in use"),
            "{message}"
        );
        let still = self.served("mine", |_| true).await.tls.unwrap();
        assert_eq!((still.certificate, still.key), (two.certificate, two.key));
        // A deleted listeners Secret is re-created.
        self.secrets().delete("demo-listeners", &kube::api::DeleteParams::default()).await.unwrap();
        let again = self.served("pods", |_| true).await.tls.unwrap();
        assert_ne!(again.key, pods.key, "only the deleted Secret had the private key");
    }

    async fn put(&self, name: &str, certificate: &str, key: &str) {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "metadata": { "name": name },
            "stringData": { "tls.crt": certificate, "tls.key": key },
        });
        self.secrets().patch(name, &PatchParams::apply("test").force(), &Patch::Apply(secret)).await.unwrap();
    }

    /// No cloud controller runs, so the test assigns the Service's address itself.
    async fn load_balancer_address_is_advertised(&self) {
        self.set_listeners(json!([
            { "name": "external", "port": 9094, "type": "loadbalancer", "tls": true },
            { "name": "nodes", "port": 9096, "type": "nodeport" },
        ]))
        .await;
        assert!(self.wait_for_reason("AddressUnknown").await.contains("demo-external"));
        let services: Api<Service> = Api::default_namespaced(self.plane.client.clone());
        let ports = services.get("demo-external").await.unwrap().spec.unwrap().ports.unwrap();
        assert_eq!(ports.iter().map(|port| port.port).collect::<Vec<_>>(), [9094, 9095, 9096, 9097]);
        let status = json!({ "status": { "loadBalancer": { "ingress": [{ "hostname": "lb.example" }] } } });
        services.patch_status("demo-external", &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
        let external = self.served("external", |served| served.addresses.len() == 3).await;
        assert_eq!((external.addresses[&2].host.as_str(), external.addresses[&2].port), ("lb.example", 9097));
        let certificate = external.tls.unwrap();
        assert!(
            validate_server_certificate(&certificate.certificate, &certificate.key, now())
                .unwrap()
                .names
                .contains(&"lb.example".to_owned())
        );
        until("the status has the bootstrap address", async || {
            let listeners = self.clusters().get("demo").await.unwrap().status?.listeners;
            listeners.iter().any(|one| one.bootstrap_servers == "lb.example:9094").then_some(())
        })
        .await;
    }

    /// The ClusterRoleBinding that lets brokers create TokenReviews exists only while a listener uses
    /// ServiceAccount authentication. Kubernetes does not garbage-collect it, so the operator must delete it.
    async fn token_review_binding_follows_service_account_listeners(&self) {
        let bindings: Api<ClusterRoleBinding> = Api::all(self.plane.client.clone());
        let bound = async || bindings.get_opt("milena:default:demo").await.unwrap();
        let listeners = |way: &str| json!([{ "name": "pods", "port": 9093, "tls": true, "authentication": { "type": way } }]);
        self.set_listeners(listeners("serviceaccount")).await;
        let binding = until("brokers may create TokenReviews", async || bound().await).await;
        let subject = &binding.subjects.unwrap()[0];
        assert_eq!(
            (binding.role_ref.name.as_str(), subject.name.as_str()),
            ("system:auth-delegator", "demo-broker")
        );
        self.set_listeners(listeners("scram-sha-512")).await;
        until("the ClusterRoleBinding is deleted", async || bound().await.is_none().then_some(())).await;
    }

    async fn removing_listeners_restores_defaults(&self) {
        let remove = json!({ "spec": { "listeners": null } });
        self.clusters().patch("demo", &PatchParams::default(), &Patch::Merge(remove)).await.unwrap();
        let services: Api<Service> = Api::default_namespaced(self.plane.client.clone());
        until("the listeners are removed", async || {
            let document = self.secrets().get_opt("demo-listeners").await.unwrap();
            let names: Vec<String> =
                services.list(&Default::default()).await.unwrap().iter().map(|one| one.name_any()).collect();
            let ports = services.get("demo-bootstrap").await.unwrap().spec.unwrap().ports.unwrap();
            let is_plain = ports[0].name.as_deref() == Some("kafka");
            let is_withdrawn = document.is_some_and(|document| text(&document, LISTENERS_KEY).is_none());
            (is_withdrawn && is_plain && !names.contains(&"demo-external".to_owned())).then_some(())
        })
        .await;
        assert!(
            self.secrets().get_opt("demo-ca").await.unwrap().is_some(),
            "the CA is kept, because clients still trust it"
        );
    }
}
