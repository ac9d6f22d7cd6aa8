"""Runs steps on one server, and translates between its names and IDs and the symbols that steps use.

In a step, `$` stands for a prefix that is unique to the run, `id:NAME` for a topic's ID, `time:N` for a timestamp, and
`producer:N`, `member:N`, `epoch:N`, `tasks:N` and `session:N` for the value that the server assigned in step N.
"""

import contextlib
import re
import socket
import struct
import time
import uuid
from collections import defaultdict
from dataclasses import dataclass, replace

from harness import messages, wait

import batches
from servers import USER

UNKNOWN = {"id": uuid.UUID(int=99), "producer": 10**12, "member": "unknown", "session": 99, "epoch": 99, "tasks": []}
# Runs share the servers, so listings also show the internal topics and what other runs left behind.
FOREIGN = re.compile(r"run[0-9a-f]{8}-|^__(?!cluster_metadata)")
CHANGES_METADATA = re.compile(
    r"Metadata|(Create|Delete)(Topics|Partitions|Acls)|\w*Alter(Configs|Client|User|Partition)"
)
OFFSET_METADATA_TOO_LARGE, CONCURRENT_TRANSACTIONS = 12, 51
BARRIER = "run00000000-barrier"
SHARE_SESSION = ("ShareFetch", "ShareAcknowledge")
WAIT_MS = 1000
# Kafka releases the records of a closed share session after it has responded.
RELEASE_SECONDS = 0.3


@dataclass
class Step:
    number: int
    user: str | None
    api: str
    version: int
    fields: dict
    # The field that has a boundary value, such as `Topics=repeated` or `Acks=2`.
    boundary: str = ""
    # A client ID that no other step uses. It has no quota usage yet, so the length of its throttle time is predictable.
    client_id: str | None = None


def values(tree, suffix):
    """Yields the values of all fields whose name ends with `suffix`."""
    if isinstance(tree, dict):
        for name, value in tree.items():
            yield from [value] if name.endswith(suffix) else values(value, suffix)
    elif isinstance(tree, list):
        for element in tree:
            yield from values(element, suffix)


class Session:
    def __init__(self, server, prefix, timed):
        self.server, self.prefix, self.timed = server, prefix, timed
        self.admin = server.connect()
        self.connections, self.idle = [], defaultdict(list)
        self.ids = {"id:zero": uuid.UUID(int=0), "id:unknown": uuid.UUID(int=98)}
        self.symbols = {("id", uuid.UUID(int=0)): "id:zero"}
        self.barriers, self.assignments = 0, {}

    def __enter__(self):
        rule = {"Principal": f"User:{USER}", "Host": "*", "Operation": 2, "PermissionType": 3}
        rule |= {"ResourceName": self.prefix, "ResourcePatternType": 4}
        self.admin.call("CreateAcls", 3, Creations=[{**rule, "ResourceType": kind} for kind in (2, 3, 5)])
        # Kafka always has this dynamic default. Setting it also removes those of the previous run.
        minimum = {"ResourceType": 4, "Configs": [{"Name": "min.insync.replicas", "Value": "1"}]}
        self.admin.call("AlterConfigs", 2, Resources=[minimum])
        self._await_metadata()
        return self

    def __exit__(self, error_type, *_):
        """Ends the calls that still wait, and deletes everything that could affect the next run."""
        for connection in self.connections:
            with connection, contextlib.suppress(OSError):
                connection.socket.shutdown(socket.SHUT_RDWR)
        with self.admin as admin:
            if error_type:
                return
            admin.call("DeleteTopics", 5, TopicNames=list(self._topics()), TimeoutMs=60_000)
            every_acl = dict.fromkeys(["ResourceNameFilter", "PrincipalFilter", "HostFilter"])
            every_acl |= dict.fromkeys(["ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"], 1)
            admin.call("DeleteAcls", 3, Filters=[every_acl])
            for quota in admin.call("DescribeClientQuotas", 1)["Entries"]:
                removals = [{"Key": value["Key"], "Remove": True} for value in quota["Values"]]
                admin.call("AlterClientQuotas", 1, Entries=[{"Entity": quota["Entity"], "Ops": removals}])

    def run(self, step):
        return self.finish(step, self.call(step))

    def call(self, step):
        """Sends the request and returns the response. Several calls may wait at once, each on its own connection."""
        # Kafka tracks only one share session per connection.
        consumer = (step.fields["GroupId"], step.fields["MemberId"]) if step.api in SHARE_SESSION else None
        idle = self.idle[step.user, step.client_id, consumer]
        # Unlike Kafka, Milena closes the connection of an EndTxn if the transaction has used a newer one.
        connection = idle.pop() if idle and step.api != "EndTxn" else self._connect(step)
        started = time.monotonic()
        response = self._exchange(connection, step)
        if self.timed and "Outcome" not in response and step.fields.get("MaxWaitMs") == WAIT_MS:
            response["Waited"] = time.monotonic() - started > 0.95 * WAIT_MS / 1000
        # A broker stops reading from a throttled connection.
        if "Outcome" not in response and not response.get("ThrottleTimeMs"):
            idle.append(connection)
        return response

    def finish(self, step, response):
        """Returns the response in symbols, after the step's asynchronous effects have finished."""
        # Clients retry this error, and whether they see it depends on how fast the markers are written.
        if step.api == "InitProducerId" and response.get("ErrorCode") == CONCURRENT_TRANSACTIONS:
            self._await_markers()
            response = {**self.call(step), "RetryMessage": "after an abort"}
            if response.get("ErrorCode"):
                response["Outcome"] = "aborted and failed"
        if CHANGES_METADATA.match(step.api):
            self._await_metadata()
        elif step.api in ("EndTxn", "InitProducerId"):
            self._await_markers()
        elif step.fields.get("ShareSessionEpoch") == -1 and self.server.name == "Kafka":
            time.sleep(RELEASE_SECONDS)
        elif OFFSET_METADATA_TOO_LARGE in values(response, "ErrorCode"):
            # If this commit has created a group, Kafka shows it only after the coordinator's next write.
            topics = [{"Name": "__consumer_offsets", "Partitions": [{}]}]
            self.admin.call("OffsetCommit", 8, GroupId=BARRIER, Topics=topics)
        elif step.api == "ShareGroupHeartbeat" and response.get("MemberEpoch", 0) > 0:
            response = self._await_share_assignment(step, response)
        elif step.api == "ConsumerGroupHeartbeat" and response.get("Assignment"):
            self._mark_repeated((step.fields["GroupId"], response["MemberId"]), response["Assignment"])
        return self._to_symbols("", response, step.number)

    def _mark_repeated(self, member, assignment):
        assigned = {(topic["TopicId"], one) for topic in assignment["TopicPartitions"] for one in topic["Partitions"]}
        assignment["Repeated"] = self.assignments.get(member) == assigned
        self.assignments[member] = assigned

    def describe_blocked(self, step):
        """Returns the state of the group for which a request waits. This also names a member that it has added."""
        groups = self._from_symbols("", [step.fields["GroupId"]])
        return {"Blocked": self._to_symbols("", self.admin.call("DescribeGroups", 5, Groups=groups), step.number)}

    def _connect(self, step):
        connection = self.server.connect(step.user, self.prefix + (step.client_id or step.user or "admin"))
        connection.socket.settimeout(None)
        self.connections.append(connection)
        return connection

    def _exchange(self, connection, step):
        fields = self._from_symbols("", step.fields)
        try:
            if fields.get("Acks") == 0:
                codec = messages.Codec("ProduceRequest", step.version)
                connection.send(0, step.version, b"\0" * codec.is_flexible + codec.encode(fields))
                connection.call("ApiVersions", 0)
                return {}
            return connection.call(step.api, step.version, **fields)
        except ConnectionError:
            return {"Outcome": "disconnected"}
        except (AssertionError, struct.error) as error:
            return {"Outcome": f"malformed: {error}"}

    def _topics(self):
        topics = self.admin.call("Metadata", 12, Topics=None)["Topics"]
        return {topic["Name"]: topic["TopicId"] for topic in topics if not topic["IsInternal"]}

    def _await_metadata(self):
        """Waits until the broker has applied all earlier changes, which it may do after it has responded."""
        # Kafka shows the first change while it is still applying the batch that contains it.
        for _ in range(2 if self.server.name == "Kafka" else 1):
            self.barriers += 1
            entity = [{"EntityType": "client-id", "EntityName": BARRIER}]
            change = {"Entity": entity, "Ops": [{"Key": "producer_byte_rate", "Value": self.barriers}]}
            self.admin.call("AlterClientQuotas", 1, Entries=[change])
            wait.until(lambda: self.barriers in self._quotas_of(BARRIER), "the metadata", every=0.005)
        for topic, topic_id in self._topics().items():
            self._bind("id", topic.replace(self.prefix, "$"), topic_id)

    def _quotas_of(self, client_id):
        components = [{"EntityType": "client-id", "Match": client_id}]
        return values(self.admin.call("DescribeClientQuotas", 1, Components=components), "Value")

    def _await_markers(self):
        ending = ["PrepareCommit", "PrepareAbort", "PrepareEpochFence"]
        wait.until(
            lambda: not self.admin.call("ListTransactions", 0, StateFilters=ending)["TransactionStates"],
            f"transaction markers on {self.server.name}",
            every=0.005,
        )

    def _await_share_assignment(self, step, response):
        """Kafka initializes share partitions in the background, and assigns them in the heartbeat after that."""
        group = self._from_symbols("", step.fields["GroupId"])
        members = self.admin.call("ShareGroupDescribe", 1, GroupIds=[group])
        subscribed = {name for names in values(members, "SubscribedTopicNames") for name in names}

        def partitions(topics, key):
            return sum(len(topic["Partitions"]) for topic in topics if topic[key] in subscribed)

        def initialized():
            offsets = self.admin.call("DescribeShareGroupOffsets", 0, Groups=[{"GroupId": group, "Topics": None}])
            return partitions(offsets["Groups"][0]["Topics"], "TopicName")

        expected = partitions(self.admin.call("Metadata", 12, Topics=None)["Topics"], "Name")
        wait.until(lambda: initialized() >= expected, f"share state on {self.server.name}", every=0.01)
        member = {"GroupId": group, "MemberId": response["MemberId"], "MemberEpoch": response["MemberEpoch"]}
        second = self.call(replace(step, fields=member))
        return {**second, "Assignment": second["Assignment"] or response["Assignment"]}

    def _bind(self, kind, label, value):
        symbol = self.symbols.setdefault((kind, value), f"{kind}:{label}")
        self.ids[symbol] = value
        return symbol

    def _from_symbols(self, name, value):
        if isinstance(value, list):
            elements = [self._from_symbols(name, element) for element in value]
            return [task for tasks in elements for task in tasks] if name == "ActiveTasks" else elements
        if isinstance(value, dict):
            fields = {key: self._from_symbols(key, inner) for key, inner in value.items()}
            return batches.encode(fields) if name == "Records" else fields
        if not isinstance(value, str):
            return value
        kind, _, label = value.partition(":")
        if kind == "time":
            return batches.ORIGIN_MS + int(label)
        if kind == "subscription":
            topic = label.replace("$", self.prefix).encode()
            return struct.pack(">hih", 0, 1, len(topic)) + topic + struct.pack(">i", -1)
        return self.ids.get(value, UNKNOWN[kind]) if label and kind in UNKNOWN else value.replace("$", self.prefix)

    def _is_foreign(self, element):
        if not isinstance(element, dict):
            return False
        names = [*element.values(), *values(element.get("Entity"), "EntityName")]
        return any(isinstance(name, str) and self.prefix not in name and FOREIGN.search(name) for name in names)

    def _to_symbols(self, name, value, number):
        if name == "Records" and isinstance(value, bytes | None):
            value = batches.decode(value or b"")
        if name == "ActiveTasks":
            self.ids[f"tasks:{number}"] = value
        if isinstance(value, list):
            return [self._to_symbols(name, element, number) for element in value if not self._is_foreign(element)]
        if isinstance(value, dict):
            return {key: self._to_symbols(key, inner, number) for key, inner in value.items()}
        if isinstance(value, uuid.UUID):
            return self.symbols.get(("id", value), "id:unknown")
        if name == "ProducerId" and value not in (-1, UNKNOWN["producer"]):
            return self._bind("producer", number, value)
        if name in ("MemberEpoch", "GroupEpoch", "AssignmentEpoch") and value > 0:
            self.ids[f"epoch:{number}"] = value
            return f"epoch:{number}"
        if name == "SessionId" and value:
            return self._bind("session", number, value)
        if name in ("MemberId", "Leader") and isinstance(value, str) and len(value) > 20:
            return self._bind("member", number, value)
        if name.endswith(("Timestamp", "AppendTimeMs", "StartTimeMs")):
            return batches.relative_time(value)
        if isinstance(value, bytes):
            value = value.decode("latin-1")
        return value.replace(self.prefix, "$") if isinstance(value, str) else value
