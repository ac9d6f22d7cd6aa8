//! Clusters that are disposable copies of another cluster: status reporting, cleanup on deletion, and
//! ownership of the bucket prefix.

use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    ResourceExt as _,
    api::{DeleteParams, Patch, PatchParams, PostParams},
};
use milena_control::ClusterAdmin as _;
use milena_crds::{KafkaCluster, KafkaPartitions, KafkaTopic, names};
use milena_test_support::wire::{Process, create, free_ports};
use serde_json::{Value, json};

use crate::scene::{Scene, topic, wait_for};

/// Returns the spec of a KafkaCluster that is a copy of another cluster. Its URLs are never used, because
/// brokers read their URLs from the environment.
fn copy_spec() -> Value {
    json!({ "objectStorage": { "url": "s3://records/copy" }, "copyOf": { "url": "s3://records/production" } })
}

impl Scene {
    pub(crate) async fn copy_deletes_its_data_only_with_its_cluster(&self) {
        let [origin, own] = ["origin", "own"].map(|name| self.data_dir.path().join(name));
        let [origin_url, own_url] = [&origin, &own].map(|folder| format!("file://{}", folder.display()));
        let mut production = Process::start(&["--object-storage", &origin_url]);
        create(&mut production.connect(), "orders", 2);
        assert!(production.terminate());

        self.replace_cluster(copy_spec()).await;
        let mut copy =
            self.start_pod(&[("MILENA_OBJECT_STORAGE", &own_url), ("MILENA_COPY_OF", &origin_url)]);
        let lease = self.wait_for_bucket_status("Restoring: ").await;
        let topic = wait_for("the topic is made", async || {
            self.api::<KafkaTopic>().get_opt("orders").await.unwrap().ok_or("not yet")
        })
        .await;
        assert_eq!((topic.spec.partitions, topic.owner_references()[0].name.as_str()), (2, "demo"));
        self.lead_by(1, &lease.annotations()[names::LOG_GENERATION], topic.topic_id().unwrap(), 2, 1).await;
        self.wait_for_bucket_status("Ready").await;

        assert!(copy.terminate());
        assert!(own.join("cluster.json").exists(), "a restart must not delete the copy's data");
        copy.kill_and_restart();
        self.registered_in("demo-1", 2).await;
        self.wait_for_bucket_status("Ready").await;
        self.api::<KafkaCluster>().delete("demo", &DeleteParams::default()).await.unwrap();
        assert!(copy.terminate());
        assert_eq!(std::fs::read_dir(&own).unwrap().count(), 0);
        assert!(origin.join("cluster.json").exists() && origin.join("catalog").exists());
    }

    pub(crate) async fn restored_backup_takes_the_prefix_only_on_request(&self) {
        let folder = self.data_dir.path().join("bucket");
        let owners = || {
            let claim = std::fs::read(folder.join("cluster.json")).unwrap_or_default();
            serde_json::from_slice::<Value>(&claim).unwrap_or_default()["uids"].clone()
        };
        let belongs_to = async |cluster: &str| {
            let uids = json!([cluster, self.api::<KafkaPartitions>().get("demo-0").await.unwrap().uid()]);
            wait_for("the claim", async || (owners() == uids).then_some(()).ok_or_else(owners)).await;
        };
        let first = self.replace_cluster(json!({})).await;
        let mut broker =
            self.start_pod(&[("MILENA_OBJECT_STORAGE", &format!("file://{}", folder.display()))]);
        self.wait_for_bucket_status("Ready").await;
        self.write_states([].into()).await;
        belongs_to(&first).await;

        // The cluster is deleted and reapplied, and its KafkaPartitions remain.
        assert!(broker.terminate());
        let second = self.replace_cluster(json!({})).await;
        broker.kill_and_restart();
        belongs_to(&second).await;

        // Simulate a restore into another Kubernetes cluster: the resources have the same names but new UIDs,
        // and the volume is the same. The `milena.dev/takes-over` annotation must name the KafkaCluster that
        // owns the bucket prefix, but here it has an outdated UID from an earlier restore.
        assert!(broker.terminate());
        let before = owners();
        self.api::<KafkaPartitions>().delete("demo-0", &DeleteParams::default()).await.unwrap();
        self.write_states([].into()).await;
        let restored = self.replace_cluster(json!({})).await;
        let take_over = |uid: &str| json!({ "annotations": { "milena.dev/takes-over": uid } });
        self.patch_cluster(take_over(&first)).await;
        broker.kill_and_restart();
        let lease = self.wait_for_bucket_status("PrefixRefused: ").await;
        let said = &lease.annotations()[names::OBJECT_STORAGE];
        let command = format!(
            "kubectl -n default annotate --overwrite kafkacluster demo milena.dev/takes-over={second}"
        );
        assert!(said.contains("copyOf") && said.contains(&command), "{said}");
        assert_eq!(owners(), before);

        self.patch_cluster(take_over(&second)).await;
        self.wait_for_bucket_status("Ready").await;
        belongs_to(&restored).await;
    }

    /// Simulates a second Kubernetes cluster that is restored from an etcd backup. Its resources have the
    /// same UIDs as the original's, but its volumes and Leases are out of date.
    pub(crate) async fn a_restored_etcd_is_fenced_until_it_takes_over(&self) {
        const TOKENS: &str = "milena.dev/owner-tokens";
        let folder = self.data_dir.path().join("bucket");
        let owner = || {
            let record = std::fs::read(folder.join("owner.json")).unwrap();
            serde_json::from_slice::<Value>(&record).unwrap()["token"].clone()
        };
        let set_lease_tokens = async |tokens: &str| {
            let patch = Patch::Merge(json!({ "metadata": { "annotations": { TOKENS: tokens } } }));
            self.api::<Lease>().patch("demo-1", &PatchParams::default(), &patch).await.unwrap();
        };
        self.replace_cluster(json!({})).await;
        let mut broker =
            self.start_pod(&[("MILENA_OBJECT_STORAGE", &format!("file://{}", folder.display()))]);
        self.wait_for_bucket_status("Ready").await;
        assert!(broker.terminate());
        let (file, series) = (broker.data.path().join("object-storage-owner"), owner()["series"].clone());
        let old_file = std::fs::read(&file).unwrap();
        let old_lease = self.api::<Lease>().get("demo-1").await.unwrap().annotations()[TOKENS].clone();

        for (volume_is_old, lease_is_old) in [(false, false), (true, false), (false, true)] {
            if volume_is_old {
                std::fs::write(&file, &old_file).unwrap();
            }
            if lease_is_old {
                set_lease_tokens(&old_lease).await;
            }
            broker.kill_and_restart();
            self.wait_for_bucket_status("Ready").await;
            assert!(broker.terminate());
            assert_eq!(owner()["series"], series, "either the volume or the Lease proves ownership");
        }

        let original = owner();
        std::fs::write(&file, &old_file).unwrap();
        set_lease_tokens(&old_lease).await;
        broker.kill_and_restart();
        let lease = self.wait_for_bucket_status("PrefixRefused: this cluster is fenced").await;
        let (said, series) = (&lease.annotations()[names::OBJECT_STORAGE], series.as_str().unwrap());
        assert!(said.contains(&format!("kafkacluster demo milena.dev/takes-over={series}")), "{said}");
        assert_eq!((owner(), broker.metric("milena_bucket_fenced")), (original, 1));

        self.patch_cluster(json!({ "annotations": { "milena.dev/takes-over": series } })).await;
        self.wait_for_bucket_status("Ready").await;
        assert_ne!(owner()["series"], series, "the annotation must not work a second time");
    }

    /// Restores a cluster from an etcd backup that is only seconds old. The backup therefore contains the
    /// token with which the original cluster still proves that it owns the bucket prefix. The restored broker
    /// starts either as after a crash or with an empty volume.
    pub(crate) async fn a_recent_backup_waits_for_the_original(&self) {
        let file = self.data_dir.path().join("bucket/owner.json");
        let url = format!("file://{}", file.parent().unwrap().display());
        let read = || serde_json::from_slice::<Value>(&std::fs::read(&file).unwrap()).unwrap();
        self.replace_cluster(json!({})).await;
        let mut broker = self.start_pod(&[("MILENA_OBJECT_STORAGE", &url)]);
        self.wait_for_bucket_status("Ready").await;

        let mut backed_up = Value::Null;
        broker.kill_change_restart(|_| backed_up = read());
        // Play the part of the original cluster, which still runs but cannot reach its API server. It cannot
        // replace the token that proves its ownership of the bucket prefix, so it shows that it is alive by
        // incrementing the heartbeat count in `owner.json`.
        let mut heartbeats = 0;
        wait_for("the backup yields", async || {
            let (mut record, next) = (read(), file.with_extension("next"));
            assert_eq!(record["token"], backed_up["token"], "the backup took the prefix");
            heartbeats += 1;
            record["heartbeats"] = json!(heartbeats);
            std::fs::write(&next, record.to_string()).unwrap();
            std::fs::rename(&next, &file).unwrap();
            let lease = self.api::<Lease>().get("demo-1").await.unwrap();
            let said = lease.annotations().get(names::OBJECT_STORAGE).cloned().unwrap_or_default();
            if said.starts_with("PrefixRefused: a broker that cannot reach") { Ok(()) } else { Err(said) }
        })
        .await;

        // The original cluster has stopped, so the restored cluster takes over the bucket prefix.
        self.wait_for_bucket_status("Ready").await;
        assert_ne!(read()["token"], backed_up["token"]);
    }

    pub(crate) async fn a_copy_that_was_orphaned_gives_its_topics_to_its_successor(&self) {
        let first = self.replace_cluster(copy_spec()).await;
        let broker = self.start_broker().await;
        let watch = broker.watch_copy("demo").await;
        let mut count = 0;
        let mut topics_go_with = async |owner: Option<&str>| {
            wait_for("the owner of a new topic", async || {
                count += 1;
                let name = format!("topic-{count}");
                broker.create_topic(topic(&name, 1)).await.unwrap();
                let made = self.api::<KafkaTopic>().get(&name).await.unwrap();
                let found = made.owner_references().first().map(|owner| owner.uid.clone());
                if found.as_deref() == owner { Ok(()) } else { Err(found) }
            })
            .await;
        };
        topics_go_with(Some(&first)).await;

        self.api::<KafkaCluster>().delete("demo", &DeleteParams::orphan()).await.unwrap();
        // Remove the finalizer, as Kubernetes' garbage collector would. The test has only an API server.
        self.patch_cluster(json!({ "finalizers": null })).await;
        topics_go_with(None).await;
        assert!(!watch.is_deleted().await);

        let second = self.replace_cluster(copy_spec()).await;
        topics_go_with(Some(&second)).await;
        assert!(!watch.is_deleted().await);
        self.api::<KafkaCluster>().delete("demo", &DeleteParams::default()).await.unwrap();
        assert!(watch.is_deleted().await);
    }

    /// Starts the broker binary with the environment of the pod `demo-1`, plus the variables in `more`.
    fn start_pod(&self, more: &[(&str, &str)]) -> Process {
        let kubeconfig = self.data_dir.path().join("kubeconfig");
        std::fs::write(&kubeconfig, self.plane.kubeconfig()).unwrap();
        let internal = format!("127.0.0.1:{}", free_ports(1));
        let variables = [
            ("KUBECONFIG", kubeconfig.to_str().unwrap()),
            ("MILENA_CLUSTER", "demo"),
            ("MILENA_NAMESPACE", "default"),
            ("MILENA_POD_NAME", "demo-1"),
            ("MILENA_POD_IP", "127.0.0.1"),
            ("MILENA_INTERNAL_LISTEN", &internal),
        ];
        Process::start_with(&[], &[&variables, more].concat())
    }

    /// Re-creates the KafkaCluster with the same cluster ID and returns its UID.
    async fn replace_cluster(&self, mut spec: Value) -> String {
        let clusters = self.api::<KafkaCluster>();
        if clusters.get_opt("demo").await.unwrap().is_some() {
            clusters.delete("demo", &DeleteParams::default()).await.unwrap();
        }
        (spec["brokers"], spec["storage"]) = (json!(2), json!({ "size": "1Gi", "deleteWithCluster": true }));
        let mut cluster = KafkaCluster::new("demo", serde_json::from_value(spec).unwrap());
        cluster.annotations_mut().insert(names::CLUSTER_ID.to_owned(), "MkU3OEVBNTcwNTJENDM2Qg".to_owned());
        clusters.create(&PostParams::default(), &cluster).await.unwrap().uid().unwrap()
    }

    async fn patch_cluster(&self, metadata: Value) {
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        self.api::<KafkaCluster>().patch("demo", &PatchParams::default(), &patch).await.unwrap();
    }

    async fn wait_for_bucket_status(&self, start: &str) -> Lease {
        wait_for(start, async || {
            let lease = self.api::<Lease>().get_opt("demo-1").await.unwrap().ok_or(None)?;
            let said = lease.annotations().get(names::OBJECT_STORAGE).cloned();
            if said.as_ref().is_some_and(|said| said.starts_with(start)) { Ok(lease) } else { Err(said) }
        })
        .await
    }
}
