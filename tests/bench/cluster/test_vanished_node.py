"""Measures how long each client library pauses when a node vanishes without closing its connections.

The lost broker leads 1 of 3 partitions, and coordinates every group and transaction. Each library runs with its default
timeouts and with those of docs/production/client-configs.md.

The programs in `pauses/` take `LIBRARY BOOTSTRAP NAME TIMEOUT_MS`, where 0 selects the defaults. They print
`ROLE PARTITION VALUE` after each acknowledgment or commit. Their logs stay in pytest's `tmp_path`.
"""

import collections
import contextlib
import itertools
import os
import subprocess
import threading
import time
from pathlib import Path

from harness.kube import NO_REBALANCE_DELAY, cluster, topic
from harness.wait import PATIENCE, until

from harness import machine, programs, replicas, tools, zones

DRIVERS = Path(__file__).with_name("pauses")
TIMEOUTS_MS = (0, 5000)
OUTAGE_SECONDS, NEW_CLIENTS_AFTER_SECONDS = 100, 10
TARGET_SECONDS, NEW_CLIENT_TARGET_SECONDS = 15, 3


def build_drivers():
    """Returns the command of each library."""
    folder, module = programs.CACHE / "pauses", DRIVERS.parents[2] / "clients/drivers/go"
    subprocess.run(["go", "build", "-o", folder / "clients", DRIVERS / "clients.go"], cwd=module, check=True)
    subprocess.run(["npm", "install", "--silent", "--no-audit", "--prefix", folder, "kafkajs@2.2.4"], check=True)
    return {
        "java": tools.java(DRIVERS / "Clients.java"),
        "librdkafka": machine.python(DRIVERS / "clients.py"),
        "kafka-python": machine.python(DRIVERS / "clients.py"),
        "franz-go": [folder / "clients"],
        "sarama": [folder / "clients"],
        "kafkajs": ["env", f"NODE_PATH={folder}/node_modules", "node", DRIVERS / "clients.js"],
    }


class Application:
    """The clients of one library with one config."""

    def __init__(self, command, library, bootstrap, timeout_ms, folder):
        self.name, self.timeout_ms = f"{library}-{timeout_ms or 'default'}", timeout_ms
        self.roles = ["producer", "consumer", *(["transactions"] if library in ("java", "librdkafka") else [])]
        self.times = {(role, partition): [] for role in self.roles for partition in range(3)}
        self.acknowledged = []
        arguments = [library, bootstrap, self.name, str(timeout_ms)]
        command = [machine.TOOL, "exec", "timeout", str(OUTAGE_SECONDS + 2 * PATIENCE), *command, *arguments]
        with (folder / f"{self.name}.log").open("w") as log:
            self.process = subprocess.Popen(
                command, stdout=subprocess.PIPE, stderr=log, text=True, start_new_session=True
            )
        threading.Thread(target=self.read_output, daemon=True).start()

    def read_output(self):
        for role, partition, value in map(str.split, self.process.stdout):
            self.times[role, int(partition)].append(time.monotonic())
            if role == "producer":
                self.acknowledged.append(value)

    def await_progress(self):
        now = time.monotonic()
        until(f"{self.name} makes progress", lambda: all(times[-1] > now for times in self.times.values()))

    def longest_pause(self, role, begun, ended):
        series = ([begun, *(at for at in self.times[role, one] if begun < at < ended), ended] for one in range(3))
        return round(max(after - before for times in series for before, after in itertools.pairwise(times)), 1)


def move_coordinators(space, broker):
    for resource in space.list("kafkatopics"):
        if resource["spec"]["partitions"] == 1:
            replicas.assign(space, resource["metadata"]["name"], {0: [(broker + step) % 3 for step in range(3)]})


def test_clients_resume_after_node_vanishes(space, operator, figure, tmp_path):
    commands, bootstrap = build_drivers(), f"demo-bootstrap.{space.name}.svc:9092"
    config = {**NO_REBALANCE_DELAY, "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
    space.apply(cluster(config=config))
    space.wait_ready("kafkacluster", "demo")
    for name in ("pauses", "transactions"):
        space.apply(topic(name, partitions=3, replicas=3))
        space.wait_ready("kafkatopic", name)
        replicas.lead_evenly(space, name)
    broker, node = zones.spare_broker(space, operator)

    with contextlib.ExitStack() as stack:
        new_clients = machine.start_inside(*commands["librdkafka"], "new", bootstrap, "new", 0)
        stack.callback(new_clients.kill)
        applications = []
        for (library, command), timeout_ms in itertools.product(commands.items(), TIMEOUTS_MS):
            applications.append(Application(command, library, bootstrap, timeout_ms, tmp_path))
            stack.callback(applications[-1].process.terminate)
            # The first application creates the internal topics.
            if len(applications) == 1:
                applications[0].await_progress()
                move_coordinators(space, broker)
        for application in applications:
            application.await_progress()

        with zones.failed(node, space):
            begun = time.monotonic()
            until("the election", lambda: all(one.leader != broker for one in replicas.states(space, "demo").values()))
            figure("election", round(time.monotonic() - begun, 1))
            time.sleep(max(0, begun + NEW_CLIENTS_AFTER_SECONDS - time.monotonic()))
            figure("load average", round(os.getloadavg()[0], 1))
            output, errors = new_clients.communicate(timeout=PATIENCE)
            first_writes = [float(seconds) for seconds in output.split()]
            figure("first write of new clients", first_writes)
            time.sleep(max(0, begun + OUTAGE_SECONDS - time.monotonic()))
            ended = time.monotonic()

    space.wait_ready("kafkacluster", "demo")
    reader = machine.python("reader.py", bootstrap, "pauses", "read_committed")
    stored, failed = collections.Counter(machine.inside(*reader).split()), []
    for application in applications:
        pauses = {role: application.longest_pause(role, begun, ended) for role in application.roles}
        lost = sum(stored[value] == 0 for value in application.acknowledged)
        duplicated = sum(stored[value] > 1 for value in application.acknowledged)
        figure(application.name, {**pauses, "lost": lost, "duplicated": duplicated})
        if lost or (application.timeout_ms and (duplicated or max(pauses.values()) > TARGET_SECONDS)):
            failed.append(application.name)
    assert not failed
    assert "Traceback" not in errors
    assert max(first_writes) <= NEW_CLIENT_TARGET_SECONDS
