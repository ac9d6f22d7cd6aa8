//! Tests a group coordinator that learns of added partitions later than the group's members.

use kafka_protocol::messages::{OffsetFetchRequest, offset_fetch_request::OffsetFetchRequestTopic};

use super::*;

/// Returns the offset of group `g`, or the error code.
fn fetch_offset(client: &mut Client, partition: i32) -> Result<i64, i16> {
    let topic =
        OffsetFetchRequestTopic::default().with_name(name("orders")).with_partition_indexes(vec![partition]);
    let request =
        OffsetFetchRequest::default().with_group_id(GroupId("g".into())).with_topics(Some(vec![topic]));
    let response = client.ask(7, &request);
    match response.error_code {
        0 => Ok(response.topics[0].partitions[0].committed_offset),
        code => Err(code),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_coordinator_starts_an_added_partition_at_offset_0() {
    const LAGGING: i32 = 31;
    let Some(mut cluster) = Cluster::start(LAGGING).await else { return };
    cluster.create("__consumer_offsets", LAGGING).await;
    let id = cluster.create("orders", LAGGING).await;
    wait_for_end(&cluster.lagging, "orders", 0).await;
    assert_eq!(cluster.code("OffsetCommit", "orders", commit_offset).await, 0);

    cluster.pause();
    let patch = Patch::Merge(json!({ "spec": { "partitions": 2 } }));
    cluster.scene.api::<KafkaTopic>().patch("orders", &PatchParams::default(), &patch).await.unwrap();
    cluster.states.insert(format!("{id}/1"), cluster.states[&format!("{id}/0")].clone());
    cluster.scene.write_states(cluster.states.clone()).await;
    for (partition, expected) in [(1, 0), (2, -1)] {
        let offset = wait_for("the offset", async || {
            let fetch = move |client: &mut Client| fetch_offset(client, partition);
            cluster.ask("OffsetFetch", cluster.lagging.connect(), fetch).await
        });
        assert_eq!(offset.await, expected, "partition {partition}");
    }

    // Without the API server, only a partition that may have been added gets an error.
    cluster.scene.plane.stop_api_server();
    let client = &mut cluster.lagging.connect();
    assert_eq!(fetch_offset(client, 2), Err(ResponseError::CoordinatorLoadInProgress.code()));
    assert_eq!(fetch_offset(client, 1), Ok(0));
}
