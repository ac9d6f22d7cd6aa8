"""Builds requests from Kafka's message definitions: plausible ones, and some with one field at a boundary."""

import copy
import random

from harness import messages

import fields
from compare import identity
from lockstep import BLOCKING
from servers import USER
from session import SHARE_SESSION, Step, values
from state import State

OFFSETS = "OffsetCommit OffsetCommit OffsetFetch OffsetDelete DeleteGroups ListGroups DescribeGroups"
# Each seed uses a few of these areas, so that it reaches deep states. An API that is repeated is drawn more often.
AREAS = {
    "records": "Produce Produce Produce Produce Fetch Fetch Fetch ListOffsets DeleteRecords OffsetForLeaderEpoch",
    "idempotence": "InitProducerId Produce Produce Produce Produce DescribeProducers Fetch",
    "transactions": """InitProducerId AddPartitionsToTxn AddPartitionsToTxn Produce Produce Produce AddOffsetsToTxn
        TxnOffsetCommit EndTxn EndTxn DescribeTransactions ListTransactions Fetch OffsetFetch WriteTxnMarkers""",
    "topics": """CreateTopics CreateTopics DeleteTopics CreatePartitions Metadata DescribeTopicPartitions ElectLeaders
        AlterPartitionReassignments ListPartitionReassignments""",
    "configs": "IncrementalAlterConfigs IncrementalAlterConfigs AlterConfigs DescribeConfigs ListConfigResources",
    "acls": "CreateAcls CreateAcls CreateAcls DescribeAcls DeleteAcls",
    "quotas": "AlterClientQuotas AlterClientQuotas DescribeClientQuotas Produce Fetch",
    "cluster": """ApiVersions FindCoordinator DescribeCluster DescribeLogDirs AlterReplicaLogDirs SaslHandshake
        SaslAuthenticate AlterUserScramCredentials DescribeUserScramCredentials""",
    "controller": """DescribeQuorum UpdateFeatures UpdateFeatures UnregisterBroker AddRaftVoter RemoveRaftVoter
        CreateDelegationToken RenewDelegationToken ExpireDelegationToken DescribeDelegationToken""",
    "share state": """InitializeShareGroupState ReadShareGroupState WriteShareGroupState WriteShareGroupState
        DeleteShareGroupState ReadShareGroupStateSummary""",
    "classic": f"JoinGroup JoinGroup SyncGroup Heartbeat Heartbeat Heartbeat LeaveGroup {OFFSETS}",
    "consumer": f"{'ConsumerGroupHeartbeat ' * 6} ConsumerGroupDescribe {OFFSETS}",
    "streams": f"{'StreamsGroupHeartbeat ' * 6} StreamsGroupDescribe StreamsGroupTopologyDescriptionUpdate {OFFSETS}",
    "share": """ShareGroupHeartbeat ShareGroupHeartbeat ShareGroupDescribe ShareFetch ShareFetch ShareAcknowledge
        ShareFetch Produce Produce DescribeShareGroupOffsets AlterShareGroupOffsets DeleteShareGroupOffsets""",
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
    "InitializeShareGroupState.StateEpoch",
    "ReadShareGroupState.LeaderEpoch",
    "WriteShareGroupState.LeaderEpoch",
    "UnregisterBroker.BrokerId",
    "AddRaftVoter.Listeners",
    "WriteTxnMarkers.ProducerEpoch",
    "WriteTxnMarkers.CoordinatorEpoch",
]
# Kafka never responds to null records, or to a resource that is repeated in this API.
KAFKA_HANGS = ("Produce.Records", "AlterConfigs.Resources")
NEEDS_CLUSTER_ACL = ("Acls", "Quotas", "Credentials", "Markers", "State", "Summary", "Features")
PARTITIONS = 2


class Request:
    """One request, and the topic, group, member and producer that it is about."""

    def __init__(self, generator, area, api=None):
        self.random, self.state, self.timed = generator.random, generator.state, generator.timed
        self.topic = self.pick(*["$t0"] * 6, "$t1", "$t1", *["$t2"] * (8 if area == "topics" else 1))
        self.partition = self.pick(0, 0, 1)
        kind = area if area in GROUP_TYPES else generator.group_type
        self.group = "$state" if area == "share state" else f"${kind}{self.pick(0, 0, 1)}"
        # A second member of a classic group blocks until the first rejoins, which only a timed run can detect.
        self.is_alone = not self.timed if kind == "classic" else kind != "consumer" and not generator.shares_groups
        self.member_name = "m0" if self.is_alone else self.pick("m0", "m0", "m1")
        self.member = self.state.members[self.group, self.member_name]
        self.transactional_id = self.pick("$x0", "$x0", "$x0", "$x1") if area == "transactions" else None
        self.producer = self.state.producers[self.transactional_id or area]
        self.fetch_session = self.pick((0, -1), self.state.fetch_session)
        self.resource_type = self.pick(*[fields.TOPIC] * 4, fields.BROKER, fields.GROUP)
        self.acl_type = self.pick(2, 2, 3, 4, 5)
        self.scram_mechanism = self.pick(1, 2)
        self.api = api or self._choose_api(area)
        self.codec = messages.Codec(f"{self.api}Request", generator.choose_version(self.api))
        self.renews = self.codec.version >= 2 and self.random.random() < 0.15
        # With several partitions in a share session, Kafka returns the one that happens to be ready first.
        if self.api in SHARE_SESSION or (area == "share" and self.random.random() < 0.7):
            self.topic, self.partition = "$t0", 0
        self.batches, self.slots = {}, []
        self.fields = self._structure(self.codec.definition["fields"])

    def pick(self, *choices):
        return self.random.choice(choices)

    def _choose_api(self, area):
        api = self.pick(*AREAS[area].split())
        if area == "transactions" and self.state.producers["$x0"].id == -1:
            return "InitProducerId"
        if api in SHARE_SESSION and "id:$t0" not in values(self.member.assignment, "TopicId"):
            return "ShareGroupHeartbeat"
        if api == "ShareAcknowledge" and not self.member.acquired:
            return self.pick(api, "ShareFetch", "Produce")
        if area == "classic":
            api = self.pick(api, self.member.next_api or api)
        return "Heartbeat" if api in BLOCKING and self.member.is_blocked else api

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
            result[name] = [self.topic] if is_array else self.topic
        elif kind == "bool":
            result[name] = self.pick(False, True)

    def _elements(self, name, children):
        elements = [self._structure(children)]
        if name.startswith(("Topic", "Partition")) and self.api not in SHARE_SESSION and self.random.random() < 0.25:
            if name.startswith("Topic"):
                self.topic = "$t1" if self.topic == "$t0" else "$t0"
            else:
                self.partition = 1 - self.partition
            elements.append(self._structure(children))
        return elements

    def _is_fixed(self, name):
        # A third member, or a second partition in a share session, would make the result arbitrary.
        if name == "MemberId" and self.fields.get("MemberEpoch") == 0 and self.api != "ConsumerGroupHeartbeat":
            return True
        if name == "PartitionMaxBytes":
            return self.fetch_session[1] >= 0
        return name in FIXED or f"{self.api}.{name}" in FIXED or (self.api, name) == ("ShareFetch", "PartitionIndex")

    def move_to_boundary(self):
        """Makes one field stale, empty, repeated, zero or extreme, and returns a description of it."""
        slots = [(parent, field) for parent, field in self.slots if not self._is_fixed(field["name"])]
        if slots and self.fields.get("Acks") != 0:
            parent, field = self.pick(*slots)
            name = field["name"]
            choices = boundaries(field, parent.get(name)) + [None] * self._is_nullable(field)
            if choices and f"{self.api}.{name}" not in KAFKA_HANGS:
                parent[name] = value = self.pick(*choices)
                return (
                    f"{name}={'repeated' if (value and isinstance(value, list)) or has_repeats(self.fields) else value}"
                )
        return ""


def has_repeats(value):
    """Returns whether any array has two elements with the same key."""
    if isinstance(value, list):
        keys = [str(key) for key in map(identity, value) if key]
        return len(set(keys)) < len(keys) or any(map(has_repeats, value))
    return isinstance(value, dict) and any(map(has_repeats, value.values()))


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
        self.seed, self.state = seed, State()
        # Kafka loads a share partition while the first fetch waits, so the response depends on timing.
        areas = [area for area in AREAS if timed or area != "share"]
        self.areas = self.random.sample(areas, self.random.randint(1, 3))
        self.group_type = next((area for area in self.areas if area in GROUP_TYPES), "classic")
        # Real clients keep their versions, and the versions decide which transaction protocol applies.
        self.newest_share = self.random.choice([0, 0.5, 1])
        self.boundary_share = self.random.choice([0, 0.1, 0.3])
        # Only an even split has one right result, so share and Streams groups get a second member only if the
        # partition counts stay even.
        self.shares_groups = "topics" not in self.areas and self.random.random() < 0.6
        self.requests = {}

    def choose_version(self, api):
        versions = self.versions[api]
        return versions[-1] if self.random.random() < self.newest_share else self.random.choice(versions)

    def steps(self, count):
        """Yields steps. The caller passes each step's response to `observe` before it takes the next."""
        topics = [{"Name": name, "NumPartitions": PARTITIONS, "ReplicationFactor": 1} for name in ("$t0", "$t1")]
        yield Step(0, None, "CreateTopics", 4, {"Topics": topics})
        yield Step(1, None, "IncrementalAlterConfigs", 1, {"Resources": self._initial_configs()})
        for number in range(2, count):
            area = self.random.choice(self.areas)
            request = self.requests[number] = Request(self, area)
            # A JoinGroup with another member ID would block.
            at_boundary = self.random.random() < self.boundary_share and (self.timed or request.api != "JoinGroup")
            boundary = request.move_to_boundary() if at_boundary else ""
            is_admin = self.random.random() < (0.9 if request.api.endswith(NEEDS_CLUSTER_ACL) else 0.3)
            user = None if is_admin and area != "share" else USER
            yield Step(number, user, request.api, request.codec.version, request.fields, boundary)
        if self.timed and "quotas" in self.areas:
            yield from self._measure_throttling(count)
        yield from self._read_state(count + 2 * len(fields.RATES))

    def observe(self, step, response):
        if request := self.requests.get(step.number):
            self.state.observe(step.number, request, response)

    def _initial_configs(self):
        """Sets one topic or broker config, because few sequences would change a config and then depend on it."""
        configs = [
            (kind, name, key, value)
            for kind, name in ((fields.TOPIC, "$t0"), (fields.BROKER, ""))
            for key, choices in fields.CONFIGS[kind].items()
            for value in choices
        ]
        changes = [configs[self.seed % len(configs)]]
        if "share" in self.areas:
            changes.append((fields.GROUP, "$share0", "share.auto.offset.reset", "earliest"))
        return [
            {"ResourceType": kind, "ResourceName": name, "Configs": [{"Name": key, "Value": value}]}
            for kind, name, key, value in changes
        ]

    def _measure_throttling(self, first_number):
        """Sends one request for each kind of quota, from a new client that has this quota."""
        for index, (api, (key, rates)) in enumerate(fields.RATES.items()):
            number, request = first_number + 2 * index, Request(self, "topics" if "Topics" in api else "quotas", api)
            entry = {"Entity": [{"EntityType": "client-id", "EntityName": f"${key}"}]}
            entry["Ops"] = [{"Key": key, "Value": self.random.choice(rates)}]
            yield Step(number, None, "AlterClientQuotas", 1, {"Entries": [entry]})
            yield Step(number + 1, USER, api, request.codec.version, request.fields, client_id=key)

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
