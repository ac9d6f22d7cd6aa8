//! A broker whose volume is restored from a snapshot (safety rule 3).

use std::{collections::BTreeSet, fs, path::Path};

use k8s_openapi::api::coordination::v1::Lease;
use kafka_protocol::messages::{
    ListOffsetsRequest,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use kube::{
    ResourceExt as _,
    api::{DeleteParams, Patch, PatchParams},
};
use milena_crds::{KafkaCluster, KafkaTopic, names};
use milena_test_support::{
    control_plane,
    wire::{Process, batch, free_ports, name, produce},
};
use serde_json::json;
use tempfile::TempDir;
use uuid::Uuid;

use crate::{
    scene::{Scene, wait_for},
    startup::LoggedBroker,
};

const METRIC: &str = "milena_restored_from_snapshot";

/// Makes `to` identical to `from`. Existing files keep their inodes, as in a file system rollback.
fn mirror(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for old in fs::read_dir(to).unwrap().map(Result::unwrap) {
        if !from.join(old.file_name()).exists() {
            fs::remove_file(old.path()).unwrap();
        }
    }
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            mirror(&entry.path(), &target);
        } else if let Ok(bytes) = fs::read(entry.path()) {
            fs::write(target, bytes).unwrap();
        }
    }
}

fn snapshot(process: &Process) -> TempDir {
    let snapshot = TempDir::new().unwrap();
    mirror(process.data.path(), snapshot.path());
    snapshot
}

/// Returns the latest offset, or the error code if the broker is not the leader.
fn latest(process: &Process) -> Result<i64, i16> {
    let partition = ListOffsetsPartition::default().with_timestamp(-1).with_current_leader_epoch(-1);
    let topic = ListOffsetsTopic::default().with_name(name("orders")).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let found = process.connect().ask(5, &request).topics.remove(0).partitions.remove(0);
    if found.error_code == 0 { Ok(found.offset) } else { Err(found.error_code) }
}

/// Broker 1, with the test acting as its operator.
struct Broker {
    process: Process,
    topic: Uuid,
    epoch: i32,
    generation: String,
    /// All log generations that the broker has had. It must take a new generation whenever it may have lost
    /// records.
    generations: BTreeSet<String>,
}

impl Broker {
    /// Starts the broker as the leader of `orders`.
    async fn start(scene: &Scene) -> Broker {
        scene.make("orders", "demo", None).await;
        let topic = scene.api::<KafkaTopic>().get("orders").await.unwrap().topic_id().unwrap();
        let process = scene.start_process(free_ports(1));
        let mut broker =
            Broker { process, topic, epoch: 0, generation: String::new(), generations: BTreeSet::new() };
        broker.registers(scene).await;
        broker.leads(scene).await;
        broker
    }

    async fn registers(&mut self, scene: &Scene) {
        let lease = wait_for("it registers", async || {
            let lease = scene.api::<Lease>().get_opt("demo-1").await.unwrap().ok_or(None)?;
            let epoch = lease.spec.as_ref().unwrap().lease_transitions;
            if epoch > Some(self.epoch) { Ok(lease) } else { Err(epoch) }
        })
        .await;
        self.generation = lease.annotations()[names::LOG_GENERATION].clone();
        self.epoch = lease.spec.unwrap().lease_transitions.unwrap();
    }

    /// Makes the broker the leader and produces a record. Then waits until the broker raises the counter in
    /// its Lease's `log-mark` annotation, which it uses to detect a restored snapshot.
    async fn leads(&mut self, scene: &Scene) {
        self.generations.insert(self.generation.clone());
        scene.lead_by(1, &self.generation, self.topic, 1, self.epoch).await;
        wait_for("it leads", async || latest(&self.process)).await;
        let mark = async || {
            let lease = scene.api::<Lease>().get("demo-1").await.unwrap();
            lease.annotations()["milena.dev/log-mark"].split(' ').nth(1).unwrap().parse::<u64>().unwrap()
        };
        let before = mark().await;
        produce(&mut self.process.connect(), self.topic, 0, batch(10));
        wait_for("the mark rises", async || (mark().await > before).then_some(()).ok_or(before)).await;
    }

    async fn assert_rollback_detected(&mut self, scene: &Scene, what: &str) {
        self.registers(scene).await;
        assert!(!self.generations.contains(&self.generation), "{what}: {} again", self.generation);
        assert!(latest(&self.process).is_err(), "{what}: it leads without its last records");
        assert_eq!(self.process.metric(METRIC), 1, "{what}");
        self.leads(scene).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_snapshot_gets_a_new_generation() {
    let Some(assets) = control_plane::assets() else { return };
    let mut scene = Scene::new(&assets).await;
    let mut broker = Broker::start(&scene).await;
    let lease = scene.api::<Lease>().get("demo-1").await.unwrap();
    let mut writers = lease.managed_fields().iter();
    let is_stamped = writers.any(|one| one.manager.as_deref() == Some("milena-broker") && one.time.is_some());
    assert!(is_stamped, "the broker compares its clock with that time");

    broker.process.kill_and_restart();
    broker.registers(&scene).await;
    assert!(broker.generations.contains(&broker.generation), "a kill alone keeps the generation");
    broker.leads(&scene).await;
    assert_eq!(broker.process.metric(METRIC), 0);

    let running = snapshot(&broker.process);
    broker.leads(&scene).await;
    for what in ["rolled back within one incarnation, on the same boot", "the same snapshot again"] {
        broker.process.kill_change_restart(|data| mirror(running.path(), data));
        broker.assert_rollback_detected(&scene, what).await;
    }

    assert!(broker.process.terminate());
    let stopped = snapshot(&broker.process);
    broker.process.kill_and_restart();
    broker.registers(&scene).await;
    assert!(broker.generations.contains(&broker.generation), "a clean shutdown keeps the generation");
    broker.leads(&scene).await;
    scene.plane.stop_api_server();
    broker.process.kill_change_restart(|data| mirror(stopped.path(), data));
    let known = fs::read(broker.process.data.path().join("last-known-state")).unwrap();
    scene.plane.start_api_server().await;
    wait_for("it ends", async || (!broker.process.is_running()).then_some(()).ok_or("it runs")).await;
    let known_since = fs::read(broker.process.data.path().join("last-known-state")).unwrap();
    assert!(known == known_since, "the broker saved newer states that name its generation");
    broker.process.kill_and_restart();
    broker.assert_rollback_detected(&scene, "started while the API server was down").await;

    // Restore the snapshot and also delete the Lease. Only the Lease showed which log generations the broker
    // used after the snapshot was taken. Even so, the broker must not reuse any of those generations.
    assert!(broker.process.terminate());
    scene.api::<Lease>().delete("demo-1", &DeleteParams::default()).await.unwrap();
    broker.process.kill_change_restart(|data| {
        fs::remove_dir_all(data).unwrap();
        let mut copy = std::process::Command::new("cp");
        assert!(copy.arg("-a").args([stopped.path(), data]).status().unwrap().success());
    });
    broker.epoch = 0;
    broker.registers(&scene).await;
    assert!(!broker.generations.contains(&broker.generation), "without a Lease: {}", broker.generation);
    assert!(latest(&broker.process).is_err() && broker.process.metric(METRIC) == 1);
}

/// Removes the witness file, a copy of the log end offsets that the broker keeps in `/dev/shm`. This
/// simulates a new pod, which starts without that file.
fn remove_witness(data: &Path) {
    let meta = fs::read_to_string(data.join("meta.properties")).unwrap();
    let id = meta.lines().find_map(|line| line.strip_prefix("directory.id=")).unwrap();
    let name = format!("milena-witness-{}", milena_storage::ids::decode(id).unwrap());
    // Without `/dev/shm`, the broker uses the temporary directory.
    fs::remove_file(Path::new("/dev/shm").join(&name))
        .or_else(|_| fs::remove_file(std::env::temp_dir().join(&name)))
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_that_the_lease_cannot_show_gets_a_new_generation() {
    let Some(assets) = control_plane::assets() else { return };
    let mut scene = Scene::new(&assets).await;
    let mut broker = Broker::start(&scene).await;

    let before = snapshot(&broker.process);
    produce(&mut broker.process.connect(), broker.topic, 0, batch(10));
    broker.process.kill_change_restart(|data| {
        // The broker detects a rollback by comparing the counter in its `log-mark` file with the counter in
        // its Lease. Copy the current `log-mark` file into the snapshot, so that the counters match and the
        // broker has to detect the rollback in another way.
        fs::copy(data.join("log-mark"), before.path().join("log-mark")).unwrap();
        mirror(before.path(), data);
    });
    broker.assert_rollback_detected(&scene, "rolled back to after the last renewal").await;

    for in_new_pod in [false, true] {
        scene.plane.stop_api_server();
        let before = TempDir::new().unwrap();
        broker.process.kill_change_restart(|data| mirror(data, before.path()));
        wait_for("it leads without the API server", async || latest(&broker.process)).await;
        produce(&mut broker.process.connect(), broker.topic, 0, batch(10));
        assert!(broker.process.terminate());
        scene.plane.start_api_server().await;
        broker.process.kill_change_restart(|data| {
            mirror(before.path(), data);
            if in_new_pod {
                remove_witness(data);
            }
        });
        broker.registers(&scene).await;
        assert!(!broker.generations.contains(&broker.generation), "in a new pod: {in_new_pod}");
        assert!(latest(&broker.process).is_err(), "it leads without its last record");
        assert_eq!(broker.process.metric(METRIC), u64::from(!in_new_pod));
        broker.leads(&scene).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_released_its_lease_replicates_only_after_taking_it_again() {
    let Some(assets) = control_plane::assets() else { return };
    let mut scene = Scene::new(&assets).await;
    let mut broker = Broker::start(&scene).await;
    let isr = format!("0.9f2c41d7-0,1.{}", broker.generation);
    let state = format!("replicas=0,1 leader=0 leaderEpoch=9 partitionEpoch=9 isr={isr} elr=");
    scene.write_states([(format!("{}/0", broker.topic), state)].into()).await;
    wait_for("it follows", async || latest(&broker.process).err().ok_or("it leads")).await;
    assert!(broker.process.terminate());

    scene.plane.stop_api_server();
    let restarted = LoggedBroker::spawn(&scene.plane.kubeconfig(), broker.process.data.path());
    restarted.wait_for_log("must take its Lease").await;
    assert!(!restarted.is_serving());
    scene.plane.start_api_server().await;
    restarted.wait_until_serving().await;
    broker.registers(&scene).await;
    assert!(broker.generations.contains(&broker.generation), "a clean stop keeps the generation");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_snapshot_without_cached_acls_starts_when_the_api_server_returns() {
    let Some(assets) = control_plane::assets() else { return };
    let mut scene = Scene::new(&assets).await;
    let spec = Patch::Merge(json!({"spec": {"authorization": {"superUsers": ["ANONYMOUS"]}}}));
    scene.api::<KafkaCluster>().patch("demo", &PatchParams::default(), &spec).await.unwrap();
    let mut broker = Broker::start(&scene).await;
    assert!(broker.process.terminate());
    let stopped = snapshot(&broker.process);
    broker.process.kill_and_restart();
    broker.registers(&scene).await;
    broker.leads(&scene).await;
    assert!(broker.process.terminate());

    let data = broker.process.data.path();
    mirror(stopped.path(), data);
    fs::write(data.join("last-known-users"), "{").unwrap();
    scene.plane.stop_api_server();
    let restarted = LoggedBroker::spawn(&scene.plane.kubeconfig(), data);
    restarted.wait_for_log("cached ACLs").await;
    scene.plane.start_api_server().await;
    restarted.wait_until_serving().await;
    broker.registers(&scene).await;
    assert!(!broker.generations.contains(&broker.generation), "{} again", broker.generation);
}
