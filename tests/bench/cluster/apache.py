"""Runs three local Apache Kafka brokers, using the script in MILENA_KAFKA_TOOLS."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from harness.wait import until

from harness import machine

TOOLS = os.environ.get("MILENA_KAFKA_TOOLS")
PORT = 29092
CONFIG = "min.insync.replicas=2\noffsets.topic.num.partitions=4\ngroup.initial.rebalance.delay.ms=0\n"


class Apache:
    """An Apache Kafka cluster with fault injection. Without dedicated `controllers`, each broker is a controller."""

    bootstrap = ",".join(f"127.0.0.1:{PORT + broker}" for broker in range(3))

    def __init__(self, controllers=0):
        self.home = Path(tempfile.mkdtemp(prefix="apache-kafka-"))
        self.environment = {**os.environ, "KAFKA_PORT": str(PORT), "KAFKA_DIR": str(self.home), "KAFKA_CONFIG": CONFIG}
        self.environment["KAFKA_CONTROLLERS"] = str(controllers)
        self.environment.setdefault("KAFKA_RELEASE", "4.4.0")
        self.processes, self.commands = {}, {}

    def tool(self, *arguments):
        return subprocess.run(
            [TOOLS, *map(str, arguments)], env=self.environment, check=True, capture_output=True, text=True
        ).stdout

    def start(self):
        self.tool("start", 3)
        for broker in range(3):
            pid = int(self.tool("pid", broker + 1))
            self.processes[broker] = pid
            self.commands[broker] = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[:-1]
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})

    def create(self, topic, partitions):
        self.admin.create_topics([NewTopic(topic, partitions, 3)])[topic].result(60)
        until("it has leaders", lambda: self.is_in_sync(topic))

    def is_in_sync(self, topic):
        """Returns whether every partition has a leader and three in-sync replicas."""
        try:
            found = self.admin.list_topics(topic).topics[topic].partitions.values()
        except KafkaException:
            return False
        return bool(found) and all(one.leader >= 0 and len(one.isrs) == 3 for one in found)

    def leaders(self, topic):
        """Returns each partition's leader, numbered from 0. Kafka's broker IDs start at 1."""
        return [one.leader - 1 for one in self.admin.list_topics(topic).topics[topic].partitions.values()]

    def kill(self, broker, away=0):
        """Sends SIGKILL and restarts the broker after `away` seconds, as a service manager would."""
        os.kill(self.processes[broker], signal.SIGKILL)
        self.start_again(broker, away)

    def stop(self, broker):
        """Sends SIGTERM for a controlled shutdown, then restarts the broker."""
        os.kill(self.processes[broker], signal.SIGTERM)
        self.start_again(broker)

    def start_again(self, broker, away=0):
        until("the process is gone", lambda: not Path(f"/proc/{self.processes[broker]}/exe").exists(), every=0.02)
        time.sleep(away)
        with (self.home / f"{broker + 1}.log").open("ab") as log:
            again = subprocess.Popen(
                self.commands[broker], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        self.processes[broker] = again.pid
        (self.home / f"{broker + 1}.pid").write_text(str(again.pid))

    def pause(self, broker, seconds):
        os.kill(self.processes[broker], signal.SIGSTOP)
        try:
            time.sleep(seconds)
        finally:
            os.kill(self.processes[broker], signal.SIGCONT)

    def close(self):
        for file in self.home.glob("*.pid"):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(file.read_text()), signal.SIGKILL)
        time.sleep(1)
        shutil.rmtree(self.home, ignore_errors=True)


def start_on_host(*command, security=None):
    """Like `machine.start_inside`, but in the host's network, where Kafka listens."""
    return subprocess.Popen(
        list(map(str, command)),
        env=machine.environment(security),
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        bufsize=1,
        start_new_session=True,
    )
