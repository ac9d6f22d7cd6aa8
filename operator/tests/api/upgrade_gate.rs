//! Tests that a starting operator waits for brokers of unsupported releases, and for nothing else.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use milena_crds::{KafkaCluster, names};
use milena_test_support::control_plane::{self, ControlPlane};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::operator::{Operator, apply, until};

/// The features of both releases below.
const FEATURES: &str = "group.version=1,milena.withdrawal.version=1,milena.isr.relay.version=1";
const OLD: &str = "0.2.2";
const SUPPORTED: &str = "0.3.0";

/// An operator replica and its log.
struct Replica {
    operator: Operator,
    log: NamedTempFile,
}

impl Replica {
    fn start(plane: &ControlPlane, identity: &str) -> Self {
        let log = NamedTempFile::new().unwrap();
        let operator = Operator::spawn(&plane.kubeconfig(), identity, &[], log.reopen().unwrap().into());
        Self { operator, log }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    /// Returns the response to a GET request, or `None` if the operator is not listening yet.
    async fn get(&self, path: &str) -> Option<String> {
        let log = self.log();
        let line = log
            .split_inclusive('\n')
            .find(|line| line.contains("operator started") && line.ends_with('\n'))?;
        let port: String =
            line.split_once("127.0.0.1:")?.1.chars().take_while(char::is_ascii_digit).collect();
        let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        Some(response)
    }

    async fn wait_for_readiness_response(&self, text: &str) -> String {
        until(&format!("/readyz responds with {text}"), async || {
            self.get("/readyz").await.filter(|response| response.contains(text))
        })
        .await
    }
}

/// Creates the pod of a cluster's broker 0.
async fn create_pod(client: &Client, cluster: &str) {
    let (name, account, apply) =
        (format!("{cluster}-0"), format!("{cluster}-broker"), PatchParams::apply("test"));
    let accounts: Api<ServiceAccount> = Api::default_namespaced(client.clone());
    let body = json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": account } });
    accounts.patch(&account, &apply, &Patch::Apply(body)).await.unwrap();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "labels": { names::CLUSTER: cluster } },
        "spec": { "serviceAccountName": account, "containers": [{ "name": "broker", "image": "broker" }] },
    });
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    pods.patch(&name, &apply, &Patch::Apply(pod)).await.unwrap();
    let status = Patch::Merge(json!({ "status": { "podIP": "127.0.0.1" } }));
    pods.patch_status(&name, &PatchParams::default(), &status).await.unwrap();
}

/// Renews the Lease of a cluster's broker 0, whose internal port is `port`.
async fn renew(client: &Client, cluster: &str, version: &str, port: u16) {
    let name = format!("{cluster}-0");
    let annotations = json!({
        names::LOG_GENERATION: "0000000a-0",
        names::BROKER_VERSION: version,
        names::FEATURES: FEATURES,
        names::INTERNAL_ENDPOINT: format!("epoch=1 port={port} key={}", "ab".repeat(32)),
    });
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": { "name": name, "labels": { names::CLUSTER: cluster }, "annotations": annotations },
        "spec": {
            "holderIdentity": name, "leaseDurationSeconds": 3, "leaseTransitions": 1,
            "renewTime": MicroTime(Timestamp::now()),
        },
    });
    let leases: Api<Lease> = Api::default_namespaced(client.clone());
    leases.patch(&name, &PatchParams::apply("broker").force(), &Patch::Apply(lease)).await.unwrap();
}

/// Runs `scenario` while the brokers of these clusters renew their Leases with these versions.
async fn while_renewing<T>(
    client: &Client,
    brokers: &[(&str, &str)],
    scenario: impl Future<Output = T>,
) -> T {
    // The operator connects to the brokers' internal port, so the test must own that port.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let renew_all = async || {
        for (cluster, version) in brokers {
            renew(client, cluster, version, port).await;
        }
    };
    renew_all().await;
    let renewals = async {
        loop {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            renew_all().await;
        }
    };
    tokio::select! {
        result = scenario => result,
        never = renewals => never,
    }
}

/// Runs `scenario` while a previous operator renews the leader election Lease.
async fn while_previous_operator_leads<T>(client: &Client, scenario: impl Future<Output = T>) -> T {
    let leases: Api<Lease> = Api::default_namespaced(client.clone());
    let renew = async || {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": "milena" },
            // The Lease is free at once, so only the gate keeps the new operator from taking it.
            "spec": { "holderIdentity": "", "renewTime": MicroTime(Timestamp::now()) },
        });
        leases.patch("milena", &PatchParams::apply("previous"), &Patch::Apply(lease)).await.unwrap();
    };
    renew().await;
    let renewals = async {
        loop {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            renew().await;
        }
    };
    tokio::select! {
        result = scenario => result,
        never = renewals => never,
    }
}

async fn leader(client: &Client) -> Option<String> {
    let leases: Api<Lease> = Api::default_namespaced(client.clone());
    leases.get_opt("milena").await.unwrap()?.spec?.holder_identity.filter(|holder| !holder.is_empty())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_operator_waits_until_old_brokers_are_upgraded_or_gone() {
    let Some(assets) = control_plane::assets() else { return };
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    let (client, spec) = (&plane.client, json!({ "brokers": 1, "storage": { "size": "1Gi" } }));
    for cluster in ["dying", "upgraded", "without-pod"] {
        apply(client, "KafkaCluster", cluster, spec.clone()).await;
    }
    for cluster in ["dying", "upgraded", "without-cluster"] {
        create_pod(client, cluster).await;
    }
    let brokers =
        |upgraded| [("without-pod", OLD), ("without-cluster", OLD), ("upgraded", upgraded), ("dying", OLD)];

    let mut replica = while_previous_operator_leads(client, async {
        let replica = while_renewing(client, &brokers(OLD), async {
            let replica = Replica::start(&plane, "new");
            let response =
                replica.wait_for_readiness_response(": default/dying, default/upgraded. Upgrade").await;
            assert!(response.starts_with("HTTP/1.1 503"), "{response}");
            assert!(replica.get("/livez").await.unwrap().starts_with("HTTP/1.1 200"));
            until("the log names the clusters", async || {
                replica.log().find("default/dying, default/upgraded")
            })
            .await;
            replica
        })
        .await;

        while_renewing(client, &brokers(SUPPORTED), async {
            replica.wait_for_readiness_response(": default/dying. Upgrade").await;
            assert_eq!(leader(client).await, None);
        })
        .await;
        replica
    })
    .await;

    // Without a previous operator, the clusters must not be left without elections.
    while_renewing(client, &brokers(SUPPORTED), async {
        until("the operator leads", async || leader(client).await.filter(|holder| holder == "new")).await;
        replica.wait_for_readiness_response(": default/dying. Upgrade").await;
    })
    .await;

    // The last old broker stops renewing its Lease. The Leases without a pod or a cluster are still renewed.
    while_renewing(client, &brokers(SUPPORTED)[..3], async {
        replica.wait_for_readiness_response("200 OK").await;
    })
    .await;

    // An operator that leads stays ready and serves all clusters, even if an old broker returns.
    while_renewing(client, &brokers(OLD), async {
        apply(client, "KafkaCluster", "dying", json!({ "brokers": 2, "storage": { "size": "1Gi" } })).await;
        let clusters: Api<KafkaCluster> = Api::default_namespaced(client.clone());
        until("the cluster with the old broker is reconciled", async || {
            let conditions = clusters.get("dying").await.unwrap().status?.conditions;
            conditions.into_iter().find(|one| one.type_ == "Ready" && one.observed_generation == Some(2))
        })
        .await;
        assert!(replica.get("/readyz").await.unwrap().starts_with("HTTP/1.1 200"));
    })
    .await;
    assert!(replica.operator.process.try_wait().unwrap().is_none());
}
