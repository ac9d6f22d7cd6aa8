//! A copy of another cluster: what it tells the operator, and what goes when it is deleted.

use k8s_openapi::api::coordination::v1::Lease;
use kube::{ResourceExt as _, api::DeleteParams};
use milena_crds::{KafkaCluster, KafkaTopic, names};

use crate::{
    scene::{Scene, wait_for},
    support::{Process, create, free_ports},
};

impl Scene {
    pub async fn a_copy_deletes_what_it_wrote_at_its_end_alone(&self) {
        let [origin, own] = ["origin", "own"].map(|name| self.data_dir.path().join(name));
        let [origin_url, own_url] = [&origin, &own].map(|folder| format!("file://{}", folder.display()));
        let kubeconfig = self.data_dir.path().join("kubeconfig");
        std::fs::write(&kubeconfig, self.plane.kubeconfig()).unwrap();
        let mut production = Process::start(&["--object-storage", &origin_url]);
        create(&mut production.connect(), "orders", 2);
        assert!(production.terminate());

        let internal = format!("127.0.0.1:{}", free_ports(1));
        let variables = [
            ("KUBECONFIG", kubeconfig.to_str().unwrap()),
            ("MILENA_CLUSTER", "demo"),
            ("MILENA_NAMESPACE", "default"),
            ("MILENA_POD_NAME", "demo-1"),
            ("MILENA_POD_IP", "127.0.0.1"),
            ("MILENA_INTERNAL_LISTEN", &internal),
            ("MILENA_OBJECT_STORAGE", &own_url),
            ("MILENA_COPY_OF", &origin_url),
        ];
        let mut copy = Process::start_with(&[], &variables);
        let lease = self.says_of_its_bucket("Restoring: ").await;
        let topic = wait_for("the topic is made", async || {
            self.api::<KafkaTopic>().get_opt("orders").await.unwrap().ok_or("not yet")
        })
        .await;
        assert_eq!((topic.spec.partitions, topic.owner_references()[0].name.as_str()), (2, "demo"));
        self.lead_by(1, &lease.annotations()[names::LOG_GENERATION], topic.topic_id().unwrap(), 2, 1).await;
        self.says_of_its_bucket("Ready").await;

        assert!(copy.terminate());
        assert!(own.join("cluster.json").exists(), "a restart is not the end");
        copy.kill_and_restart();
        self.registered_in("demo-1", 2).await;
        self.says_of_its_bucket("Ready").await;
        self.api::<KafkaCluster>().delete("demo", &DeleteParams::default()).await.unwrap();
        assert!(copy.terminate());
        assert_eq!(std::fs::read_dir(&own).unwrap().count(), 0);
        assert!(origin.join("cluster.json").exists() && origin.join("catalog").exists());
    }

    async fn says_of_its_bucket(&self, start: &str) -> Lease {
        wait_for(start, async || {
            let lease = self.api::<Lease>().get_opt("demo-1").await.unwrap().ok_or(None)?;
            let said = lease.annotations().get(names::OBJECT_STORAGE).cloned();
            if said.as_ref().is_some_and(|said| said.starts_with(start)) { Ok(lease) } else { Err(said) }
        })
        .await
    }
}
