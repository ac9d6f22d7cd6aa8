"""Spring for Apache Kafka: transactions that are rolled back, fail, or are abandoned."""

import pytest

from harness.applications import Application
from harness.records import contents

COUNT = 50
PARTITIONS = 2


def squares(partition):
    return [(b"%d" % (number * number),) for number in range(partition, COUNT, PARTITIONS)]


def has_committed_input(admin, name):
    """Returns whether the group has committed the whole input, which implies that the output is committed too."""
    numbers = admin.read_all(f"{name}-numbers", range(PARTITIONS))
    last = {record.partition: record.offset for record in numbers}
    return len(numbers) >= COUNT and all(
        admin.committed(name, f"{name}-numbers", at) == offset + 1 for at, offset in last.items()
    )


@pytest.mark.long
@pytest.mark.parametrize("stalls_at", [None, 31], ids=["runs-on", "is-killed"])
@pytest.mark.parametrize("release", ["4.2.0", "3.2.4"])
def test_each_number_is_squared_once(broker, admin, name, tmp_path, release, stalls_at):
    """Runs drivers/spring's Squares.java with two Spring Kafka versions. Version 3.2.4 uses the Kafka 3.7 client."""

    def start(*arguments, log):
        every = ("spring", "Squares", broker.bootstrap, name, *arguments)
        return Application(*every, log=tmp_path / log, release=release)

    for topic in ("numbers", "squares"):
        admin.create(f"{name}-{topic}", partitions=PARTITIONS)
    run = [start(COUNT, stalls_at, log="first")]
    try:
        if stalls_at:
            run[0].wait_for_output("stands still")
            run.pop().kill()
            run.append(start(0, None, log="second"))
        run[0].until(lambda: has_committed_input(admin, name), "all numbers to be read")
        for partition in range(PARTITIONS):
            numbers = contents(admin.read_all(f"{name}-numbers", [partition]), "value")
            assert numbers == [(b"%d" % number,) for number in range(partition, COUNT, PARTITIONS)]
            assert contents(admin.read_all(f"{name}-squares", [partition]), "value") == squares(partition)
    finally:
        run[0].kill()
