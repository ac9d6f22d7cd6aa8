"""A Kafka client inside the cluster."""
import json

from harness import machine
from harness.wait import until

DEMO = "demo-bootstrap:9092"


def ask(command, *arguments, bootstrap=DEMO, security=None):
    """Runs one command of drivers/admin.py and returns its result."""
    return json.loads(machine.inside(*machine.python("admin.py", bootstrap, command, *arguments), security=security))


def await_known(space, cluster, topic_id):
    """Waits until every broker has the topic in its metadata, which can be after the operator reports Ready.

    Use it before a request that is not retried, or when a topic name is reused. Requires the plaintext listener.
    """
    count = space.get("kafkacluster", cluster)["spec"]["brokers"]
    brokers = [f"{cluster}-broker-{broker}.{space.name}.svc" for broker in range(count)]
    until(f"every broker knows {topic_id}", lambda: machine.run_check_driver("unaware.py", topic_id, *brokers) is None)


def make_known(space, wanted):
    """Applies a KafkaTopic, waits until it is Ready and known to every broker, and returns its topic ID."""
    name = wanted["metadata"]["name"]
    space.apply(wanted)
    space.wait_ready("kafkatopic", name)
    topic_id = space.get("kafkatopic", name)["status"]["topicId"]
    await_known(space, wanted["spec"]["cluster"], topic_id)
    return topic_id


def write_and_read(topic, values, bootstrap=DEMO, group="check", security=None):
    """Produces the values and reads them back in a group."""
    ask("produce", topic, *values, bootstrap=bootstrap, security=security)
    read = ask("consume", topic, len(values), group, bootstrap=bootstrap, security=security)
    assert sorted(read) == sorted(values), f"wrote {values}, read {read}"
