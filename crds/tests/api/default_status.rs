//! Tests the status that the API server reports for resources that no operator has reconciled.

use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use milena_crds::{
    KafkaCluster, KafkaConnect, KafkaConnector, KafkaMirror, KafkaSchema, KafkaTopic, KafkaUser, rules,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::apply;

pub(crate) async fn check_all(client: &Client) {
    let checked = [
        check::<KafkaCluster>(client, "{storage: {size: 1Gi}}").await,
        check::<KafkaConnect>(client, "{cluster: demo, image: connect}").await,
        check::<KafkaConnector>(client, "{connect: demo, class: FileStreamSource}").await,
        check::<KafkaMirror>(client, "{cluster: demo, source: {bootstrapServers: 'old:9092'}}").await,
        check::<KafkaSchema>(client, "{cluster: demo, topic: a, schema: x}").await,
        check::<KafkaTopic>(client, "{cluster: demo}").await,
        check::<KafkaUser>(client, "{cluster: demo}").await,
    ];
    assert_eq!(checked.len() + 1, rules::definitions().len(), "only KafkaPartitions has no status");
    assert_eq!(checked[3], json!({ "observedGeneration": -1 }), "a new mirror shows no lag");

    // `observedGeneration` must also default to -1 if a status is written without it, as happens when a
    // resource is restored from a backup.
    let topics: Api<KafkaTopic> = Api::default_namespaced(client.clone());
    for (written, read) in [(Some(1), 1), (None, -1)] {
        let patch = Patch::Merge(json!({ "status": { "observedGeneration": written } }));
        let topic = topics.patch_status("unobserved", &PatchParams::default(), &patch).await.unwrap();
        assert_eq!(topic.status.unwrap().observed_generation, Some(read));
    }
}

/// Creates a resource of the kind, and returns its status.
async fn check<K: kube::Resource<DynamicType = ()> + DeserializeOwned>(client: &Client, spec: &str) -> Value {
    let kind = K::kind(&());
    let object = json!(apply(client, &kind, "unobserved", spec).await.unwrap());
    assert_eq!(object["status"]["observedGeneration"], -1, "{kind}");
    serde_json::from_value::<K>(object.clone()).unwrap();
    object["status"].clone()
}
