//! How a broker reads KafkaMirrors and updates them on behalf of Kafka clients.

use k8s_openapi::api::core::v1::Secret;
use kafka_protocol::ResponseError;
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams},
};
use milena_control::{
    ClusterAdmin as _, MetadataSource as _, Mirrored, NewTopic, Origin,
    cluster::ClusterImage,
    mirrored::user_object,
    quotas::{Quota, QuotaEntity, QuotaSubject},
    users::{UserEdit, new_spec},
};
use milena_control_kubernetes::Kubernetes;
use milena_crds::{
    KafkaMirror,
    mirror::{MIRRORS_KEY, Phase, Serving},
    names,
};
use serde_json::json;
use uuid::Uuid;

use crate::scene::{GENERATION, Scene, sees, topic};

fn phase(image: &ClusterImage) -> Option<Phase> {
    image.mirrors.get("old").map(|plan| plan.phase)
}

impl Scene {
    pub(crate) async fn mirrors_are_planned_and_remembered(&mut self) {
        let broker = self.start_broker().await;
        self.clients_list_and_cut_over_mirrors(&broker).await;
        self.plan(Phase::Returning).await;
        let origin = Origin::read("source//uid").unwrap();
        let mirrored = Some(Mirrored { mirror: "old".to_owned(), id: None, origin: origin.clone() });
        let id = broker.create_topic(NewTopic { mirrored, ..topic("orders", 1) }).await.unwrap();
        self.lead(id, 1, 1).await;
        sees(&broker, |image| phase(image) == Some(Phase::Returning) && image.topic("orders").is_some())
            .await;
        self.mirrors_claim_topics_and_write_users(&broker, id, &origin).await;
        broker.release().await;
        drop(broker);

        self.plane.stop_api_server();
        let broker = self.start_broker().await;
        let known = broker.image().borrow().clone();
        let orders = known.topic("orders").unwrap();
        assert_eq!((known.from_cache, phase(&known)), (true, Some(Phase::Returning)));
        assert_eq!((orders.mirror.as_deref(), orders.origin.as_ref()), (Some("old"), Some(&origin)));

        self.plane.start_api_server().await;
        sees(&broker, |image| !image.from_cache).await;
        self.plan(Phase::Following).await;
        let state =
            format!("replicas=0 leader=0 leaderEpoch=1 partitionEpoch=2 isr=0.{GENERATION} elr= mirror=old");
        self.write_states([(format!("{id}/0"), state)].into()).await;
        sees(&broker, |image| phase(image) == Some(Phase::Following)).await;
        assert!(broker.image().borrow().topic("orders").unwrap().partition(0).unwrap().mirror.is_some());
    }

    async fn mirrors_claim_topics_and_write_users(&self, broker: &Kubernetes, id: Uuid, origin: &Origin) {
        for origin in [&Origin { id: Some(Uuid::from_u128(7)), ..origin.clone() }, origin] {
            let mirrored = Mirrored { mirror: "old".to_owned(), id: None, origin: origin.clone() };
            broker.assign_to_mirror(id, mirrored).await.unwrap();
            sees(broker, |image| image.topic_by_id(id).unwrap().origin.as_ref() == Some(origin)).await;
        }
        let (object, limit) =
            (user_object("old", "CN=alice"), |rate| [(Quota::ProducerByteRate, Some(rate))].into());
        for rate in [1.0, 2.0] {
            let mut spec = new_spec("", &object, "CN=alice");
            UserEdit::Quotas(None, limit(rate)).apply(&mut spec);
            broker.put_user(&object, Some(spec.clone())).await.unwrap();
            sees(broker, |image| {
                image.users.objects.get(&*object).is_some_and(|it| it.spec.quotas == spec.quotas)
            })
            .await;
        }
        // A quota that a Kafka client sets is stored in a separate KafkaUser, so it survives the deletion of
        // the KafkaUser that the mirror created.
        let alice = QuotaEntity { user: Some(QuotaSubject::Named("CN=alice".to_owned())), client: None };
        broker.alter_quotas(alice, limit(3.0)).await.unwrap();
        broker.put_user(&object, None).await.unwrap();
        sees(broker, |image| {
            image.users.objects.keys().map(|name| &**name).eq([&*names::object_name("CN=alice")])
        })
        .await;
    }

    /// Writes the mirror plan with this phase for the brokers, as the operator would.
    async fn plan(&self, phase: Phase) {
        let records = json!({ "old": { "plan": { "name": "old", "phase": phase } } }).to_string();
        let name = names::credentials_secret("demo");
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": { MIRRORS_KEY: records },
        });
        self.api::<Secret>()
            .patch(&name, &PatchParams::apply("operator").force(), &Patch::Apply(secret))
            .await
            .unwrap();
    }

    async fn clients_list_and_cut_over_mirrors(&self, broker: &Kubernetes) {
        let api = self.api::<KafkaMirror>();
        for (name, cluster) in [("old", "demo"), ("others", "elsewhere")] {
            let source =
                json!({ "bootstrapServers": "old-kafka:9093", "config": { "sasl.password": "s3cret" } });
            let mirror = json!({
                "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaMirror",
                "metadata": { "name": name, "annotations": { "last-applied": "s3cret" } },
                "spec": { "cluster": cluster, "source": source },
            });
            api.patch(name, &PatchParams::apply("user"), &Patch::Apply(mirror)).await.unwrap();
        }
        let all = broker.mirrors().await.unwrap();
        assert_eq!(all.iter().map(|mirror| mirror.name_any()).collect::<Vec<_>>(), ["old"]);
        assert!(!serde_json::to_string(&all).unwrap().contains("s3cret"));
        for (serving, without_source) in [(Serving::Here, true), (Serving::Source, false)] {
            broker.set_serving("old", serving, without_source).await.unwrap();
            let mirror = api.get("old").await.unwrap();
            let is_noted = mirror.annotations().contains_key(names::CUT_WITHOUT_SOURCE);
            assert_eq!((mirror.spec.serving, is_noted), (serving, without_source));
        }
        let refused = broker.set_serving("others", Serving::Here, false).await.unwrap_err();
        assert_eq!(refused.code, ResponseError::ResourceNotFound);
    }
}
