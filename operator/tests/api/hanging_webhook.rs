//! Tests with an admission webhook on all resources that never responds. It has `failurePolicy: Ignore`, so
//! every write takes `timeoutSeconds`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::{ConfigMap, ServiceAccount};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client};
use milena_certificates::{Authority, read_certificates, read_private_key};
use milena_crds::partition::PartitionState;
use milena_crds::{KafkaPartitions, names};
use milena_test_support::{
    control_plane::{self, ControlPlane},
    skip::skip_without_loopback_range,
};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{ServerConfig, crypto::ring};

use crate::broker::Broker;
use crate::now;
use crate::operator::{Operator, apply, until};

struct Webhook {
    client: Client,
    url: String,
    authority: ByteString,
}

impl Webhook {
    async fn start(client: &Client) -> Self {
        let authority = Authority::generate("webhook", now()).unwrap();
        let certificate = authority.sign_server(&["127.0.0.1".to_owned()], now()).unwrap();
        let chain = read_certificates(certificate.certificate.as_bytes()).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = config.with_single_cert(chain, read_private_key(certificate.key.as_bytes()).unwrap());
        let tls = TlsAcceptor::from(Arc::new(config.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let accepted = tls.accept(stream);
                tokio::spawn(
                    async move { tokio::io::copy(&mut accepted.await?, &mut tokio::io::sink()).await },
                );
            }
        });
        Self { client: client.clone(), url, authority: ByteString(authority.certificates().into()) }
    }

    /// Makes every write take `seconds`, and waits until that is in effect. 0 disables the delay.
    async fn hang_for(&self, seconds: u64) {
        let rule =
            json!({ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"] });
        let webhook = json!({
            "name": "hangs.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None", "failurePolicy": "Ignore",
            "timeoutSeconds": seconds.max(1), "rules": if seconds > 0 { vec![rule] } else { Vec::new() },
            "clientConfig": { "url": self.url, "caBundle": self.authority },
        });
        let configuration = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": { "name": "hangs" }, "webhooks": [webhook],
        });
        let api: Api<ValidatingWebhookConfiguration> = Api::all(self.client.clone());
        api.patch("hangs", &PatchParams::apply("test"), &Patch::Apply(configuration)).await.unwrap();
        let maps: Api<ConfigMap> = Api::default_namespaced(self.client.clone());
        let map =
            Patch::Apply(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "tried" } }));
        until("the webhook delay is in effect", async || {
            let began = Instant::now();
            maps.patch("tried", &PatchParams::apply("test").dry_run(), &map).await.ok()?;
            let took = began.elapsed().as_secs();
            (if seconds > 0 { took >= seconds } else { took == 0 }).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_becomes_leader_although_writes_outlast_its_lease() {
    let Some(assets) = control_plane::assets() else { return };
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    apply(&plane.client, "KafkaCluster", "demo", json!({ "storage": { "size": "1Gi" } })).await;
    Webhook::start(&plane.client).await.hang_for(3).await;
    let _operator = Operator::start(&plane.kubeconfig(), "one");
    let accounts: Api<ServiceAccount> = Api::default_namespaced(plane.client.clone());
    until("the brokers' ServiceAccount exists", async || accounts.get_opt("demo-broker").await.unwrap())
        .await;
}

struct Cluster(Client);

impl Cluster {
    async fn states(&self) -> BTreeMap<String, PartitionState> {
        let api: Api<KafkaPartitions> = Api::default_namespaced(self.0.clone());
        let all = api.list(&ListParams::default()).await.unwrap().into_iter();
        all.flat_map(|one| one.spec.partitions).map(|(key, state)| (key, state.parse().unwrap())).collect()
    }

    /// Waits until there are this many partitions and all their replicas are in sync, and returns their
    /// states.
    async fn wait_until_in_sync(&self, partitions: usize) -> BTreeMap<String, PartitionState> {
        until("all replicas are in sync", async || {
            let states = self.states().await;
            let is_whole = |state: &PartitionState| state.leader.is_some() && state.isr.len() == 3;
            (states.len() == partitions && states.values().all(is_whole)).then_some(states)
        })
        .await
    }

    async fn lease(&self, name: &str) -> LeaseSpec {
        Api::<Lease>::default_namespaced(self.0.clone()).get(name).await.unwrap().spec.unwrap()
    }

    /// Waits until every broker has renewed its Lease twice.
    async fn await_renewals(&self) {
        let renews = async |id| {
            let name = names::lease("demo", id);
            for _ in 0..2 {
                let before = self.lease(&name).await;
                until("a Lease is renewed", async || (self.lease(&name).await != before).then_some(())).await;
            }
        };
        futures::future::join_all((0..3).map(renews)).await;
    }

    /// Sends a signal to a partition leader. Returns that broker's index and the time until it leads no
    /// partition.
    async fn fail_over(&self, brokers: &[Broker], signal: &str) -> (usize, Duration) {
        let leader = self.states().await.values().find_map(|state| state.leader).unwrap();
        let index = usize::try_from(leader).unwrap();
        brokers[index].signal(signal);
        let began = Instant::now();
        until("other brokers lead all partitions", async || {
            self.states()
                .await
                .values()
                .all(|state| state.leader.is_some_and(|id| id != leader))
                .then_some(())
        })
        .await;
        (index, began.elapsed())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes, and fails if an overloaded machine stalls a broker for 3 s"]
async fn only_failed_brokers_lose_leadership_while_a_webhook_hangs() {
    if skip_without_loopback_range() {
        return;
    }
    let Some(assets) = control_plane::assets() else { return };
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    let (webhook, cluster) = (Webhook::start(&plane.client).await, Cluster(plane.client.clone()));
    let mut operators: BTreeMap<_, _> =
        ["one", "two"].map(|name| (name.to_owned(), Operator::start(&plane.kubeconfig(), name))).into();
    apply(&plane.client, "KafkaCluster", "demo", json!({ "brokers": 3, "storage": { "size": "1Gi" } })).await;
    let brokers = [0, 1, 2].map(|id| Broker::start(&plane.kubeconfig(), id));
    let topic = json!({ "cluster": "demo", "partitions": 6, "replicas": 3 });
    apply(&plane.client, "KafkaTopic", "before", topic.clone()).await;
    let before = cluster.wait_until_in_sync(6).await;
    let holder = cluster.lease("milena").await.holder_identity.unwrap();
    for seconds in [3, 10, 30, 0, 3] {
        webhook.hang_for(seconds).await;
        cluster.await_renewals().await;
        assert_eq!(cluster.states().await, before, "a webhook that hangs for {seconds} s");
        assert_eq!(cluster.lease("milena").await.holder_identity.as_ref(), Some(&holder), "{seconds} s");
    }

    // The standby replica becomes active while the webhook hangs, and creates partitions.
    operators.remove(&holder);
    apply(&plane.client, "KafkaTopic", "meanwhile", topic).await;
    let states = cluster.wait_until_in_sync(12).await;
    assert!(before.iter().all(|(key, state)| states[key] == *state), "{states:?}");

    for seconds in [3, 0] {
        webhook.hang_for(seconds).await;
        cluster.await_renewals().await;
        let (frozen, took) = cluster.fail_over(&brokers, "-STOP").await;
        println!("writes take {seconds} s: a frozen leader is replaced after {took:?}");
        brokers[frozen].signal("-CONT");
        cluster.wait_until_in_sync(12).await;
    }
    cluster.await_renewals().await;
    println!("a killed leader is replaced after {:?}", cluster.fail_over(&brokers, "-KILL").await.1);
}
