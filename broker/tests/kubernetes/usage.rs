//! The disk usage and traffic that a broker reports to the operator.

use kafka_protocol::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
};
use kube::ResourceExt as _;
use milena_cluster_protocol::usage::{Request, Response};
use milena_crds::{KafkaTopic, names};
use milena_test_support::wire::{Client, batch, free_ports, produce};

use crate::scene::{Scene, wait_for};

impl Scene {
    /// Produces to one of two partitions and consumes from the other.
    pub(crate) async fn process_reports_its_usage(&self) {
        let port = free_ports(1);
        let process = self.start_process(port);
        let lease = self.registered_in("demo-1", 1).await;
        assert_eq!(lease.annotations()[names::INTERNAL_VERSION], "6");
        self.make("weighed", "demo", None).await;
        let topics = self.api::<KafkaTopic>();
        let two = kube::api::Patch::Merge(serde_json::json!({ "spec": { "partitions": 2 } }));
        let id = topics.patch("weighed", &Default::default(), &two).await.unwrap().topic_id().unwrap();
        self.lead_by(1, &lease.annotations()[names::LOG_GENERATION], id, 2, 1).await;
        let mut client = process.connect();
        let read = |client: &mut Client, index: i32| {
            let partition = FetchPartition::default().with_partition(index).with_partition_max_bytes(1 << 20);
            let topic = FetchTopic::default().with_topic_id(id).with_partitions(vec![partition]);
            let response = client.ask(13, &FetchRequest::default().with_topics(vec![topic]));
            response.responses[0].partitions[0].error_code
        };
        wait_for("it leads", async || match [0, 1].map(|index| read(&mut client, index)) {
            [0, 0] => Ok(()),
            errors => Err(errors),
        })
        .await;
        // Returns the partitions with traffic since the last request, and the response.
        let send = async || {
            let frame =
                wait_for("it answers", async || self.call_as_operator(port, &Request {}.encode()).await)
                    .await;
            let response = Response::decode(&frame).unwrap();
            let busy = response.partitions.iter().filter(|one| one.traffic > 0);
            assert_eq!(busy.clone().map(|one| one.traffic).sum::<u64>(), response.traffic);
            (busy.map(|one| one.partition).collect::<Vec<_>>(), response)
        };
        let (large, small) = (batch(500_000), batch(100_000));
        produce(&mut client, id, 0, large.clone());
        produce(&mut client, id, 1, small.clone());
        let (busy, response) = send().await;
        assert_eq!((response.broker, response.epoch, busy), (1, 1, vec![0, 1]));
        let sizes: Vec<usize> = response.partitions.iter().map(|one| one.size.try_into().unwrap()).collect();
        assert_eq!(sizes, [large.len(), small.len()]);
        assert_eq!(usize::try_from(response.logs), Ok(large.len() + small.len()));
        assert!(
            matches!(response.disks[..], [disk] if response.logs <= disk.used && disk.used <= disk.size),
            "{response:?}"
        );
        assert!(send().await.0.is_empty());
        assert_eq!(read(&mut client, 1), 0);
        assert_eq!(send().await.0, [1]);
        self.reports_producer_zones(&mut client, port, id).await;
    }
}
