"""The operations that the ledger test performs in the same way on three brokers of Milena or Apache Kafka."""

import contextlib
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

from . import messages, wait
from .broker import BINARY
from .ledger import PARTITIONS

TOPIC, BROKER = 2, 4
SET, DELETE = 0, 1
ELECTION_NOT_NEEDED = 84
INDEXES = list(range(PARTITIONS))


class Cluster:
    """Subclasses stop and start the first broker, and crash or signal all brokers."""

    def __init__(self, ids, addresses):
        self.ids, self.addresses, self.bootstrap = ids, addresses, ",".join(addresses)

    def call(self, api, version, address=None, **fields):
        # An ingress changes the metadata for a client ID that sends admin requests, so no application shares this ID.
        with messages.Client(address or self.addresses[-1], "administrator") as client:
            return client.call(api, version, **fields)

    def replicas(self, first):
        return [self.ids[(first + step) % len(self.ids)] for step in range(len(self.ids))]

    def create(self, topics):
        assignments = [{"PartitionIndex": index, "BrokerIds": self.replicas(index)} for index in INDEXES]
        layout = {"NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
        response = self.call("CreateTopics", 7, Topics=[{"Name": topic, **layout} for topic in topics])
        assert not any(topic["ErrorCode"] for topic in response["Topics"]), response
        self.wait_until_settled(topics)

    def configure(self, kind, names, key, value):
        """Sets a config, or deletes it if `value` is None."""
        configs = [{"Name": key, "ConfigOperation": DELETE if value is None else SET, "Value": value}]
        resources = [{"ResourceType": kind, "ResourceName": name, "Configs": configs} for name in names]
        response = self.call("IncrementalAlterConfigs", 1, Resources=resources)
        assert not any(result["ErrorCode"] for result in response["Responses"]), response

    def partitions(self, topics, address=None):
        names = [{"Name": topic} for topic in topics]
        found = self.call("Metadata", 12, address, Topics=names, AllowAutoTopicCreation=False)["Topics"]
        assert not any(topic["ErrorCode"] for topic in found), found
        return [partition for topic in found for partition in topic["Partitions"]]

    def producers(self, topics):
        """Returns the producer states of all replicas that report them."""
        wanted, states, described = [{"Name": topic, "PartitionIndexes": INDEXES} for topic in topics], [], set()
        for address in self.addresses:
            for topic in self.call("DescribeProducers", 0, address, Topics=wanted)["Topics"]:
                for partition in topic["Partitions"]:
                    if not partition["ErrorCode"]:
                        described.add((topic["Name"], partition["PartitionIndex"]))
                        states += partition["ActiveProducers"]
        assert len(described) == len(topics) * PARTITIONS, described
        return states

    def wait_until_settled(self, topics):
        """Waits until every broker reports a leader and a full ISR for each partition."""

        def check():
            for address in self.addresses:
                for partition in self.partitions(topics, address):
                    assert partition["LeaderId"] >= 0, partition
                    assert len(partition["IsrNodes"]) == len(partition["ReplicaNodes"]), partition
            return True

        wait.until(check, f"{topics} to settle", every=0.3)

    def wait_until_producers_expire(self, topics):
        wait.until(lambda: not self.producers(topics), "the producers to expire", every=0.3)

    def wait_for_markers(self, id):
        """Waits until no running coordinator is completing a transaction with this ID."""

        def is_complete(address):
            (transaction,) = self.call("DescribeTransactions", 0, address, TransactionalIds=[id])["TransactionStates"]
            return not transaction["TransactionState"].startswith("Prepare")

        with contextlib.suppress(OSError):
            wait.until(lambda: all(map(is_complete, self.addresses)), f"the markers of {id}")

    def move_leader(self, topics, index, step):
        """Elects the replica that comes `step` places after the first leader of a partition."""
        replicas = self.replicas(index + step)
        moves = [{"Name": topic, "Partitions": [{"PartitionIndex": index, "Replicas": replicas}]} for topic in topics]
        self.call("AlterPartitionReassignments", 0, Topics=moves)

        def is_elected():
            for partition in self.partitions(topics):
                assert partition["PartitionIndex"] != index or partition["ReplicaNodes"] == replicas, partition
            wanted = [{"Topic": topic, "Partitions": [index]} for topic in topics]
            results = self.call("ElectLeaders", 2, TopicPartitions=wanted)["ReplicaElectionResults"]
            return {one["ErrorCode"] for topic in results for one in topic["PartitionResult"]} == {ELECTION_NOT_NEEDED}

        wait.until(is_elected, "the election", every=0.3)
        self.wait_until_settled(topics)


class MilenaCluster(Cluster):
    def __init__(self, server):
        super().__init__([0, 1, 2], server.addresses[:3])
        self.server = server

    def control(self, command, broker=0):
        arguments = [BINARY, command, str(broker), "--data-dir", self.server.data_dir]
        subprocess.run(arguments, check=True, capture_output=True)

    def stop_broker(self):
        self.control("stop")

    def start_broker(self):
        self.control("start")

    def crash(self):
        self.server.restart(kill=True)

    def send_signal(self, number):
        self.server.process.send_signal(number)


class MirrorCluster(MilenaCluster):
    """The target of a KafkaMirror. Topics are created on the cluster that serves them."""

    def __init__(self, server, source):
        super().__init__(server)
        self.source = source

    def create(self, topics):
        (super() if self.server.status().get("serving") == "Here" else self.source).create(topics)
        self.wait_until_settled(topics)
        self.server.is_ready()

    def wait_for_markers(self, id):
        self.source.wait_for_markers(id)
        super().wait_for_markers(id)


class KafkaCluster(Cluster):
    def __init__(self, brokers):
        # The controller comes last, so that it keeps running.
        self.brokers = brokers[::-1]
        super().__init__([one.node for one in self.brokers], [one.bootstrap for one in self.brokers])

    def stop_broker(self):
        self.brokers[0].stop()

    def start_broker(self):
        self.brokers[0].start()

    def crash(self):
        for broker in self.brokers:
            broker.kill()
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda broker: broker.start(), self.brokers))

    def send_signal(self, number):
        for broker in self.brokers:
            os.killpg(broker.process.pid, number)
