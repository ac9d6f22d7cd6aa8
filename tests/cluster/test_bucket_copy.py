"""Copying a cluster from its bucket, and cleaning up when the copy is deleted."""
import json

import pytest
from harness import bucket
from harness.client import ask
from harness.clusters import await_reason
from harness.kube import topic
from harness.wait import until


def restorable_end_offsets(path):
    """Returns the end offsets of the topic `orders` in the newest restore point of the cluster `prod`."""
    newest = sorted(path.glob("prod/catalog/*.json"))[-1]
    _summary, catalog = newest.read_text().splitlines()
    return json.loads(catalog)["topics"]["orders"]["ends"]


@pytest.mark.long
def test_deleting_a_copy_keeps_the_source_data(space):
    with bucket.folder(space) as path:
        space.apply(bucket.with_bucket(path, "prod", config=bucket.TIERED), topic("orders", "prod"))
        space.wait_ready("kafkatopic", "orders")
        await_reason(space, "prod", "ObjectStorage", "Ready")
        ask("produce", "orders", "theirs", bootstrap=f"prod-bootstrap.{space.name}:9092")
        until("the segment is uploaded", lambda: any(".segment" in one.read_text() for one in path.glob("prod/topics/*/0/manifest.json")))
        # A copy starts from the newest restore point, and lacks records that were written after it.
        until("a restore point includes the record", lambda: restorable_end_offsets(path) == [1])

        space.apply(bucket.with_bucket(path, "pr", config=bucket.TIERED, copyOf={"url": bucket.url("prod")}))
        space.wait_ready("kafkacluster", "pr")
        client = {"bootstrap": f"pr-bootstrap.{space.name}:9092"}
        ask("produce", "orders", "own", **client)
        assert ask("consume", "orders", 2, "check", **client) == ["theirs", "own"]

        space.delete("kafkacluster", "pr")
        until("the copy's objects are deleted from the bucket", lambda: not list((path / "pr").iterdir()))
        until("the copy's KafkaTopics are deleted", lambda: {one["spec"]["cluster"] for one in space.list("kafkatopics")} == {"prod"})
        assert list(path.glob("prod/topics/*/0/*.segment"))
