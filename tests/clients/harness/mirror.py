"""A Milena cluster that mirrors a source, and several Apache Kafka releases to use as the source.

Any server with a `bootstrap` attribute can be the source, such as a `Broker` or an `ApacheKafka`.

    with Mirroring(source, topics=["orders*"]) as here:
        here.has(source, "orders")
        here.cut()
"""

import contextlib
import json
import os
import re
import shutil
import signal
import struct
import subprocess
import urllib.request

from . import kafka, tools, wait, wire
from .broker import Broker
from .zookeeper import ZooKeeper

NAME = "old-kafka"
CLUSTER = "test"
FETCH, LIST_OFFSETS = 1, 2
LATEST, EARLIEST = -1, -2
# The oldest source, the last one with ZooKeeper, and the newest one.
RELEASES = ("1.1.0", "3.9.1", "4.4.0")

WITH_ZOOKEEPER = """
broker.id={node}
zookeeper.connect={zookeeper}
zookeeper.connection.timeout.ms=300000
listeners=PLAINTEXT://127.0.0.1:{port}
log.dirs={data}
offsets.topic.num.partitions=5
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
log.cleaner.backoff.ms=500
"""
BROKER_ONLY = """
process.roles=broker
listeners=PLAINTEXT://127.0.0.1:{port}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
"""


class Mirroring(Broker):
    """A Milena cluster with one KafkaMirror.

    Keyword arguments are fields of its spec, and `client` is `source.config`. `secret` is the content of the Secret
    that the source refers to. `objects` are additional resources to apply.
    """

    def __init__(self, source, brokers=1, config=None, client=None, secret=None, objects=(), **spec):
        super().__init__(config=config, arguments=["--brokers", str(brokers)])
        self.manifest, self.http = self.root / "mirror.yaml", f"127.0.0.1:{wait.free_ports(brokers)}"
        self.arguments += ["--apply", str(self.manifest), "--http-listen", self.http]
        reached = {"bootstrapServers": getattr(source, "bootstrap", source), "config": client or {}}
        self.objects, self.annotations = list(objects), {}
        if secret:
            reached["secrets"] = ["source"]
            metadata = {"name": "source"}
            self.objects.append({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": secret})
        self.spec = {"cluster": CLUSTER, "source": reached}
        self.apply(**spec)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, kind, *_):
        if kind:
            print(f"the mirror on {self.bootstrap}: {self.status()}\n{self.output()[-6000:]}")
        self.close()

    def apply(self, annotations=None, **spec):
        """Updates spec fields in the manifest that the broker watches. None removes a field."""
        self.annotations.update(annotations or {})
        self.spec = {name: value for name, value in {**self.spec, **spec}.items() if value is not None}
        metadata = {"name": NAME, "annotations": self.annotations}
        mirror = {"apiVersion": "milena.dev/v1alpha1", "kind": "KafkaMirror", "metadata": metadata, "spec": self.spec}
        draft = self.manifest.with_suffix(".draft")
        draft.write_text("\n---\n".join(json.dumps(one) for one in [*self.objects, mirror]))
        draft.replace(self.manifest)

    def status(self):
        """Returns the KafkaMirror's status, or an empty dictionary if it has none yet."""
        for path in self.data_dir.glob(f"__cluster_metadata-1/*irror*/{NAME}.yaml"):
            # The file disappears when the mirror is deleted.
            with contextlib.suppress(FileNotFoundError):
                if (found := read_yaml(path.read_text())).get("kind") == "KafkaMirror":
                    return found.get("status") or {}
        return {}

    def set_serving(self, serving, without_source=False):
        """Requests a cutover ("Here") or a failback ("Source") without waiting for it."""
        self.apply({"milena.dev/cut-without-source": "true"} if without_source else {}, serving=serving)

    def serves(self, serving):
        """Waits until `status.serving` has this value."""
        self._wait(lambda status: status.get("serving") == serving, f"serving: {serving}")

    def cut(self, without_source=False):
        self.set_serving("Here", without_source)
        self.serves("Here")

    def wait_for_condition(self, *texts):
        """Waits for a condition whose type, reason or message contains all `texts`, and returns it."""

        def find(status):
            conditions = status.get("conditions", [])
            return next((one for one in conditions if all(text in str(one) for text in texts)), None)

        return self._wait(find, f"a condition with {texts}")

    def advice(self, pattern):
        """Waits until a condition's message matches, and returns the match."""

        def find(status):
            return re.search(pattern, "\n".join(one["message"] for one in status.get("conditions", [])))

        return self._wait(find, f"a condition with {pattern!r}")

    def wait_until_cleared(self, reason):
        """Waits until the mirror is ready and no condition has this reason."""

        def is_cleared(status):
            reasons = {one["reason"] for one in status.get("conditions", [])}
            return reason not in reasons and reasons & {"Following", "Here"}

        self._wait(is_cleared, f"{reason} to clear")

    def is_ready(self):
        """Waits until the condition Ready is true."""
        wanted = {"type": "Ready", "status": "True"}.items()
        self._wait(lambda status: any(wanted <= one.items() for one in status.get("conditions", [])), "Ready")

    def _wait(self, look, what):
        def check():
            status = self.status()
            assert (found := look(status)), status
            return found

        return wait.until(check, what)

    def has(self, source, topic, partitions=(0,)):
        """Waits until these partitions have the same end offsets as on the source."""

        def check():
            ends = [[offset(server, topic, partition) for partition in partitions] for server in (source, self)]
            assert None not in ends[0] and ends[0] == ends[1], ends
            return True

        wait.until(check, f"{topic} to be mirrored")

    def metric(self, name, **labels):
        """Returns the sum of the first broker's series with these labels, or None if there are none."""
        with urllib.request.urlopen(f"http://{self.http}/metrics", timeout=wait.PATIENCE) as answer:
            lines = [line for line in answer.read().decode().splitlines() if re.match(rf"{name}[{{ ]", line)]
        found = [line for line in lines if all(f'{key}="{value}"' in line for key, value in labels.items())]
        return sum(float(line.split()[-1]) for line in found) if found else None


def deny(source, kind=None, operation=None):
    """Restarts a standalone source with ACLs that leave anonymous clients every permission but one."""
    names = {"topic": "*", "group": "*", "transactionalId": "*", "cluster": None}
    acls = [{"resource": {"type": one, "name": names[one]}, "operations": ["All"]} for one in names]
    if kind:
        acls.append({"resource": {"type": kind, "name": names[kind]}, "operations": [operation], "type": "deny"})
    specs = {
        "KafkaCluster": {"storage": {"size": "1Gi"}, "authorization": {}},
        "KafkaUser": {"cluster": "milena", "userName": "ANONYMOUS", "authorization": {"acls": acls}},
    }
    head, manifest = {"apiVersion": "milena.dev/v1alpha1", "metadata": {"name": "milena"}}, source.root / "acls.yaml"
    manifest.write_text("\n---\n".join(json.dumps({**head, "kind": one, "spec": specs[one]}) for one in specs))
    if "--apply" not in source.arguments:
        source.arguments += ["--apply", str(manifest)]
    source.restart()


def ask_leader(server, api, version, head, topic, body, as_mirror=False):
    """Sends a one-partition request to each broker until one succeeds.

    Returns the response bytes after the partition's error code, or None if all brokers fail.
    """
    request = head + struct.pack(">i", 1) + wire.string(topic) + struct.pack(">i", 1) + body
    for address in server.bootstrap.split(","):
        with contextlib.suppress(OSError), wire.Connection(address) as connection:
            if as_mirror:
                connection.name_software("milena")
            # Skips the throttle time, the topic name and the partition index.
            answer = connection.ask(api, version, request)[4 + 4 + 2 + len(topic) + 4 + 4 :]
            if answer[:2] == b"\0\0":
                return answer[2:]
    return None


def offset(server, topic, partition=0, at=LATEST, committed=False):
    """Returns a partition's end or start offset, or None if it has no leader."""
    head = struct.pack(">ib", -1, committed)
    answer = ask_leader(server, LIST_OFFSETS, 2, head, topic, struct.pack(">iq", partition, at))
    return answer and struct.unpack_from(">qq", answer)[1]


def batches(server, topic, partition=0):
    """Fetches all batches of a partition and zeroes their leader epochs. Does not support zstd."""
    start, end = (
        wait.until(lambda at=at: (found := offset(server, topic, partition, at)) is not None and [found], "a leader")[0]
        for at in (EARLIEST, LATEST)
    )
    found, head = [], struct.pack(">iiiib", -1, 0, 0, 1 << 20, 0)
    while start < end:
        body = struct.pack(">iqi", partition, start, 1 << 20)
        # Only mirrors get the batches without records.
        answer = wait.until(lambda body=body: ask_leader(server, FETCH, 4, head, topic, body, as_mirror=True), "records")
        (aborted,) = struct.unpack_from(">i", answer, 16)
        data = answer[24 + 16 * max(aborted, 0) :]
        while len(data) >= 27 and len(data) >= (size := 12 + struct.unpack_from(">i", data, 8)[0]):
            found.append(data[:12] + bytes(4) + data[16:size])
            start = struct.unpack_from(">q", data)[0] + struct.unpack_from(">i", data, 23)[0] + 1
            data = data[size:]
    return found


def read_yaml(text):
    """Parses JSON, or the YAML subset that the broker writes: block maps, block lists and scalars."""
    if text.startswith("{"):
        return json.loads(text)
    lines = []
    for line in filter(str.strip, text.splitlines()):
        indent, rest = len(line) - len(line.lstrip()), line.strip()
        while rest.startswith("- "):
            lines.append((indent, "-"))
            indent, rest = indent + 2, rest[2:]
        lines.append((indent, rest))
    return _block(lines)


KEY = re.compile(r"""([^\s'"]\S*|'[^']*'):(?: (.*))?""")


def _block(lines):
    indent, first = lines[0]
    if first == "-":
        items = []
        while lines and lines[0] == (indent, "-"):
            lines.pop(0)
            items.append(_block(lines))
        return items
    if not KEY.fullmatch(first):
        return _scalar(lines.pop(0)[1], lines, indent)
    fields = {}
    while lines and lines[0][0] == indent and lines[0][1] != "-":
        key, value = KEY.fullmatch(lines.pop(0)[1]).groups()
        fields[key.strip("'")] = _block(lines) if value is None else _scalar(value, lines, indent)
    return fields


def _scalar(text, lines, indent):
    parts = [] if re.fullmatch(r"[|>][-+\d]*", text) else [text]
    while lines and lines[0][0] > indent:
        parts.append(lines.pop(0)[1])
    text = " ".join(parts)
    if text.startswith("'"):
        return text[1:-1].replace("''", "'")
    try:
        return json.loads(text)
    except ValueError:
        return text


def new_cluster_id():
    """Returns a random cluster ID: 16 bytes in Base64."""
    return os.urandom(11).hex()[:21] + "A"


@contextlib.contextmanager
def three_apache_kafkas(release, more=""):
    """Yields the 3 brokers of a KRaft cluster. The first is also the controller."""
    replicated = "offsets.topic.replication.factor=3\ntransaction.state.log.replication.factor=3\n"
    brokers, cluster = [ApacheKafka(release, replicated + more) for _ in range(3)], new_cluster_id()
    first = brokers[0]
    with contextlib.ExitStack() as stack:
        for number, one in enumerate(brokers):
            one.cluster, one.node = cluster, first.node + number
            if one is not first:
                one.more += BROKER_ONLY + f"controller.quorum.voters={first.node}@127.0.0.1:{first.port + 1}\n"
            stack.enter_context(one)
        with wire.Connection(first.bootstrap) as connection:
            wait.until(lambda: connection.ask(wire.METADATA, 1, bytes(4))[:4] == struct.pack(">i", 3), "three brokers")
        yield brokers


class ApacheKafka(kafka.Kafka):
    """A broker of the given Kafka release (by default that of the tools), which keeps its port across restarts.

    `more` has additional lines for server.properties, in which {port}, {controller} and {spare} are free ports.
    """

    def __init__(self, release=None, more=""):
        super().__init__(more=more)
        self.release, self.port = release, wait.free_ports(3)
        self.spare, self.cluster = self.port + 2, None
        self.zookeeper = ZooKeeper() if release == "1.1.0" else None

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    def start(self):
        if self.zookeeper and not self.zookeeper.process:
            self.zookeeper.start()
        settings = (WITH_ZOOKEEPER if self.zookeeper else kafka.SETTINGS) + self.more
        ports = {"port": self.port, "controller": self.port + 1, "spare": self.spare}
        zookeeper = self.zookeeper and self.zookeeper.address
        properties = self.root / "server.properties"
        properties.write_text(settings.format(node=self.node, data=self.data_dir, zookeeper=zookeeper, **ports))
        if not self.zookeeper and not self.data_dir.exists():
            cluster = self.cluster or new_cluster_id()
            formatted = self._spawn("kafka.tools.StorageTool", "format", "-t", cluster, "-c", properties)
            assert formatted.wait(wait.PATIENCE) == 0, self.output()
        self.begun = len(self.output())
        self.process = self._spawn("kafka.Kafka", properties)
        wait.until(self._serves, "Apache Kafka", every=0.2)

    def _serves(self):
        """Returns whether Kafka responds and has a controller.

        With ZooKeeper, Kafka responds before it has a controller, and librdkafka then hangs.
        """
        if not super()._serves():
            return False
        with wire.Connection(self.bootstrap) as connection:
            # The controller ID precedes the empty topic list.
            return struct.unpack(">i", connection.ask(wire.METADATA, 1, bytes(4))[-8:-4])[0] >= 0

    def _spawn(self, *arguments):
        # The log cleaner's offset maps alone take 128 MB by default.
        options = tools.SHORT_LIVED.replace("-Xmx256m", "-Xmx512m")
        env = {**tools.release_env("1.1.0" if self.zookeeper else self.release or tools.RELEASE), "KAFKA_OPTS": options}
        command = [tools.kafka_tools(), "1.1.0" if self.zookeeper else "java", *map(str, arguments)]
        with self.log.open("ab") as log:
            return subprocess.Popen(command, stdout=log, stderr=log, env=env, start_new_session=True)

    def kill(self):
        """Sends SIGKILL and waits until the port is free."""
        self._signal(signal.SIGKILL)
        self.process.wait()
        wait.until(lambda: wait.is_free(self.port), "Apache Kafka to exit")

    def close(self):
        super().close()
        if self.zookeeper:
            self.zookeeper.close()
        shutil.rmtree(self.root, ignore_errors=True)
