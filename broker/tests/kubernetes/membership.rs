//! Tests that an attacker who may write Leases cannot impersonate a broker or the operator.

use std::io;

use k8s_openapi::api::coordination::v1::Lease;
use kafka_protocol::messages::MetadataRequest;
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams, PostParams},
};
use milena_cluster_protocol::{
    Endpoint, Introduction, KeyPair, Member, Tls, introduce,
    introduction::members::{CONDITION, Members, annotation_of, object_name},
    operator_annotation,
};
use milena_crds::{KafkaCluster, KafkaPartitions, KafkaPartitionsSpec, KafkaTopic, names};
use serde_json::json;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::{
    isolated_leader::produce,
    scene::{Scene, wait_for},
};

/// IDs of two running brokers, and of a third that exists only as a forged Lease.
const BROKERS: [i32; 3] = [6, 7, 8];

impl Scene {
    /// A key in a forged Lease is rejected, because brokers trust only the keys in the KafkaPartitions object
    /// `demo-members`, which only they and the operator can write.
    pub(crate) async fn forged_lease_is_rejected(&self) {
        let operator = KeyPair::generate().unwrap();
        self.members_are_known(&operator).await;
        let [leader, follower, stranger] = BROKERS;
        let kubeconfig = self.plane.kubeconfig();
        let [led, followed] = [leader, follower].map(|id| self.start_one(id, &kubeconfig));
        self.make("known", "demo", None).await;
        let topic = self.api::<KafkaTopic>().get("known").await.unwrap().topic_id().unwrap();
        let mut isr = Vec::new();
        for id in [leader, follower] {
            let lease = self.registered_in(&format!("demo-{id}"), 1).await;
            isr.push(format!("{id}.{}", lease.annotations()[names::LOG_GENERATION]));
        }
        let isr = isr.join(",");
        let state = format!("replicas=6,7 leader=6 leaderEpoch=1 partitionEpoch=1 isr={isr} elr=");
        self.write_states([(format!("{topic}/0"), state)].into()).await;
        wait_for("the brokers replicate a record", async || match produce(&mut led.connect(), topic) {
            (0, ..) => Ok(()),
            other => Err(other),
        })
        .await;

        // Forge a complete, freshly renewed Lease.
        let key = KeyPair::generate().unwrap();
        let mut lease = self.api::<Lease>().get(&format!("demo-{follower}")).await.unwrap();
        lease.metadata.resource_version = None;
        lease.metadata.name = Some(format!("demo-{stranger}"));
        let endpoint = Endpoint { port: names::INTERNAL_PORT, key: key.public() }.annotation(1);
        lease.annotations_mut().insert(names::INTERNAL_ENDPOINT.to_owned(), endpoint);
        self.api::<Lease>().create(&PostParams::default(), &lease).await.unwrap();
        let note = json!({ names::OPERATOR_KEY: operator_annotation(key.public(), 1) });
        let note = Patch::Merge(json!({ "metadata": { "annotations": note } }));
        self.api::<Lease>().patch(&format!("demo-{leader}"), &PatchParams::default(), &note).await.unwrap();
        let object = self.api::<KafkaPartitions>().get(&object_name("demo")).await.unwrap();
        let at = Members::read(object.annotations()).brokers[&leader];
        let at = (at.address.unwrap(), at.endpoint.unwrap().port);
        for from in [Member::Broker(stranger), Member::Broker(follower), Member::Operator] {
            let refused = greet(at, &key, from).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied, "{from}: {refused}");
        }
        greet(at, &operator, Member::Operator).await.unwrap();
        let listed = followed.connect().ask(9, &MetadataRequest::default()).brokers;
        assert!(
            listed.iter().all(|broker| broker.node_id.0 != stranger),
            "clients are sent there: {listed:?}"
        );
        self.clear_members_condition().await;
    }

    /// Creates the KafkaPartitions object that lists the public keys of the operator and the brokers, and
    /// sets the KafkaCluster's `Members` condition. The operator normally does this before brokers start.
    async fn members_are_known(&self, operator: &KeyPair) {
        let spec = KafkaPartitionsSpec { cluster: "demo".to_owned(), ..KafkaPartitionsSpec::default() };
        let mut object = KafkaPartitions::new(&object_name("demo"), spec);
        object.annotations_mut().insert(annotation_of(Member::Operator), operator.public().to_string());
        self.api::<KafkaPartitions>().create(&PostParams::default(), &object).await.unwrap();
        let condition = json!({
            "type": CONDITION, "status": "True", "reason": "Known", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        self.set_conditions(json!([condition])).await;
    }

    /// Removes the `Members` condition from the KafkaCluster's status.
    async fn clear_members_condition(&self) {
        self.set_conditions(json!([])).await;
    }

    async fn set_conditions(&self, conditions: serde_json::Value) {
        let status = Patch::Merge(json!({ "status": { "conditions": conditions } }));
        self.api::<KafkaCluster>().patch_status("demo", &PatchParams::default(), &status).await.unwrap();
    }
}

/// Connects to broker 6 and claims to be `from`, using `key`.
async fn greet(at: (std::net::IpAddr, u16), key: &KeyPair, from: Member) -> io::Result<()> {
    let connector = TlsConnector::from(Tls::new(key).unwrap().client);
    let mut stream = connector.connect(Tls::server_name().unwrap(), TcpStream::connect(at).await?).await?;
    introduce(&mut stream, Introduction { from, to: BROKERS[0], encrypt: true }).await?;
    Ok(())
}
