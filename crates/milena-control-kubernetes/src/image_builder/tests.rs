use k8s_openapi::{
    api::coordination::v1::LeaseSpec, apimachinery::pkg::apis::meta::v1::MicroTime, jiff::Timestamp,
};
use milena_control::cluster::Features;
use milena_crds::{KafkaClusterSpec, KafkaPartitions, KafkaPartitionsSpec, KafkaTopicSpec, KafkaTopicStatus};

use super::*;

const ID: &str = "11111111-2222-3333-4444-555555555555";
const OTHER: &str = "66666666-2222-3333-4444-555555555555";
const STATE: &str = "replicas=0 leader=0 leaderEpoch=1 partitionEpoch=1 isr=0.0000000a-0 elr=";

/// The image builder of broker 0 in cluster `demo`.
struct Scene {
    builder: ImageBuilder,
}

impl Scene {
    fn new() -> Scene {
        let place = BrokerIdentity {
            cluster: "demo".into(),
            namespace: "kafka".into(),
            pod: "demo-0".into(),
            broker: 0,
            pod_ip: None,
            rack: None,
            features: Features::supported(false),
        };
        let builder = ImageBuilder::new(place, endpoint('a'), Arc::default(), Arc::default());
        Scene { builder }
    }

    fn take(&mut self, change: Change) {
        self.builder.apply_change(change);
    }

    fn renew(&mut self, broker: i32) {
        self.take(Change::Lease(ObjectChange::Applied(Box::new(lease(broker, Some("holder"), 0)))));
    }

    fn renew_all(&mut self, brokers: &[i32]) {
        brokers.iter().for_each(|broker| self.renew(*broker));
    }

    fn alive(&mut self) -> Vec<i32> {
        let image = self.builder.image();
        image.brokers.iter().filter(|(_, broker)| broker.alive).map(|(id, _)| *id).collect()
    }

    fn visible_brokers(&mut self) -> Vec<i32> {
        self.builder.image().brokers.keys().copied().collect()
    }

    fn wants(&mut self, brokers: i32) {
        let storage = serde_json::from_value(serde_json::json!({"size": "1Gi"})).unwrap();
        let mut cluster = KafkaCluster::new("demo", KafkaClusterSpec::new(brokers, storage));
        cluster.metadata.uid = Some(ID.to_owned());
        self.take(Change::Cluster(ObjectChange::Applied(Box::new(cluster))));
    }
}

/// Returns an endpoint whose key repeats `digit`.
fn endpoint(digit: char) -> Endpoint {
    Endpoint { port: 9091, key: digit.to_string().repeat(64).parse().unwrap() }
}

fn lease(broker: i32, holder: Option<&str>, second: i64) -> Lease {
    let mut lease = Lease::default();
    lease.metadata.name = Some(format!("demo-{broker}"));
    let endpoint = format!("demo-broker-{broker}.kafka.svc:9092");
    lease.annotations_mut().insert(names::ENDPOINT.to_owned(), endpoint);
    lease.spec = Some(LeaseSpec {
        holder_identity: holder.map(str::to_owned),
        lease_duration_seconds: Some(3),
        lease_transitions: Some(1),
        renew_time: Some(MicroTime(Timestamp::from_second(second).unwrap())),
        ..LeaseSpec::default()
    });
    lease
}

fn topic(object: &str, uid: &str) -> KafkaTopic {
    let spec = KafkaTopicSpec {
        cluster: "demo".into(),
        topic_name: None,
        partitions: 1,
        replicas: Some(1),
        config: Default::default(),
    };
    let mut topic = KafkaTopic::new(object, spec);
    topic.metadata.uid = Some(uid.to_owned());
    topic
}

fn partitions(ids: &[&str]) -> KafkaPartitions {
    let spec = KafkaPartitionsSpec {
        cluster: "demo".into(),
        partitions: ids.iter().map(|id| (format!("{id}/0"), STATE.to_owned())).collect(),
        ..KafkaPartitionsSpec::default()
    };
    KafkaPartitions::new("demo-0", spec)
}

/// Applies one KafkaPartitions object with these partitions of topic `ID`, and returns how many partitions clients see.
fn visible_after(scene: &mut Scene, object: &str, indexes: std::ops::Range<i32>) -> Option<i32> {
    let mut chunk = partitions(&[]);
    chunk.metadata.name = Some(object.to_owned());
    chunk.spec.partitions = indexes.map(|index| (format!("{ID}/{index}"), STATE.to_owned())).collect();
    scene.take(Change::Partitions(ObjectChange::Applied(Box::new(chunk))));
    scene.builder.image().topic_by_id(ID.parse().unwrap()).map(|topic| topic.partition_count())
}

fn apply_topic(scene: &mut Scene, name: &str, in_spec: i32, in_status: i32) {
    let mut object = topic("object", ID);
    (object.spec.topic_name, object.spec.partitions) = (Some(name.to_owned()), in_spec);
    object.metadata.generation = Some(in_spec.into());
    let topic_id = Some(ID.to_owned());
    object.status = Some(KafkaTopicStatus { topic_id, partitions: in_status, ..Default::default() });
    scene.take(Change::Topic(ObjectChange::Applied(Box::new(object))));
}

#[test]
fn a_new_topic_is_hidden_until_it_has_all_partitions() {
    for name in ["__consumer_offsets", "orders"] {
        for in_status in [0, 300] {
            let mut scene = Scene::new();
            scene.take(Change::Topic(ObjectChange::Listed));
            apply_topic(&mut scene, name, 300, in_status);
            assert_eq!(visible_after(&mut scene, "demo-0", 0..256), None);
            assert_eq!(visible_after(&mut scene, "demo-1", 256..300), Some(300));
            // Raise the spec to 400 partitions, while the status stays at 300. Clients must keep seeing 300
            // partitions, whether the operator has declined the change (internal topic) or has not acted on
            // it yet (ordinary topic).
            apply_topic(&mut scene, name, 400, 300);
            assert_eq!(visible_after(&mut scene, "demo-1", 256..300), Some(300));
        }
    }
}

#[test]
fn only_an_internal_topic_is_hidden_at_the_start_for_missing_partitions() {
    for (name, visible) in [("__transaction_state", None), ("orders", Some(256))] {
        let mut scene = Scene::new();
        apply_topic(&mut scene, name, 300, 300);
        assert_eq!(visible_after(&mut scene, "demo-0", 0..256), visible);
    }
}

#[test]
fn a_topic_stays_visible_while_it_grows() {
    let mut scene = Scene::new();
    scene.take(Change::Topic(ObjectChange::Listed));
    apply_topic(&mut scene, "orders", 1, 0);
    assert_eq!(visible_after(&mut scene, "demo-0", 0..1), Some(1));
    apply_topic(&mut scene, "orders", 300, 300);
    assert_eq!(visible_after(&mut scene, "demo-0", 0..1), Some(1));
}

#[test]
fn the_image_is_complete_when_every_kind_was_listed() {
    let mut scene = Scene::new();
    scene.wants(1);
    let lists = [
        Change::Cluster(ObjectChange::Listed),
        Change::Topic(ObjectChange::Listed),
        Change::Partitions(ObjectChange::Listed),
        Change::Lease(ObjectChange::Listed),
        Change::User(ObjectChange::Refused),
        Change::Credentials(ObjectChange::Listed),
    ];
    for list in lists {
        assert!(!scene.builder.is_complete());
        scene.take(list);
    }
    assert!(scene.builder.is_complete());
    // Once every watch has delivered its initial list, the metadata image stays complete even if a watch
    // fails.
    scene.take(Change::Lease(ObjectChange::Broken));
    assert!(scene.builder.is_complete());
}

#[test]
fn a_released_lease_marks_its_broker_dead_at_once() {
    let mut scene = Scene::new();
    scene.renew_all(&[0, 1]);
    scene.take(Change::Lease(ObjectChange::Applied(Box::new(lease(1, None, 7)))));
    assert_eq!(scene.alive(), [0]);
}

#[test]
fn this_broker_is_always_there() {
    let mut scene = Scene::new();
    assert_eq!(scene.alive(), [0]);
    scene.renew(0);
    scene.take(Change::Lease(ObjectChange::Gone("demo-0".into())));
    assert_eq!(scene.alive(), [0]);
    let image = scene.builder.image();
    assert_eq!(image.brokers[&0].host.as_deref(), Some("demo-broker-0.kafka.svc"));
}

#[test]
fn scaled_down_brokers_are_removed_once_dead() {
    let mut scene = Scene::new();
    scene.wants(3);
    scene.renew_all(&[0, 1, 2]);
    scene.wants(2);
    assert_eq!(scene.visible_brokers(), [0, 1, 2], "it may still lead");
    scene.take(Change::Lease(ObjectChange::Applied(Box::new(lease(2, None, 7)))));
    assert_eq!(scene.visible_brokers(), [0, 1]);
    scene.take(Change::Lease(ObjectChange::Gone("demo-1".into())));
    assert_eq!(scene.visible_brokers(), [0]);
}

#[test]
fn foreign_leases_and_leases_without_an_endpoint_are_ignored() {
    let mut scene = Scene::new();
    let mut nowhere = lease(1, Some("holder"), 0);
    nowhere.metadata.annotations = None;
    scene.take(Change::Lease(ObjectChange::Applied(Box::new(nowhere))));
    let mut strange = lease(1, Some("holder"), 0);
    strange.metadata.name = Some("demo-operator".to_owned());
    scene.take(Change::Lease(ObjectChange::Applied(Box::new(strange))));
    assert_eq!(scene.visible_brokers(), [0]);
}

#[test]
fn topics_come_and_go_with_their_objects() {
    let mut scene = Scene::new();
    scene.take(Change::Partitions(ObjectChange::Applied(Box::new(partitions(&[ID])))));
    scene.take(Change::Topic(ObjectChange::Applied(Box::new(topic("orders", ID)))));
    assert!(scene.builder.image().topic("orders").is_some());
    // The KafkaTopic was re-created while the watch was down, so it has a new topic id. Clients see neither
    // the old topic nor the new one, which has no partitions yet.
    scene.take(Change::Topic(ObjectChange::Applied(Box::new(topic("orders", OTHER)))));
    assert!(scene.builder.image().topic("orders").is_none());
    scene.take(Change::Partitions(ObjectChange::Applied(Box::new(partitions(&[ID, OTHER])))));
    let id = scene.builder.image().topic("orders").unwrap().id;
    assert_eq!(id, Uuid::parse_str(OTHER).unwrap());
    scene.take(Change::Topic(ObjectChange::Gone("orders".into())));
    assert!(scene.builder.image().topic("orders").is_none());
    assert!(scene.builder.image().known.contains(&id), "its data stays");
}

#[test]
fn restored_objects_give_the_cluster_id_and_neither_states_nor_addresses() {
    let mut scene = Scene::new();
    let storage = serde_json::from_value(serde_json::json!({"size": "1Gi"})).unwrap();
    let mut cluster = KafkaCluster::new("demo", KafkaClusterSpec::new(2, storage));
    cluster.metadata.uid = Some(ID.to_owned());
    cluster.annotations_mut().insert(names::CLUSTER_ID.to_owned(), "MkU3OEVBNTcwNTJENDM2Qg".to_owned());
    scene.take(Change::Cluster(ObjectChange::Applied(Box::new(cluster))));
    assert_eq!(&*scene.builder.image().cluster_id, "MkU3OEVBNTcwNTJENDM2Qg");

    scene.take(Change::Topic(ObjectChange::Applied(Box::new(topic("orders", ID)))));
    for (noted, acts) in [("earlier", false), (OTHER, true)] {
        let mut object = partitions(&[ID]);
        object.metadata.uid = Some(OTHER.to_owned());
        object.annotations_mut().insert(names::OWN_UID.to_owned(), noted.to_owned());
        scene.take(Change::Partitions(ObjectChange::Applied(Box::new(object))));
        assert_eq!(scene.builder.image().topic("orders").unwrap().partition(0).is_some(), acts);
    }

    let mut copy = lease(1, Some("holder"), 0);
    copy.annotations_mut().insert(names::ENDPOINT.to_owned(), "demo-broker-1.first.svc:9092".to_owned());
    scene.take(Change::Lease(ObjectChange::Applied(Box::new(copy))));
    assert_eq!(scene.visible_brokers(), [0]);
}

#[test]
fn a_broker_marked_dead_is_dead_until_it_renews() {
    let mut scene = Scene::new();
    scene.renew_all(&[0, 1]);
    let mut noted = lease(1, Some("holder"), 1);
    noted.annotations_mut().insert(names::BELIEVED_DEAD.to_owned(), "7".to_owned());
    scene.take(Change::Lease(ObjectChange::Applied(Box::new(noted.clone()))));
    assert_eq!(scene.alive(), [0, 1], "the mark is for another broker epoch");
    noted.annotations_mut().insert(names::BELIEVED_DEAD.to_owned(), "1".to_owned());
    scene.take(Change::Lease(ObjectChange::Applied(Box::new(noted))));
    assert_eq!(scene.alive(), [0]);
    assert_eq!(scene.visible_brokers(), [0, 1], "it may come back");
    scene.renew(1);
    assert_eq!(scene.alive(), [0, 1], "the operator was wrong");
}

#[test]
fn offline_partitions_appear_in_the_image() {
    let mut scene = Scene::new();
    scene.renew_all(&[0, 1]);
    for broker in [0, 1] {
        let mut troubled = lease(broker, Some("holder"), 2);
        troubled.annotations_mut().insert(names::OFFLINE_PARTITIONS.to_owned(), format!("{ID}/3"));
        scene.take(Change::Lease(ObjectChange::Applied(Box::new(troubled))));
        assert_eq!(scene.builder.image().brokers[&broker].offline.to_string(), format!("{ID}/3"));
    }
}

#[test]
fn keys_and_features_of_an_earlier_broker_epoch_are_ignored() {
    let mut scene = Scene::new();
    let mut reported = lease(1, Some("holder"), 0);
    let notes = [
        (names::INTERNAL_ENDPOINT, endpoint('b').annotation(1)),
        (names::OPERATOR_KEY, milena_cluster_protocol::operator_annotation(endpoint('c').key, 1)),
        (names::FEATURES, Features::supported(false).to_string()),
    ];
    reported.annotations_mut().extend(notes.map(|(name, text)| (name.to_owned(), text)));
    let mut seen = |lease: &Lease| {
        scene.take(Change::Lease(ObjectChange::Applied(Box::new(lease.clone()))));
        let image = scene.builder.image();
        assert_eq!(image.brokers[&0].internal, Some(endpoint('a')));
        let broker = &image.brokers[&1];
        (broker.internal, broker.operator, broker.features.clone())
    };
    assert_eq!(seen(&reported), (Some(endpoint('b')), Some(endpoint('c').key), Features::supported(false)));
    reported.spec.as_mut().unwrap().lease_transitions = Some(2);
    assert_eq!(seen(&reported), (None, None, Features::default()));
}
