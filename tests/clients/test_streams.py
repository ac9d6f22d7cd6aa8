"""Kafka Streams: joins, windows, repartition and changelog topics, while instances are killed and added."""

from collections import Counter

import pytest

from harness import streams, wait
from harness.clients import BY_NAME

# The session and transactions of a killed instance expire as soon as Kafka allows.
SOON = {"consumer_session_timeout_ms": 6000, "producer_transaction_timeout_ms": 10000}
INPUTS = 200


def written(admin, name, output):
    """Counts the committed records of an output topic."""
    seen = admin.read_all(f"{name}-{output}", range(streams.PARTITIONS))
    return Counter((record.key.decode(), record.value.decode()) for record in seen)


def send(admin, name, first, count):
    for topic, records in streams.inputs(first, count).items():
        admin.produce(f"{name}-{topic}", records)


def await_outputs(admin, name, count, instances, is_done):
    """Waits until each output has the expected records for `count` inputs."""
    for output, wanted in streams.expected(count).items():

        def done(output=output, wanted=wanted):
            for instance in instances:
                assert instance.process.poll() is None, instance.output()
            found = written(admin, name, output)
            missing, more = wanted - found, found - wanted
            assert is_done(missing, more), f"{output}: missing {missing.most_common(5)}, more {more.most_common(5)}"
            return True

        wait.until(done, f"all of {output}", every=0.5)


def nothing_missing_nothing_twice(missing, more):
    return not missing and not more


def nothing_missing(missing, _):
    return not missing


@pytest.mark.parametrize(
    ("guarantee", "is_done"),
    [
        pytest.param("exactly_once_v2", nothing_missing_nothing_twice),
        pytest.param("at_least_once", nothing_missing, marks=pytest.mark.long),
    ],
)
def test_instances_are_killed_and_added(broker, admin, name, guarantee, is_done):
    streams.create_topics(broker, name)
    BY_NAME["Java client 4.3"].produce(broker.bootstrap, f"{name}-customers", streams.customers())
    start = lambda: streams.Instance(broker.bootstrap, name, processing_guarantee=guarantee, **SOON)  # noqa: E731
    instances = [start(), start()]
    try:
        send(admin, name, 0, INPUTS // 2)
        wait.until(lambda: written(admin, name, "words"), "the first counts")
        # Kill an instance while it is processing, in the middle of a transaction.
        send(admin, name, INPUTS // 2, INPUTS // 2)
        instances.pop(0).kill()
        instances.append(start())
        await_outputs(admin, name, INPUTS, instances, is_done)
    finally:
        for instance in instances:
            instance.kill()


def test_a_consumer_with_the_group_id_of_an_application_leaves_it_alone(broker, admin, name):
    streams.create_topics(broker, name)
    BY_NAME["Java client 4.3"].produce(broker.bootstrap, f"{name}-customers", streams.customers())
    instance, stranger = streams.Instance(broker.bootstrap, name, processing_guarantee="exactly_once_v2", **SOON), None
    try:
        send(admin, name, 0, INPUTS // 2)
        wait.until(lambda: written(admin, name, "words"), "the first counts")
        consumers = BY_NAME["confluent-kafka 2.16.1, group.protocol=consumer"]
        stranger = consumers.member(broker.bootstrap, "stranger", name, f"{name}-words")
        wait.until(lambda: stranger.driver.call("drain", name="stranger")["error"], "the consumer is refused")
        send(admin, name, INPUTS // 2, INPUTS // 2)
        await_outputs(admin, name, INPUTS, [instance], nothing_missing_nothing_twice)
    finally:
        instance.kill()
        if stranger:
            stranger.kill()
