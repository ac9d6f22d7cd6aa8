"""Old tools can reach a cluster with `--zookeeper`."""
import json

import pytest
from harness import tools
from harness.kube import cluster
from harness.wait import until

TLS = {"name": "secure", "port": 9093, "tls": True}


@pytest.mark.skipif(not tools.are_there(), reason="Kafka's tools are not there")
def test_a_topic_is_made_through_the_service(space):
    space.apply(cluster("old", 1, listeners=[TLS], zookeeper={}), options=["--server-side"])
    space.wait_ready("kafkacluster", "old")
    service = f"old-zookeeper.{space.name}.svc:2181"
    made = ["--create", "--topic", "sample", "--partitions", "2", "--replication-factor", "1"]
    assert 'Created topic "sample"' in tools.run_old("kafka.admin.TopicCommand", "--zookeeper", service, *made)
    space.wait_ready("kafkatopic", "sample")
    assert space.get("kafkatopic", "sample")["spec"]["partitions"] == 2
    listed = until("the topic is listed", lambda: tools.run_old("kafka.admin.TopicCommand", "--zookeeper", service, "--list").split())
    assert listed == ["sample"]
    # As in Kafka, the legacy host and port fields are empty when there is no plaintext listener.
    told = tools.run_old("org.apache.zookeeper.ZooKeeperMain", "-server", service, "get", "/brokers/ids/0")
    broker = json.loads(next(line for line in told.splitlines() if line.startswith("{")))
    assert broker["endpoints"] == [f"SSL://old-broker-0.{space.name}.svc:9093"]
    assert (broker["host"], broker["port"]) == (None, -1)
