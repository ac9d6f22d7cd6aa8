"""Time until new topics are Ready."""
import time

from harness.kube import cluster, condition_of, topic
from harness.wait import until

MANY = 1000


def test_a_topic(demo, figure):
    took = []
    for number in range(5):
        name = f"quick-{number}"
        demo.apply(topic(name, partitions=3))
        applied = time.monotonic()
        demo.run("wait", f"kafkatopic/{name}", "--for=condition=Ready")
        took.append(time.monotonic() - applied)
        demo.delete("kafkatopic", name)
    figure("from the end of kubectl apply to the end of kubectl wait, s", round(sorted(took)[2], 3))
    assert sorted(took)[2] < 1


def test_a_thousand_topics(space, figure):
    space.apply(cluster("many", 1))
    space.wait_ready("kafkacluster", "many")
    space.apply(*[topic(f"topic-{number:04d}", "many") for number in range(MANY)], options=["--server-side"])
    applied = time.monotonic()

    def are_ready():
        conditions = [condition_of(one) for one in space.list("kafkatopics")]
        return sum(one is not None and one["status"] == "True" for one in conditions) == MANY

    until("all are ready", are_ready, every=0.1)
    took = time.monotonic() - applied
    figure("from the end of kubectl apply of 1,000 topics until all are Ready, s", round(took, 2))
    assert took < 5
