//! Tests that a running broker learns the clients' zones from the address ranges on the `<cluster>-members`
//! object, and reports the producers' zones to the operator.

use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams, PostParams},
};
use milena_cluster_protocol::usage::{Request, Response};
use milena_crds::{KafkaCluster, KafkaPartitions, KafkaPartitionsSpec, names};
use milena_test_support::wire::{Client, batch, produce};
use serde_json::json;
use uuid::Uuid;

use crate::scene::{Scene, wait_for};

impl Scene {
    /// Places broker 1 and the client in zone `a`, and checks that the broker reports the producer's zone.
    /// The broker must lead `topic` and accept the operator's requests on `port`.
    pub(crate) async fn reports_producer_zones(&self, client: &mut Client, port: u16, topic: Uuid) {
        let parameters = PatchParams::default();
        let allowed = Patch::Merge(json!({ "spec": { "zones": { "leadNearProducers": true } } }));
        self.api::<KafkaCluster>().patch("demo", &parameters, &allowed).await.unwrap();
        let zoned = Patch::Merge(json!({ "metadata": { "annotations": { names::ZONE: "a" } } }));
        self.api::<Lease>().patch("demo-1", &parameters, &zoned).await.unwrap();
        let spec = KafkaPartitionsSpec { cluster: "demo".into(), ..Default::default() };
        let mut members = KafkaPartitions::new("demo-members", spec);
        members.annotations_mut().insert(names::NODE_RANGES.into(), r#"{"a":["127.0.0.0/24"]}"#.into());
        self.api::<KafkaPartitions>().create(&PostParams::default(), &members).await.unwrap();
        let origin = wait_for("the broker knows the producer's zone", async || {
            produce(client, topic, 1, batch(100_000));
            let frame = self.call_as_operator(port, &Request {}.encode()).await;
            let response = frame.map(|frame| Response::decode(&frame).unwrap());
            response.as_ref().ok().and_then(|response| response.origins.first().cloned()).ok_or(response)
        })
        .await;
        assert_eq!((origin.topic, origin.partition, origin.zone.as_str()), (topic, 1, "a"));
        assert!(origin.from_zone > 0 && origin.from_zone == origin.from_here, "{origin:?}");
    }
}
