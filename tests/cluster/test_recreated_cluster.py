"""A KafkaCluster re-created on its old volumes keeps its cluster ID, CA, credentials, and records."""
from harness.client import ask
from harness.kube import GROUP, cluster, topic
from harness.secrets import entries
from harness.wait import until

LISTENER = {"name": "words", "port": 9093, "tls": True, "authentication": {"type": "scram-sha-512"}}
ALICE = {
    "apiVersion": GROUP, "kind": "KafkaUser", "metadata": {"name": "alice"},
    "spec": {"cluster": "again", "authentication": {"type": "scram-sha-512"}},
}


def wait_ready(space):
    """Waits until all resources are ready and returns the cluster ID."""
    for kind, name in (("kafkacluster", "again"), ("kafkatopic", "orders"), ("kafkauser", "alice")):
        space.wait_ready(kind, name)
    return space.get("kafkacluster", "again")["status"]["clusterId"]


def test_recreated_cluster_keeps_its_identity(space, tmp_path):
    wanted = cluster("again", 1, listeners=[LISTENER], config={"offsets.topic.num.partitions": 1})
    space.apply(wanted, topic("orders", "again"), ALICE)
    before = wait_ready(space)
    (tmp_path / "ca.crt").write_text(entries(space, "configmap", "again-ca")["ca.crt"])
    client = {"bootstrap": f"again-bootstrap.{space.name}.svc:9093", "security": {
        "security_protocol": "SASL_SSL", "ssl_cafile": str(tmp_path / "ca.crt"), "sasl_mechanism": "SCRAM-SHA-512",
        "sasl_plain_username": "alice", "sasl_plain_password": entries(space, "secret", "alice")["password"]}}
    ask("produce", "orders", "before", **client)

    space.delete("kafkacluster", "again")
    until("the pods and Services are deleted", lambda: not space.list("pods") and not space.list("services"))
    space.apply(wanted)
    assert wait_ready(space) == before
    assert ask("consume", "orders", 1, "later", **client) == ["before"]
    assert ask("cluster_id", **client) == before
