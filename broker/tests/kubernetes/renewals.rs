//! Measures the API server load from many brokers' Leases. Each broker is only a control plane, without logs
//! or clients. `MILENA_SIMULATED_BROKERS=100` with `--nocapture` prints the results.

use std::time::Instant;

use futures::future::join_all;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams, PostParams},
};
use milena_cluster_protocol::introduction::members;
use milena_control::{BrokerReport, BrokerReporter as _, MetadataSource as _, cluster::Features};
use milena_control_kubernetes::{BrokerIdentity, Kubernetes};
use milena_crds::{KafkaCluster, KafkaPartitions, KafkaPartitionsSpec, names};
use milena_storage::{LogDirs, Owner};
use milena_test_support::control_plane;
use serde_json::json;

use crate::scene::{GENERATION, Scene, sees, wait_for};

/// The API server's request and watch event counters.
#[derive(Clone, Copy, Debug)]
struct Counts {
    requests: f64,
    renewals: f64,
    events: f64,
}

impl Scene {
    async fn start_control_plane(&self, id: i32) -> (Kubernetes, LogDirs) {
        let owner = Owner { cluster_id: None, node_id: id };
        let dirs = LogDirs::open(&[self.data_dir.path().join(format!("broker-{id}"))], owner).unwrap();
        let (cluster, namespace, pod) = ("demo".into(), "default".into(), names::lease("demo", id));
        let place = BrokerIdentity {
            cluster,
            namespace,
            pod,
            broker: id,
            pod_ip: Some("127.0.0.1".into()),
            rack: None,
            features: Features::supported(false),
        };
        let access = self.plane.access.clone();
        (Kubernetes::start(place, GENERATION, &dirs, names::INTERNAL_PORT, access).await.unwrap(), dirs)
    }

    /// Sets the `Members` condition in the KafkaCluster's status.
    async fn set_members_condition(&self) {
        let condition = json!({
            "type": members::CONDITION, "status": "True", "reason": "Known", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        let status = json!({ "status": { "conditions": [condition] } });
        self.api::<KafkaCluster>()
            .patch_status("demo", &PatchParams::default(), &Patch::Merge(status))
            .await
            .unwrap();
    }

    async fn counts(&self) -> Counts {
        let request = hyper::Request::get("/metrics").body(Vec::new()).unwrap();
        let text = self.plane.client.request_text(request).await.unwrap();
        let sum = |name: &str, labels: &[&str]| {
            let lines = text
                .lines()
                .filter(|line| line.starts_with(name) && labels.iter().all(|one| line.contains(one)));
            lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
        };
        Counts {
            requests: sum("apiserver_request_total{", &[]),
            renewals: sum("apiserver_request_total{", &["\"leases\"", "\"PUT\""]),
            events: sum("apiserver_watch_events_total{", &["coordination.k8s.io"]),
        }
    }

    /// Returns the average number of Lease watch events per renewal, measured over `renewals` renewals.
    async fn events_per_renewal(&self, renewals: i32) -> f64 {
        let (before, began) = (self.counts().await, Instant::now());
        let after = wait_for("Leases are renewed", async || {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            let now = self.counts().await;
            if now.renewals - before.renewals >= f64::from(renewals) { Ok(now) } else { Err(now) }
        })
        .await;
        let rate = |of: fn(Counts) -> f64| (of(after) - of(before)) / began.elapsed().as_secs_f64();
        let [requests, renewals, events] =
            [rate(|all| all.requests), rate(|all| all.renewals), rate(|all| all.events)];
        println!(
            "per second: {requests:.0} requests, {renewals:.0} of them renewals, {events:.0} watch events"
        );
        events / renewals
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_watch_lease_changes_but_not_renewals() {
    let Some(assets) = control_plane::assets() else { return };
    let simulated = std::env::var("MILENA_SIMULATED_BROKERS").ok().map(|count| count.parse().unwrap());
    // Measure long enough to include the restart of every watch, which happens twice a minute.
    let (count, renewals): (i32, i32) = simulated.map_or((4, 8), |count| (count, count * 30));
    let scene = Scene::new(&assets).await;
    let spec = KafkaPartitionsSpec { cluster: "demo".into(), ..KafkaPartitionsSpec::default() };
    let object = KafkaPartitions::new(&members::object_name("demo"), spec);
    scene.api::<KafkaPartitions>().create(&PostParams::default(), &object).await.unwrap();
    scene.set_members_condition().await;
    let mut brokers = join_all((1..count).map(|id| scene.start_control_plane(id))).await;
    wait_for("renewals are sent to no broker", async || match scene.events_per_renewal(renewals).await {
        0.0 => Ok(()),
        // With many brokers, allow a few events: at any time some broker is restarting its Lease watch, and
        // receives the current Leases again.
        events if simulated.is_some() && events < 1.0 => Ok(()),
        events => Err(events),
    })
    .await;

    // Start another broker, and check that it and the existing brokers discover each other. This must work
    // although the existing brokers' Leases change only by renewals, which send no events to the new broker's
    // watch.
    brokers.insert(0, scene.start_control_plane(0).await);
    let (first, second) = (&brokers[0].0, &brokers[1].0);
    for broker in [first, second] {
        sees(broker, |image| image.brokers.values().filter(|one| one.alive).count() == brokers.len()).await;
    }
    let key = format!("{}/0", uuid::Uuid::new_v4());
    second.report(1, BrokerReport::OfflinePartitions([key.parse().unwrap()].into()));
    sees(first, |image| image.brokers[&1].offline.to_string() == key).await;
    second.release().await;
    sees(first, |image| !image.brokers[&1].alive).await;
    brokers.remove(1);
    drop(brokers.remove(1));
    // Broker 2 stopped without releasing its Lease. Annotate the Lease as the operator does for a dead
    // broker.
    let mark = json!({ "metadata": { "labels": { names::RENEWAL: null }, "annotations": { names::BELIEVED_DEAD: "1" } } });
    let (leases, first) = (scene.api::<Lease>(), &brokers[0].0);
    wait_for("the broker is considered dead", async || {
        leases.patch("demo-2", &PatchParams::default(), &Patch::Merge(&mark)).await.unwrap();
        // A dead broker stays in the metadata image only if the KafkaCluster's spec calls for it. The spec
        // has only two brokers, so broker 2 disappears once it counts as dead.
        if first.image().borrow().brokers.contains_key(&2) {
            Err(leases.get("demo-2").await.unwrap().annotations().clone())
        } else {
            Ok(())
        }
    })
    .await;
}
