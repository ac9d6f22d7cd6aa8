"""A team's KafkaTopic and KafkaUser in a different namespace than the cluster."""
import pytest
from harness.client import ask, write_and_read
from harness.kube import GROUP, cluster, kubectl, namespace, topic
from harness.secrets import entries
from harness.wait import until

LISTENERS = [{"name": "words", "port": 9093, "authentication": {"type": "scram-sha-512"}}]
EVERYTHING = [{"resource": {"type": kind, "name": "*"}, "operations": ["All"]} for kind in ("topic", "group")]


@pytest.mark.long
def test_a_team_uses_its_own_topic_and_no_other(space):
    allowed = {"selector": {"matchLabels": {"kafka": "teams"}}}
    space.apply(cluster("teams", 1, listeners=LISTENERS, authorization={}, namespaces=allowed), topic("salaries", "teams"))
    space.wait_ready("kafkatopic", "salaries")
    with namespace("team-shop") as shop:
        kubectl("label", "namespace", shop.name, "kafka=teams")
        teams = f"{space.name}/teams"
        spec = {"cluster": teams, "authentication": {"type": "scram-sha-512"}, "authorization": {"acls": EVERYTHING}}
        user = {"apiVersion": GROUP, "kind": "KafkaUser", "metadata": {"name": "checkout"}, "spec": spec}
        shop.apply(topic("orders", teams), user)
        shop.wait_ready("kafkatopic", "orders")
        shop.wait_ready("kafkauser", "checkout")
        secret = entries(shop, "secret", "checkout")
        security = {"security_protocol": secret["security.protocol"], "sasl_mechanism": secret["sasl.mechanism"],
                    "sasl_plain_username": secret["username"], "sasl_plain_password": secret["password"]}
        client = {"bootstrap": secret["bootstrap.servers"], "security": security}
        until("the user sees its namespace's topic alone", lambda: ask("topics", **client) == ["orders"])
        write_and_read("orders", ["one", "two"], group=f"{shop.name}.checkout", **client)
        ask("grow", "orders", 2, **client)
        until("the team's KafkaTopic has 2 partitions", lambda: shop.get("kafkatopic", "orders")["spec"]["partitions"] == 2)
    until("the delegate resources are deleted with the namespace",
          lambda: not any(space.list(kind, labels="milena.dev/namespace") for kind in ("kafkatopics", "kafkausers")))
