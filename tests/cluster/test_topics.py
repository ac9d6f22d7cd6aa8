"""Topics managed through kubectl and through the Kafka API."""
import time

import pytest
from harness import client
from harness.client import ask, await_known, make_known, write_and_read
from harness.kube import cluster, topic
from harness.wait import until


def test_spread_over_brokers(demo):
    def is_even():
        make_known(demo, topic("spread", partitions=6))
        leaders = list(ask("partitions", "spread").values())
        if sorted(leaders.count(broker) for broker in (0, 1, 2)) == [2, 2, 2]:
            return True
        # A broker that was considered down when the topic was created gets no partitions, so try again.
        demo.delete("kafkatopic", "spread")
        return False

    until("leaders are spread evenly", is_even)
    write_and_read("spread", [f"value {number}" for number in range(30)], group="spread")
    demo.delete("kafkatopic", "spread")


def test_made_by_kubectl_seen_by_clients(demo):
    demo.apply(topic("orders-v1", topicName="Orders.v1", partitions=2, config={"retention.ms": 604800000}))
    demo.wait_ready("kafkatopic", "orders-v1")
    until("clients see it", lambda: "Orders.v1" in ask("topics"))
    demo.patch("kafkatopic", "orders-v1", {"spec": {"partitions": 4}})
    until("clients see four partitions", lambda: len(ask("partitions", "Orders.v1")) == 4)
    demo.delete("kafkatopic", "orders-v1")
    until("clients no longer see it", lambda: "Orders.v1" not in ask("topics"))


def named(space, kafka_name):
    """Returns the KafkaTopic for a Kafka topic name."""
    found = [one for one in space.list("kafkatopics") if one["status"]["topicName"] == kafka_name]
    return found[0] if found else None


def test_made_by_a_client_seen_by_kubectl(demo):
    ask("create", "From.Client", 2)
    name = until("the KafkaTopic exists", lambda: named(demo, "From.Client"))["metadata"]["name"]
    demo.wait_ready("kafkatopic", name)
    await_known(demo, "demo", demo.get("kafkatopic", name)["status"]["topicId"])
    ask("grow", "From.Client", 5)
    until("the KafkaTopic has 5 partitions", lambda: demo.get("kafkatopic", name)["spec"]["partitions"] == 5)
    ask("configure", "From.Client", "retention.ms", "1000")
    until("the KafkaTopic has the new config", lambda: demo.get("kafkatopic", name)["spec"]["config"]["retention.ms"] == "1000")
    ask("delete", "From.Client")
    until("the KafkaTopic is deleted", lambda: demo.get("kafkatopic", name) is None)


def test_created_automatically(demo):
    ask("produce", "automatic", "a", "b")
    until("the KafkaTopic exists", lambda: demo.get("kafkatopic", "automatic"))
    demo.wait_ready("kafkatopic", "automatic")
    demo.delete("kafkatopic", "automatic")


@pytest.mark.long
def test_applied_before_its_cluster(space):
    space.apply(topic("early", "later", 3))
    condition = space.wait_reason("kafkatopic", "early", "ClusterNotFound")
    assert "later" in condition["message"]
    space.apply(cluster("later", 3))
    space.wait_ready("kafkatopic", "early")


def test_two_objects_that_claim_one_name(demo):
    demo.apply(topic("first", topicName="claimed"))
    demo.wait_ready("kafkatopic", "first")
    # If two KafkaTopics ask for the same topic name, the older object wins. Sleep so that their ages differ,
    # because creation timestamps have a resolution of 1 second.
    time.sleep(1.1)
    demo.apply(topic("second", topicName="claimed"))
    condition = demo.wait_reason("kafkatopic", "second", "NameTaken")
    assert "first" in condition["message"]
    demo.wait_ready("kafkatopic", "first")
    demo.delete("kafkatopic", "first")
    demo.wait_ready("kafkatopic", "second")
    demo.delete("kafkatopic", "second")


def test_recreated_topic_is_new_and_empty(demo):
    before = make_known(demo, topic("again"))
    ask("produce", "again", "old")
    demo.delete("kafkatopic", "again")
    assert make_known(demo, topic("again")) != before
    write_and_read("again", ["new"], group="again")
    demo.delete("kafkatopic", "again")


def test_the_bootstrap_service_reaches_every_broker(demo):
    for broker in range(3):
        assert ask("topics", bootstrap=f"demo-{broker}.demo.default.svc:9092") is not None
    assert ask("topics", bootstrap=client.DEMO) is not None
