"""Distributed Kafka Connect: an exactly-once source, a sink, and a killed worker."""

import pytest

from harness import connect, wait
from harness.records import contents

COUNT = 1500


@pytest.mark.long
def test_a_worker_is_killed(broker, admin, name, tmp_path):
    """The source connector is drivers/java/Numbers.java."""

    def numbers():
        return [int(value) for (value,) in contents(admin.read_all(name), "value")]

    admin.create(name)
    sink = tmp_path / "sink"
    workers = [connect.Worker(broker.bootstrap, f"{name}-connect", tmp_path) for _ in range(2)]
    try:
        workers[0].configure("in", connector_class="Numbers", topic=name, count=COUNT, tasks_max=1)
        file_sink = "org.apache.kafka.connect.file.FileStreamSinkConnector"
        workers[0].configure("out", connector_class=file_sink, topics=name, file=sink, tasks_max=1)
        wait.until(lambda: len(numbers()) >= 100, "the first numbers")
        reader = workers[0].works_at("in")
        killed = next(worker for worker in workers if reader.endswith(f":{worker.port}"))
        killed.kill()
        (left,) = (worker for worker in workers if worker is not killed)
        wait.until(lambda: left.works_at("in").endswith(f":{left.port}"), "the source to continue", every=0.2)
        wait.until(lambda: len(numbers()) >= COUNT, "every number", every=0.5)
        assert numbers() == list(range(COUNT)), "each number appears once, in order"
        # A sink may repeat records that it wrote before committing.
        wanted = {str(number) for number in range(COUNT)}
        wait.until(lambda: set(sink.read_text().splitlines()) == wanted, "every number in the sink's file")
    finally:
        for worker in workers:
            worker.kill()
