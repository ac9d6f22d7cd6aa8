"""Creates 1,000 topics with one `kubectl apply`."""
import pytest
from harness import operators
from harness.kube import cluster, condition_of, topic
from harness.wait import until

pytestmark = pytest.mark.long
COUNT = 1000


def test_a_thousand_topics(space, operator):
    space.apply(cluster("many", 1))
    space.wait_ready("kafkacluster", "many")
    # Server-side apply needs one request per topic, and kubectl limits itself to 50 requests per second.
    space.apply(*[topic(f"topic-{number:04d}", "many") for number in range(COUNT)], options=["--server-side"])

    def are_ready():
        conditions = [condition_of(one) for one in space.list("kafkatopics")]
        return sum(one is not None and one["status"] == "True" for one in conditions) == COUNT

    until("all are ready", are_ready)
    assert operators.read_metrics(operators.working(operator))["milena_operator_resident_memory_bytes"] < 100 * 2**20
