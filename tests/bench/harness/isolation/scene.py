"""One run of a row: the broker under test, its topics, and the threads of the neighbors."""

import contextlib
import itertools
import json
import os
import subprocess
import sys
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from .bystander import TOPIC, TRANSACTION_TOPIC
from .protocol import TIMEOUT, Client, Refused, fetching, frame, keyed_batch, producing, retry

# The neighbors stand for other machines, so they must not take CPU time from the broker or the bystander.
NEIGHBOR_NICENESS = 19
# Seconds after which a neighbor stops, even if it has not done all of its work.
MAX_SECONDS = 60


@dataclass
class Row:
    """A neighbor or a background job. `run` prepares it, and then calls `Scene.measure`."""

    run: Callable[["Scene"], None]
    config: dict = field(default_factory=dict)
    on_cloud_disk: bool = False
    has_bucket: bool = False
    only_milena: bool = False
    # Arguments of `cloud_disk`.
    disk: dict = field(default_factory=dict)
    # A limit in bytes that the kernel enforces, and that includes the page cache.
    memory_limit: int | None = None

    @property
    def name(self) -> str:
        return self.run.__doc__.splitlines()[0].removesuffix(".")


@dataclass
class Scene:
    address: str
    # The brokers that get each topic. The first is the one at `address`.
    replicas: list[int]
    # The directories that hold their data.
    volumes: list[Path]
    seconds: float
    sasl_address: str | None = None
    metrics_url: str | None = None
    # The command that stops broker 1 at the end of the measurement, while the load continues.
    stop_command: list | None = None

    def __post_init__(self) -> None:
        self.client, self.stopped = Client(self.address), threading.Event()
        self.threads: list[threading.Thread] = []
        # The work that the neighbors or the job have done, by unit.
        self.work: Counter[str] = Counter()
        self.results: dict = {}

    def create(self, topic: str, partitions: int = 1, replicas: list[int] | None = None, **config) -> None:
        placed = [{"PartitionIndex": index, "BrokerIds": replicas or self.replicas} for index in range(partitions)]
        configs = [{"Name": key.replace("_", "."), "Value": str(value)} for key, value in config.items()]
        new = {"Name": topic, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": placed, "Configs": configs}
        self.client.call("CreateTopics", 5, Topics=[new], timeoutMs=30_000)
        if not replicas:
            # On a slow volume, Kafka needs minutes to create 1,000 partitions.
            retry(lambda: self.client.call("Fetch", 11, **fetching(topic, range(partitions), 1)), seconds=600)

    def create_bystander_topics(self) -> None:
        self.create(TOPIC)
        self.create(TRANSACTION_TOPIC)

    def prepare_failover(self, *stop_command) -> None:
        retry(lambda: self.create("failover", replicas=[1, 0], min_insync_replicas=1))
        self.stop_command = list(stop_command)

    def fail_over(self) -> float:
        """Stops broker 1, and returns the seconds until broker 0 has acknowledged a write in its place."""
        request, began = producing("failover", keyed_batch([(b"", b"x")])), time.monotonic()
        with subprocess.Popen(self.stop_command, stdout=subprocess.DEVNULL) as stopping, Client(self.address) as client:
            retry(lambda: client.call("Produce", 8, **request))
            stopping.kill()
            return time.monotonic() - began

    def fill(self, topic: str, batch: bytes, megabytes: float, partitions: int = 1) -> None:
        # A broker with little memory refuses a request of 100 MB.
        groups = [range(first, min(first + 200, partitions)) for first in range(0, partitions, 200)]
        for group in groups:
            self.client.call("Produce", 8, **producing(topic, batch, group))
        requests = [frame("Produce", 8, **producing(topic, batch, group)) for group in groups]
        for _ in range(int(megabytes * 1e6 / sum(map(len, requests))) - 1):
            for request in requests:
                self.client.exchange(request)

    def alter(self, topic: str | None, **config) -> None:
        """Sets configs of a topic, or of all brokers."""
        configs = [{"Name": key.replace("_", "."), "Value": str(value)} for key, value in config.items()]
        resource = {"ResourceType": 2 if topic else 4, "ResourceName": topic or "", "Configs": configs}
        self.client.call("IncrementalAlterConfigs", 1, Resources=[resource])

    def segments(self, topic: str) -> list[Path]:
        return [path for volume in self.volumes for path in volume.glob(f"**/{topic}-*/*.log")]

    def scrape(self) -> str:
        with urllib.request.urlopen(self.metrics_url, timeout=TIMEOUT) as response:
            return response.read().decode()

    def spawn(self, work: Callable[[], None]) -> None:
        def run() -> None:
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NEIGHBOR_NICENESS)
            work()

        self.threads.append(threading.Thread(target=run, daemon=True))
        self.threads[-1].start()

    def repeat(self, step: Callable[[Client, int], None], clients: int = 1, per_second: float = float("inf")) -> None:
        """Starts neighbors that call `step` with their connection and a new number, until the run ends."""
        numbers, began = itertools.count(), time.monotonic()

        def run() -> None:
            while not self.stopped.wait(0.01):
                with contextlib.suppress(OSError), Client(self.address) as client:
                    while not self.stopped.wait(began + (number := next(numbers)) / per_second - time.monotonic()):
                        try:
                            step(client, number)
                        except Refused:
                            self.work["refused"] += 1

        for _ in range(clients):
            self.spawn(run)

    @contextlib.contextmanager
    def measure(self, until: Callable[[], object] = lambda: True) -> Iterator[None]:
        """Measures the bystander while the block starts the neighbors, and until they have done their work."""
        command = [sys.executable, "-m", f"{__package__}.bystander", *filter(None, [self.address, self.sasl_address])]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as bystander:
            if bystander.stdout.readline() != "ready\n":
                raise RuntimeError("the bystander did not start")
            print(file=bystander.stdin, flush=True)
            began = time.monotonic()
            try:
                yield
                while (passed := time.monotonic() - began) < MAX_SECONDS and (passed < self.seconds or not until()):
                    time.sleep(0.2)
                self.results = json.loads(bystander.communicate("\n")[0])
                if self.stop_command:
                    self.results["failover"] = round(self.fail_over() * 1000)
            finally:
                self.stopped.set()

    def join(self) -> None:
        for thread in self.threads:
            thread.join()
