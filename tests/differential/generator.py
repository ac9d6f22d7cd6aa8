"""Builds requests from Kafka's message definitions: plausible ones, and some with one field at a boundary."""

import copy
import random

from harness import messages

import fields
from servers import USER
from session import Step
from state import State

OFFSETS = "OffsetCommit OffsetCommit OffsetFetch OffsetDelete DeleteGroups ListGroups DescribeGroups"
# Each seed uses a few of these areas, so that it reaches deep states. An API that is repeated is drawn more often.
AREAS = {
    "records": "Produce Produce Produce Produce Fetch Fetch Fetch ListOffsets DeleteRecords OffsetForLeaderEpoch",
    "idempotence": "InitProducerId Produce Produce Produce Produce DescribeProducers Fetch",
    "transactions": """InitProducerId AddPartitionsToTxn AddPartitionsToTxn Produce Produce Produce AddOffsetsToTxn
        TxnOffsetCommit EndTxn EndTxn DescribeTransactions ListTransactions Fetch OffsetFetch""",
    "topics": """CreateTopics CreateTopics DeleteTopics CreatePartitions Metadata DescribeTopicPartitions ElectLeaders
        AlterPartitionReassignments ListPartitionReassignments""",
    "configs": "IncrementalAlterConfigs IncrementalAlterConfigs AlterConfigs DescribeConfigs ListConfigResources",
    "acls": "CreateAcls CreateAcls CreateAcls DescribeAcls DeleteAcls",
    "quotas": "AlterClientQuotas AlterClientQuotas DescribeClientQuotas Produce Fetch",
    "cluster": """ApiVersions FindCoordinator DescribeCluster DescribeLogDirs AlterReplicaLogDirs SaslHandshake
        SaslAuthenticate AlterUserScramCredentials DescribeUserScramCredentials""",
    "classic": f"JoinGroup JoinGroup JoinGroup SyncGroup SyncGroup Heartbeat LeaveGroup {OFFSETS}",
    "consumer": f"{'ConsumerGroupHeartbeat ' * 6} ConsumerGroupDescribe {OFFSETS}",
    "streams": f"{'StreamsGroupHeartbeat ' * 6} StreamsGroupDescribe {OFFSETS}",
    "share": """ShareGroupHeartbeat ShareGroupHeartbeat ShareGroupDescribe ShareFetch ShareFetch ShareAcknowledge
        Produce DescribeShareGroupOffsets AlterShareGroupOffsets DeleteShareGroupOffsets""",
}
GROUP_TYPES = ("classic", "consumer", "streams", "share")
# Other values of these fields would start a timer, claim to be a broker, or change state that outlives the run.
FIXED = [
    "TimeoutMs",
    "timeoutMs",
    "SessionTimeoutMs",
    "RebalanceTimeoutMs",
    "TransactionTimeoutMs",
    "RetentionTimeMs",
    "MaxWaitMs",
    "DurationFilter",
    "ReplicaId",
    "NumPartitions",
    "Count",
    "ConfigurationKeys",
    "ResourceType",
    "ResourceName",
    "Entity",
    "Ops",
]
# Kafka never responds to null records, or to a resource that is repeated in this API.
KAFKA_HANGS = ("Produce.Records", "AlterConfigs.Resources")
PARTITIONS = 2


class Request:
    """One request, and the topic, group, member and producer that it is about."""

    def __init__(self, generator, area, api, version):
        self.random, self.state, self.timed = generator.random, generator.state, generator.timed
        self.api, self.codec = api, messages.Codec(f"{api}Request", version)
        self.topic = self.pick(*["$t0"] * 6, "$t1", "$t1", *["$t2"] * (8 if area == "topics" else 1))
        self.partition = self.pick(0, 0, 1)
        kind = area if area in GROUP_TYPES else generator.group_type
        self.group = f"${kind}{self.pick(0, 0, 1)}"
        # A second member of a classic group would block until the first rejoins, and steps run one at a time.
        self.member_name = "m0" if kind == "classic" else self.pick("m0", "m0", "m1")
        self.member = self.state.members[self.group, self.member_name]
        self.transactional_id = self.pick("$x0", "$x0", "$x0", "$x1") if area == "transactions" else None
        self.producer = self.state.producers[self.transactional_id or area]
        self.fetch_session = self.pick((0, -1), self.state.fetch_session)
        self.resource_type = self.pick(*[fields.TOPIC] * 4, fields.BROKER, fields.GROUP)
        self.acl_type = self.pick(2, 2, 3, 4, 5)
        self.scram_mechanism = self.pick(1, 2)
        self.batches, self.slots = {}, []
        self.fields = self._structure(self.codec.definition["fields"])

    def pick(self, *choices):
        return self.random.choice(choices)

    def _is_nullable(self, field):
        return self.codec.version in messages.versions(field.get("nullableVersions", "none"))

    def _structure(self, definitions):
        result = {}
        for field in definitions:
            if self.codec.version in messages.versions(field["versions"]) and "tag" not in field:
                self._fill(result, field)
                self.slots.append((result, field))
        return result

    def _fill(self, result, field):
        name, kind = field["name"], field["type"]
        is_array = kind.startswith("[]")
        children = field.get("fields") or self.codec.common.get(kind.removeprefix("[]"))
        source = fields.VALUES.get(f"{self.api}.{name}", fields.VALUES.get(name))
        if children and (source is None or name in ("Partitions", "Groups")):
            if self._is_nullable(field) and self.random.random() < (0.2 if is_array else 0.7):
                result[name] = None
            else:
                result[name] = self._elements(name, children) if is_array else self._structure(children)
        elif source is not None:
            value = copy.deepcopy(source(self) if callable(source) else self.pick(*source))
            result[name] = [value] if is_array and not isinstance(value, list | None) else value
        elif field.get("entityType") == "topicName":
            result[name] = self.topic
        elif kind == "bool":
            result[name] = self.pick(False, True)

    def _elements(self, name, children):
        elements = [self._structure(children)]
        if name.startswith(("Topic", "Partition")) and self.random.random() < 0.25:
            if name.startswith("Topic"):
                self.topic = "$t1" if self.topic == "$t0" else "$t0"
            else:
                self.partition = 1 - self.partition
            elements.append(self._structure(children))
        return elements

    def move_to_boundary(self):
        """Makes one field stale, empty, repeated, zero or extreme, and returns a description of it."""
        slots = [(parent, field) for parent, field in self.slots if field["name"] not in FIXED]
        if slots and self.fields.get("Acks") != 0:
            parent, field = self.pick(*slots)
            name = field["name"]
            choices = boundaries(field, parent.get(name)) + [None] * self._is_nullable(field)
            if choices and f"{self.api}.{name}" not in KAFKA_HANGS:
                parent[name] = value = self.pick(*choices)
                return f"{name}={'repeated' if value and isinstance(value, list) else value}"
        return ""


def boundaries(field, value):
    name, kind = field["name"], field["type"]
    if kind.startswith("[]"):
        return [[], (value or []) * 2]
    if name.endswith("ProducerId"):
        return [-1, "producer:unknown"]
    if kind.startswith("int"):
        largest = 2 ** (int(kind[3:]) - 1) - 1
        return [0, -1, largest, *([value - 1, min(value + 1, largest)] if isinstance(value, int) else [])]
    if kind == "string":
        # The group with the empty name would outlive the run.
        return ["$other", "$a b/é", *([] if field.get("entityType") == "groupId" else [""])]
    return {"uuid": ["id:zero", "id:unknown"], "bytes": [""]}.get(kind, [])


class Generator:
    def __init__(self, seed, versions, timed):
        self.random, self.versions, self.timed = random.Random(seed), versions, timed
        self.state = State()
        # Kafka initializes share partitions in the background, so their responses depend on timing.
        areas = [area for area in AREAS if timed or area != "share"]
        self.areas = self.random.sample(areas, self.random.randint(1, 3))
        self.group_type = next((area for area in self.areas if area in GROUP_TYPES), "classic")
        # Real clients keep their versions, and the versions decide which transaction protocol applies.
        self.newest_share = self.random.choice([0, 0.5, 1])
        self.boundary_share = self.random.choice([0, 0.1, 0.3])
        self.request = None

    def steps(self, count):
        """Yields steps. The caller passes each step's response to `observe` before it takes the next."""
        topics = [{"Name": name, "NumPartitions": PARTITIONS, "ReplicationFactor": 1} for name in ("$t0", "$t1")]
        yield Step(0, None, "CreateTopics", 4, {"Topics": topics})
        for number in range(1, count):
            area = self.random.choice(self.areas)
            api = self.random.choice(AREAS[area].split())
            if area == "transactions" and self.state.producers["$x0"].id == -1:
                api = "InitProducerId"
            versions = self.versions[api]
            version = versions[-1] if self.random.random() < self.newest_share else self.random.choice(versions)
            self.request = Request(self, area, api, version)
            # A JoinGroup with another member ID would block.
            at_boundary = self.random.random() < self.boundary_share and (self.timed or api != "JoinGroup")
            boundary = self.request.move_to_boundary() if at_boundary else ""
            is_admin = self.random.random() < (0.9 if api.endswith(("Acls", "Quotas", "Credentials")) else 0.3)
            user = None if is_admin and area != "share" else USER
            yield Step(number, user, api, version, self.request.fields, boundary)
        self.request = None
        yield from self._read_state(count)

    def observe(self, response):
        if self.request:
            self.state.observe(self.request, response)

    def _read_state(self, first_number):
        names, groups = ["$t0", "$t1"], sorted({group for group, _ in self.state.members})
        partitions = [{"Partition": index, "PartitionMaxBytes": 2**24} for index in range(PARTITIONS)]
        keys = sorted(fields.CONFIGS[fields.TOPIC])
        resources = [{"ResourceType": fields.TOPIC, "ResourceName": name, "ConfigurationKeys": keys} for name in names]
        reads = [
            ("Metadata", 12, {"Topics": None}),
            ("DescribeConfigs", 4, {"Resources": resources}),
            ("Fetch", 12, {"Topics": [{"Topic": name, "Partitions": partitions} for name in names]}),
            ("ListGroups", 5, {}),
            ("OffsetFetch", 8, {"Groups": [{"GroupId": group, "Topics": None} for group in groups]}),
            ("DescribeTransactions", 0, {"TransactionalIds": ["$x0", "$x1"]}),
        ]
        for number, read in enumerate(reads, first_number):
            yield Step(number, None, *read)
