"""Runs steps on one server, and translates between its names and IDs and the symbols that steps use.

In a step, `$` stands for a prefix that is unique to the run, `id:NAME` for a topic's ID, `time:N` for a timestamp, and
`producer:N`, `member:N`, `epoch:N` and `session:N` for the value that the server assigned in step N.
"""

import re
import struct
import time
import uuid
from dataclasses import dataclass

from harness import messages, wait

import batches
from servers import USER

UNKNOWN = {"id": uuid.UUID(int=99), "producer": 10**12, "member": "unknown", "session": 99, "epoch": 99}
# Runs share the servers, so listings also show the internal topics and what other runs left behind.
FOREIGN = re.compile(r"run[0-9a-f]{8}-|^__")
CHANGES_METADATA = re.compile(
    r"Metadata|(Create|Delete)(Topics|Partitions|Acls)|\w*Alter(Configs|Client|User|Partition)|StreamsGroupHeartbeat"
)
CONCURRENT_TRANSACTIONS = 51
WAIT_MS = 1000
STALL_SECONDS = 5


@dataclass
class Step:
    number: int
    user: str | None
    api: str
    version: int
    fields: dict
    # The field that has a boundary value, such as `Topics=repeated` or `Acks=2`.
    boundary: str = ""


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
        self.connections = {}
        self.ids = {"id:zero": uuid.UUID(int=0)}
        self.symbols = {("id", uuid.UUID(int=0)): "id:zero"}
        self.barriers = 0

    def __enter__(self):
        rule = {"Principal": f"User:{USER}", "Host": "*", "Operation": 2, "PermissionType": 3}
        rule |= {"ResourceName": self.prefix, "ResourcePatternType": 4}
        self.admin.call("CreateAcls", 3, Creations=[{**rule, "ResourceType": kind} for kind in (2, 3, 5)])
        # Kafka always has this dynamic default. Setting it also removes those of the previous run.
        minimum = {"ResourceType": 4, "Configs": [{"Name": "min.insync.replicas", "Value": "1"}]}
        self.admin.call("AlterConfigs", 2, Resources=[minimum])
        self._await_metadata()
        return self

    def __exit__(self, *_):
        """Deletes everything that could affect the next run."""
        for connection in self.connections.values():
            connection.socket.close()
        with self.admin as admin:
            admin.call("DeleteTopics", 5, TopicNames=list(self._topics()), TimeoutMs=60_000)
            every_acl = dict.fromkeys(["ResourceNameFilter", "PrincipalFilter", "HostFilter"])
            every_acl |= dict.fromkeys(["ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"], 1)
            admin.call("DeleteAcls", 3, Filters=[every_acl])
            for quota in admin.call("DescribeClientQuotas", 1)["Entries"]:
                removals = [{"Key": value["Key"], "Remove": True} for value in quota["Values"]]
                admin.call("AlterClientQuotas", 1, Entries=[{"Entity": quota["Entity"], "Ops": removals}])

    def run(self, step):
        """Returns the response in symbols, after the step's asynchronous effects have finished."""
        started = time.monotonic()
        response = self._call(step)
        # Clients retry this error, and whether they see it depends on how fast the markers are written.
        if step.api == "InitProducerId" and response.get("ErrorCode") == CONCURRENT_TRANSACTIONS:
            self._await_markers()
            response = self._call(step)
        if self.timed and "Outcome" not in response and step.fields.get("MaxWaitMs") == WAIT_MS:
            response["Waited"] = time.monotonic() - started > 0.95 * WAIT_MS / 1000
        # A broker stops reading from a throttled connection.
        if "Outcome" in response or response.get("ThrottleTimeMs"):
            self.connections.pop(step.user).socket.close()
        if CHANGES_METADATA.match(step.api):
            self._await_metadata()
        elif step.api in ("EndTxn", "InitProducerId"):
            self._await_markers()
        return self._to_symbols("", response, step.number)

    def _call(self, step):
        if step.user not in self.connections:
            self.connections[step.user] = self.server.connect(step.user, self.prefix + (step.user or "admin"))
        connection, fields = self.connections[step.user], self._from_symbols("", step.fields)
        connection.socket.settimeout(STALL_SECONDS if self.timed else wait.PATIENCE)
        try:
            if fields.get("Acks") == 0:
                codec = messages.Codec("ProduceRequest", step.version)
                connection.send(0, step.version, b"\0" * codec.is_flexible + codec.encode(fields))
                connection.call("ApiVersions", 0)
                return {}
            return connection.call(step.api, step.version, **fields)
        except TimeoutError:
            return {"Outcome": "no response"}
        except ConnectionError:
            return {"Outcome": "disconnected"}
        except (AssertionError, struct.error) as error:
            return {"Outcome": f"malformed: {error}"}

    def _topics(self):
        topics = self.admin.call("Metadata", 12, Topics=None)["Topics"]
        return {topic["Name"]: topic["TopicId"] for topic in topics if not topic["IsInternal"]}

    def _await_metadata(self):
        """Waits until the broker has applied all earlier changes, which Kafka does after it has responded."""
        name = "run00000000-barrier"
        # Kafka shows the first change while it is still applying the batch that contains it.
        for _ in range(2):
            self.barriers += 1
            entity = [{"EntityType": "client-id", "EntityName": name}]
            change = {"Entity": entity, "Ops": [{"Key": "producer_byte_rate", "Value": self.barriers}]}
            self.admin.call("AlterClientQuotas", 1, Entries=[change])
            wait.until(lambda: self.barriers in self._quotas_of(name), "the metadata", every=0.002)
        for topic, topic_id in self._topics().items():
            self._bind("id", topic.replace(self.prefix, "$"), topic_id)

    def _quotas_of(self, client_id):
        components = [{"EntityType": "client-id", "Match": client_id}]
        return values(self.admin.call("DescribeClientQuotas", 1, Components=components), "Value")

    def _await_markers(self):
        ending = ["PrepareCommit", "PrepareAbort", "PrepareEpochFence"]
        wait.until(
            lambda: not self.admin.call("ListTransactions", 0, StateFilters=ending)["TransactionStates"],
            "transaction markers",
            every=0.002,
        )

    def _bind(self, kind, label, value):
        symbol = self.symbols.setdefault((kind, value), f"{kind}:{label}")
        self.ids[symbol] = value
        return symbol

    def _from_symbols(self, name, value):
        if isinstance(value, list):
            return [self._from_symbols(name, element) for element in value]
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
        if name == "Records" and not isinstance(value, dict):
            value = batches.decode(value or b"")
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
