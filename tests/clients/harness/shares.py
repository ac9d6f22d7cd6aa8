"""Share consumers, driven by raw protocol requests or run as client library programs."""

import base64
import struct
import subprocess
import threading
import uuid

from . import clients, messages, tools, venvs, wait, wire

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
TOPIC, GROUP = 2, 32
# Broker configs for share group tests. With them, members get their assignment quickly, and tests may use
# short record lock durations.
SETTINGS = {
    "group.share.min.heartbeat.interval.ms": 200,
    "group.share.heartbeat.interval.ms": 200,
    "group.share.min.record.lock.duration.ms": 1000,
    "group.share.max.record.lock.duration.ms": 3600000,
    "group.share.record.lock.duration.ms": 1800000,
    "group.share.assignment.interval.ms": 0,
    "share.coordinator.state.topic.num.partitions": 3,
    "errors.deadletterqueue.auto.create.topics.enable": "true",
}


def call(address, api, version, **fields):
    with messages.Client(address) as client:
        return client.call(api, version, **fields)


def pairs(settings):
    return [{"Name": name.replace("_", "."), "Value": str(value)} for name, value in settings.items()]


class Queue:
    """A topic, and a share group of the same name that reads it from the earliest offset."""

    def __init__(self, bootstrap, name, partitions=1, brokers=None, topic=None, **group):
        self.bootstrap, self.name = bootstrap, name
        self.id = self.create(name, partitions, brokers, **(topic or {}))
        self.configure(**{"share_auto_offset_reset": "earliest", **group})

    def create(self, name, partitions=1, brokers=None, **settings):
        """Creates a topic. `brokers` lists the replicas of each partition."""
        topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": pairs(settings)}
        if brokers:
            assignments = [{"PartitionIndex": index, "BrokerIds": ids} for index, ids in enumerate(brokers)]
            topic |= {"NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
        (made,) = call(self.bootstrap, "CreateTopics", 7, Topics=[topic], timeoutMs=wait.PATIENCE * 1000)["Topics"]
        assert made["ErrorCode"] == 0, made
        self.leader(0, name)
        return made["TopicId"]

    def configure(self, **settings):
        """Sets group configs and waits until every broker has them."""
        resource = {"ResourceType": GROUP, "ResourceName": self.name}
        altered = call(
            self.bootstrap, "IncrementalAlterConfigs", 1, Resources=[{**resource, "Configs": pairs(settings)}]
        )
        assert altered["Responses"][0]["ErrorCode"] == 0, altered

        def has_them(address):
            asked = [{**resource, "ConfigurationKeys": None}]
            found = call(address, "DescribeConfigs", 4, Resources=asked)["Results"][0]["Configs"]
            return all(pair in [{"Name": c["Name"], "Value": c["Value"]} for c in found] for pair in pairs(settings))

        wait.until(lambda: all(map(has_them, self.bootstrap.split(","))), "the group's configs")

    def ask_any(self, api, version, **fields):
        for address in self.bootstrap.split(","):
            try:
                return call(address, api, version, **fields)
            except OSError:
                continue
        raise AssertionError("no broker responds")

    def leader(self, partition=0, topic=None):
        """Returns the address of a partition's leader."""

        def find():
            asked = [{"Name": topic or self.name}]
            found = self.ask_any("Metadata", 12, Topics=asked, AllowAutoTopicCreation=False)
            leaders = [p["LeaderId"] for p in found["Topics"][0]["Partitions"] if p["PartitionIndex"] == partition]
            return next((f"{b['Host']}:{b['Port']}" for b in found["Brokers"] if [b["NodeId"]] == leaders), None)

        return wait.until(find, "a leader")

    def produce(self, *batches, partition=0):
        """Produces batches, each given as a list of values or as a record count."""
        with wire.Connection(self.leader(partition)) as connection:
            for batch in batches:
                values = [b"value"] * batch if isinstance(batch, int) else batch
                assert connection.produce(self.name, partition, wire.batch(values))[0] == 0

    def coordinator(self, key=None, kind=0):
        def find():
            answer = self.ask_any("FindCoordinator", 6, KeyType=kind, CoordinatorKeys=[key or self.name])
            (found,) = answer["Coordinators"]
            return found["ErrorCode"] == 0 and f"{found['Host']}:{found['Port']}"

        return wait.until(find, "a coordinator")

    def share_coordinator(self, partition=0):
        topic_id = base64.urlsafe_b64encode(self.id.bytes).decode().rstrip("=")
        return self.coordinator(f"{self.name}:{topic_id}:{partition}", kind=2)

    def begin(self):
        """Initializes the group's state by having a member join and leave."""
        member = {"GroupId": self.name, "MemberId": "first", "MemberEpoch": 0, "SubscribedTopicNames": [self.name]}

        def is_assigned():
            answer = call(self.coordinator(), "ShareGroupHeartbeat", 1, **member)
            member["MemberEpoch"] = answer["MemberEpoch"]
            return answer["Assignment"] and answer["Assignment"]["TopicPartitions"]

        wait.until(is_assigned, "an assignment")
        call(self.coordinator(), "ShareGroupHeartbeat", 1, **{**member, "MemberEpoch": -1})
        return self

    def start_offset(self, partition=0):
        """Returns the start offset that the share coordinator has stored."""
        topics = [{"TopicId": self.id, "Partitions": [{"Partition": partition}]}]
        answer = call(
            self.share_coordinator(partition), "ReadShareGroupStateSummary", 1, GroupId=self.name, Topics=topics
        )
        (result,) = answer["Results"][0]["Partitions"]
        assert result["ErrorCode"] == 0, result
        return result["StartOffset"]

    def dead_letters(self, count):
        """Returns the value and the headers, without their prefix, of the first `count` records in `dlq.NAME`."""
        topic = f"dlq.{self.name}"

        def read():
            partitions = [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1 << 24}]
            answer = call(self.leader(0, topic), "Fetch", 12, Topics=[{"Topic": topic, "Partitions": partitions}])
            found = list(records(answer["Responses"][0]["Partitions"][0]["Records"] or b""))
            return len(found) >= count and found

        found = wait.until(read, f"{count} dead letters")
        return [(value, {k.removeprefix("__dlq.errors."): v for k, v in headers}) for _, value, headers in found]


def records(data):
    """Parses uncompressed batches into the offset, value and headers of each record."""
    return ((offset, value, headers) for offset, _, value, headers in keyed_records(data))


def keyed_records(data):
    """Parses uncompressed batches into the offset, key, value and headers of each record."""
    at = 0

    def number():
        nonlocal at
        value = shift = 0
        while True:
            value, shift, at = value | (data[at] & 0x7F) << shift, shift + 7, at + 1
            if data[at - 1] < 0x80:
                return (value >> 1) ^ -(value & 1)

    def field():
        nonlocal at
        length = number()
        at += max(length, 0)
        return None if length < 0 else data[at - length : at]

    while at < len(data):
        (base,), (count,) = struct.unpack_from(">q", data, at), struct.unpack_from(">i", data, at + 57)
        at += 61
        for _ in range(count):
            number()
            at += 1
            _, delta, key, value = number(), number(), field(), field()
            yield base + delta, key, value, [(field().decode(), field().decode()) for _ in range(number())]


class Member:
    """A share session for one partition. An acknowledgement is (first offset, last offset, type, …)."""

    def __init__(self, queue, partition=0, address=None):
        self.queue, self.partition, self.id, self.epoch = queue, partition, str(uuid.uuid4()), 0
        self.client = messages.Client(address or queue.leader(partition))

    def send(self, api, acknowledgements=(), epoch=None, topic_id=None, **more):
        batches = [{"FirstOffset": a[0], "LastOffset": a[1], "AcknowledgeTypes": list(a[2:])} for a in acknowledgements]
        partitions = [{"PartitionIndex": self.partition, "AcknowledgementBatches": batches}]
        fields = {
            "GroupId": self.queue.name,
            "MemberId": self.id,
            "ShareSessionEpoch": self.epoch if epoch is None else epoch,
            "IsRenewAck": any(RENEW in one[2:] for one in acknowledgements),
            "Topics": [{"TopicId": topic_id or self.queue.id, "Partitions": partitions}],
        }
        answer = self.client.call(api, 2, **{**fields, **more})
        self.epoch += epoch is None and answer["ErrorCode"] == 0
        return answer

    def fetch_once(self, *acknowledgements, count=500, **more):
        """Sends one ShareFetch and returns the partition's part of the response, or None."""
        asked = {"MaxWaitMs": 100, "MinBytes": 1, "MaxRecords": count, "BatchSize": count, **more}
        answer = self.send("ShareFetch", acknowledgements, **asked)
        assert answer["ErrorCode"] == 0, answer
        return next((partition for topic in answer["Responses"] for partition in topic["Partitions"]), None)

    def poll(self, *acknowledgements, **more):
        """Fetches once and returns (first offset, last offset, delivery count) of each acquired range."""
        found = self.fetch_once(*acknowledgements, **more)
        if not found:
            return []
        if (found["ErrorCode"], found["AcknowledgeErrorCode"]) != (0, 0):
            raise RuntimeError(found)
        self.records = found["Records"]
        return [(one["FirstOffset"], one["LastOffset"], one["DeliveryCount"]) for one in found["AcquiredRecords"]]

    def fetch(self, **more):
        """Polls until records are acquired, and returns their ranges."""
        return wait.until(lambda: self.poll(**more), "records", every=0)

    def acknowledge(self, *acknowledgements, **more):
        """Sends a ShareAcknowledge and returns the error code."""
        answer = self.send("ShareAcknowledge", acknowledgements, **more)
        codes = [partition["ErrorCode"] for topic in answer["Responses"] for partition in topic["Partitions"]]
        # Kafka omits a partition from the response if nothing was acknowledged for it.
        return answer["ErrorCode"] or (codes[0] if acknowledgements else max(codes, default=0))

    def hang_up(self):
        self.client.socket.close()


def java():
    source, libs = clients.DRIVERS / "share/Worker.java", f"{tools.libs(tools.NEWEST)}/*"
    folder = clients.built("share-java", (source,), ("javac", "-nowarn", "-cp", libs, "Worker.java"))
    options = [*tools.options(tools.NEWEST).split(), "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    return ["java", *options, "-cp", f"{libs}:{folder}", "Worker"]


LIBRARIES = {
    "Java": java,
    "librdkafka": lambda: [venvs.python("confluent-kafka-2.16.1"), clients.DRIVERS / "share/worker.py"],
    "franz-go": clients.go("share"),
}


class Worker:
    """A share consumer process that prints the value and delivery count of each record.

    It rejects values that start with `reject`, releases those that start with `release` on their first delivery, and
    accepts all others. It closes its consumer when its standard input ends.
    """

    def __init__(self, library, queue):
        command = [*map(str, LIBRARIES[library]()), queue.bootstrap, queue.name, queue.name]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.got = []
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.process.stdout:
            if line.endswith("\n"):
                value, deliveries = line.split()
                self.got.append((value, int(deliveries)))

    def close(self):
        self.process.stdin.close()
        assert self.process.wait(wait.PATIENCE) == 0
        self.reader.join()

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.reader.join()
