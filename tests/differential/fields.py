"""Plausible values for the fields of Kafka's message definitions.

`VALUES` maps `Field` or `Api.Field` to a list of choices, or to a function of the request that is being built.
"""

import batches
from servers import NODE, USER
from session import WAIT_MS

TOPIC, BROKER, GROUP = 2, 4, 32
LONG_MS = 600_000
SIZE_LIMITS = [1, 1000, 20_000, 2**20, 2**20, 50 * 2**20]
CONFIGS = {
    TOPIC: {
        "cleanup.policy": ["compact", "delete", "compact,delete", "", "other"],
        "compression.type": ["producer", "uncompressed", "GZIP"],
        "flush.messages": ["1"],
        "index.interval.bytes": ["0"],
        "max.decompressed.message.bytes": ["500", "5000"],
        "max.message.bytes": ["100", "5000", " 2000000 ", "-1", "1e3"],
        "message.timestamp.type": ["CreateTime", "LogAppendTime"],
        "message.timestamp.before.max.ms": ["1000", "86400000"],
        "min.insync.replicas": ["1", "2", "0"],
        "min.cleanable.dirty.ratio": ["0.1", "1", "1.5"],
        "retention.ms": ["-1", "86400000", "-2"],
        "unclean.leader.election.enable": ["true", "FALSE", "yes"],
    },
    BROKER: {
        "message.max.bytes": ["20000", "2000000", "-1"],
        "log.message.timestamp.after.max.ms": ["60000", "9223372036854775807"],
    },
    GROUP: {
        "consumer.heartbeat.interval.ms": ["6000", "1"],
        "share.auto.offset.reset": ["earliest", "latest", "by_duration:PT1H", "none"],
        "share.isolation.level": ["read_committed", "read_uncommitted"],
    },
}
# For each API, its quota and rates at which a single request may be throttled.
RATES = {
    "Produce": ("producer_byte_rate", [50, 1000]),
    "Fetch": ("consumer_byte_rate", [200, 1000]),
    "CreateTopics": ("controller_mutation_rate", [0.01, 0.1]),
}
FEATURE_LEVELS = {"group.version": 1, "share.version": 2, "streams.version": 1, "transaction.version": 2, "other": 1}


def offset(request):
    end = request.state.end_offsets[request.topic, request.partition]
    return request.pick(0, 0, end, end + 1, request.random.randint(0, end))


def batch(request):
    producer, partition = request.producer, (request.topic, request.partition)
    transactional = request.transactional_id and producer.id != -1
    result = request.batches[partition] = {
        "Count": request.pick(1, 2, 5),
        "Size": request.pick(0, 10, 10, 1000, 10_000),
        "Keyed": request.pick(True, True, False),
        "Time": request.random.randrange(batches.SPAN_MS),
        "Attributes": request.pick(0, 0, batches.GZIP) | (batches.TRANSACTIONAL if transactional else 0),
        "ProducerId": producer.id,
        "Epoch": -1 if producer.id == -1 else max(0, producer.epoch + request.pick(*[0] * 20, -1, 1)),
        "Sequence": -1 if producer.id == -1 else max(0, producer.sequences[partition] + request.pick(*[0] * 9, -1, 1)),
    }
    if request.random.random() < 0.06:
        result["Defect"] = request.pick(*batches.DEFECTS)
        # Kafka fails with an internal error if it has to renumber compressed records.
        if result["Defect"] == "offset delta":
            result["Attributes"] &= ~batches.GZIP
    return result


def configs(request):
    choices = CONFIGS[TOPIC if request.api == "CreateTopics" else request.resource_type]
    names = request.random.sample(sorted(choices), request.pick(0, 1, 1, 2))
    operation = {"ConfigOperation": request.pick(0, 0, 0, 1, 2, 3)} if request.api.startswith("Incremental") else {}
    return [{"Name": name, "Value": request.pick(*choices[name]), **operation} for name in names]


def acl_resource(request):
    return {2: request.topic, 3: request.group, 4: "kafka-cluster", 5: "$x0"}[request.acl_type]


def quota(request):
    # A quota is either exceeded by any request or by none, so that throttling does not depend on the machine's speed.
    key = request.pick("producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate")
    value = request.pick(10**9, 10**9, 10**9 + 0.5, 0)
    if request.timed and request.random.random() < 0.7:
        key, value = request.pick("producer_byte_rate", "consumer_byte_rate"), 1
    return [{"Key": key, "Value": value, "Remove": request.pick(False, False, False, True)}]


def when_joining(value, otherwise=None):
    return lambda request: value if request.member.epoch == 0 else otherwise


def owned(request):
    return [] if request.member.epoch == 0 else request.member.assignment


def subscription(request):
    if request.api == "ShareGroupHeartbeat" and not request.is_alone:
        return ["$t0"] if request.member.epoch == 0 else None
    return [request.topic] if request.member.epoch == 0 else request.pick(None, None, ["$t0", "$t1"])


def classic_assignments(request):
    members = [(name, member) for (group, name), member in request.state.members.items() if group == request.group]
    # Each assignment has no partitions, and the member's name as user data.
    return [{"MemberId": member.id, "Assignment": "\0" * 9 + "\2" + name} for name, member in members]


def acknowledgments(request):
    if (
        request.member.share_session_epoch == 0
        or not request.member.acquired
        or (request.api == "ShareFetch" and request.pick(False, True))
    ):
        return []
    acquired = request.pick(*request.member.acquired)
    first = request.pick(*[acquired["FirstOffset"]] * 3, acquired["LastOffset"], offset(request))
    last = request.pick(first, first + 1, *[acquired["LastOffset"]] * 3)
    # In Kafka, a release races with the fetch in the same request.
    kinds = [0, 1, 3] + [2] * 4 * (request.api == "ShareAcknowledge") + [4] * 5 * request.renews
    types = [request.pick(*kinds) for _ in range(request.pick(1, last - first + 1))]
    return [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types}]


def unless_renewing(*choices):
    return lambda request: 0 if request.renews else request.pick(*choices)


def state_epoch(request):
    used = request.state.state_epochs[request.topic, request.partition]
    if request.api == "InitializeShareGroupState":
        used.append(request.random.randrange(10**6))
        return used[-1]
    return request.pick(used[-1], max(used)) if used else 0


def share_leader_epoch(request):
    # An initialization makes only Milena forget the leader epoch, so each one starts a higher range.
    return 3 * len(request.state.state_epochs[request.topic, request.partition]) + request.pick(0, 1, 1, 2)


def state_batches(request):
    first = request.random.randrange(10)
    offsets = {"FirstOffset": first, "LastOffset": first + request.pick(0, 1, 5)}
    return [{**offsets, "DeliveryState": request.pick(0, 2, 4), "DeliveryCount": request.pick(1, 2)}]


def feature_updates(request):
    feature, level = request.pick(*FEATURE_LEVELS.items())
    # A lower level would outlive the run, and version 0 cannot only validate it.
    level = request.pick(level, level + 1, -1, *[level - 1] * (request.codec.version > 0))
    return [{"Feature": feature, "MaxVersionLevel": level, "UpgradeType": request.pick(0, 1, 1, 2, 3)}]


CLIENT = {"EntityType": "client-id", "EntityName": f"${USER}"}
TABLE = {
    "TimeoutMs timeoutMs SessionTimeoutMs RebalanceTimeoutMs TransactionTimeoutMs": [LONG_MS],
    "ValidateOnly validateOnly VerifyOnly": [False, False, False, True],
    "ClientSoftwareName ClientSoftwareVersion": ["test-1.0"],
    # Records
    "TopicId": lambda r: f"id:{r.topic}",
    "Topic TopicName TopicNames": lambda r: r.topic,
    "Index Partition PartitionIndex PartitionIndexes Partitions": lambda r: r.partition,
    "FetchOffset Offset CommittedOffset StartOffset": offset,
    "Records": batch,
    # Without a response, an idempotent producer could not track its sequence numbers.
    "Acks": lambda r: r.pick(-1, -1, 1, 0) if r.producer.id == -1 else -1,
    "ReplicaId": [-1],
    "MaxWaitMs": lambda r: r.pick(0, 0, WAIT_MS) if r.timed else 0,
    "MinBytes": [0, 1, 1, 1000, 20_000, 2**20],
    "MaxBytes": SIZE_LIMITS,
    # A session would keep a small limit, and the order of its partitions would then decide all later responses.
    "PartitionMaxBytes": lambda r: r.pick(*SIZE_LIMITS) if r.fetch_session[1] < 0 else 2**20,
    "IsolationLevel ElectionType ShareAcquireMode KeyType": [0, 1],
    "CurrentLeaderEpoch LeaderEpoch CommittedLeaderEpoch": [-1, 0],
    "SessionId": lambda r: r.fetch_session[0],
    "SessionEpoch": lambda r: r.fetch_session[1],
    "ForgottenTopicsData": [[]],
    "Timestamp": lambda r: r.pick(-1, -1, -2, -3, -4, -5, -6, 0, f"time:{r.random.randrange(batches.SPAN_MS)}"),
    # Topics and configs
    "Metadata.TopicId DeleteTopics.TopicId": ["id:zero"],
    "NumPartitions Count": [-1, 1, 2, 3, 4],
    "ReplicationFactor": [-1, 1, 1, 2],
    "CreateTopics.Assignments": [[], [], [], [{"PartitionIndex": 0, "BrokerIds": [NODE]}]],
    "BrokerIds Replicas": [[NODE], [NODE], [NODE + 1]],
    "ResponsePartitionLimit": [1, 3, 2000],
    "ResourceType": lambda r: r.resource_type,
    "ResourceName": lambda r: {TOPIC: r.topic, BROKER: "", GROUP: r.group}[r.resource_type],
    "Configs": configs,
    "ConfigurationKeys": lambda r: sorted(CONFIGS[r.resource_type]),
    "ResourceTypes": [TOPIC, BROKER, GROUP],
    "Path": ["/unknown"],
    # Transactions
    "TransactionalId V3AndBelowTransactionalId TransactionalIds": lambda r: r.transactional_id,
    "ProducerId V3AndBelowProducerId": lambda r: r.producer.id,
    "ProducerEpoch V3AndBelowProducerEpoch": lambda r: r.producer.epoch,
    "ProducerIdFilters": lambda r: r.pick([], [r.producer.id]),
    "StateFilters": [[], ["Ongoing"], ["Empty", "CompleteCommit", "other"]],
    "TransactionalIdPattern": [None, ".*x0", "("],
    "TransactionResult": [False] * 19 + [True],
    "CoordinatorEpoch": [-1, 0, 0],
    "TransactionVersion": [0, 1, 2],
    # Groups
    "GroupId GroupIds Groups GroupsNames Key CoordinatorKeys": lambda r: r.group,
    "MemberId": lambda r: r.member.id,
    "ConsumerGroupHeartbeat.MemberId ShareGroupHeartbeat.MemberId StreamsGroupHeartbeat.MemberId ShareFetch.MemberId "
    "ShareAcknowledge.MemberId ProcessId": lambda r: r.member_name,
    "GenerationId GenerationIdOrMemberEpoch OffsetFetch.MemberEpoch": lambda r: r.member.epoch or -1,
    "MemberEpoch": lambda r: r.pick(*[r.member.epoch] * 9, -1),
    "OffsetFetch.MemberId": lambda r: r.member.id or None,
    "GroupInstanceId InstanceId": lambda r: f"static-{r.member_name}" if r.group.endswith("1") else None,
    "CommittedMetadata": [None, "", "", "note", "note", "x" * 4097],
    "ProtocolType": ["consumer"],
    "ProtocolName": ["range"],
    "Protocols": lambda r: [{"Name": "range", "Metadata": f"subscription:{r.topic}"}],
    "SyncGroup.Assignments": classic_assignments,
    "StatesFilter": [[], ["Stable"], ["empty", "other"]],
    "TypesFilter": [[], ["classic"], ["Consumer", "other"]],
    "SubscribedTopicNames": subscription,
    "ServerAssignor": ["range"],
    "ConsumerGroupHeartbeat.TopicPartitions ActiveTasks": owned,
    "StandbyTasks WarmupTasks": [[]],
    "Topology": when_joining({"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": ["$t0"]}]}),
    "UserEndpoint ClientTags TaskOffsets TaskEndOffsets": [None],
    "ShutdownApplication": [False] * 9 + [True],
    "ShareSessionEpoch": lambda r: r.pick(*[r.member.share_session_epoch] * 9, -1),
    "IsRenewAck": lambda r: r.renews,
    "ShareFetch.MaxWaitMs": unless_renewing(WAIT_MS),
    "ShareFetch.MinBytes": unless_renewing(0, 1, 1, 1, 20_000),
    "ShareFetch.MaxBytes": unless_renewing(1, 20_000, 2**20, 2**20),
    "MaxRecords BatchSize": unless_renewing(1, 3, 500),
    "AcknowledgementBatches": acknowledgments,
    "StateEpoch": state_epoch,
    "DeliveryCompleteCount": [0, 1, 1, 2],
    "InitializeShareGroupState.StartOffset WriteShareGroupState.StartOffset": [-1, 0, 3, 5],
    "ReadShareGroupState.LeaderEpoch WriteShareGroupState.LeaderEpoch": share_leader_epoch,
    "StateBatches": state_batches,
    "Nodes": [
        [{"Name": "in", "NodeType": 1, "SourceTopics": ["$t0"], "Successors": ["out"]}],
        [{"Name": "count", "NodeType": 2, "Stores": ["counts"]}, {"Name": "out", "NodeType": 3, "SinkTopic": "$t1"}],
        [{"Name": "unknown", "NodeType": 4}],
    ],
    "GlobalStores": [[], [{"Source": {"NodeType": 1}, "Processor": {"NodeType": 2}}], [{}]],
    # The controller
    "DescribeQuorum.TopicName": ["__cluster_metadata", "__cluster_metadata", "$t0"],
    "FeatureUpdates": feature_updates,
    "UpdateFeatures.ValidateOnly": [True],
    "BrokerId VoterId": [NODE + 1],
    "VoterDirectoryId": ["id:unknown"],
    "ClusterId": [None],
    "Listeners": [[{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": 0}]],
    "PrincipalType OwnerPrincipalType": ["User"],
    "PrincipalName OwnerPrincipalName": [USER],
    # Access
    "CreateAcls.ResourceType": lambda r: r.acl_type,
    "ResourceTypeFilter": lambda r: r.pick(1, r.acl_type),
    "CreateAcls.ResourceName": acl_resource,
    "ResourceNameFilter": lambda r: r.pick(None, acl_resource(r)),
    "ResourcePatternType": [3, 3, 4],
    "PatternTypeFilter": [1, 2, 3, 4],
    "Principal PrincipalFilter": [f"User:{USER}", f"User:{USER}", "User:*"],
    "Host HostFilter": ["*", "*", "127.0.0.1", "127.0.0.0/8", "192.0.2.0/24"],
    "CreateAcls.Operation": list(range(2, 13)),
    "CreateAcls.PermissionType": [2, 2, 3],
    "Operation PermissionType": [1, 1, 2, 3],
    "Entity": [[CLIENT], [CLIENT, {"EntityType": "user", "EntityName": USER}]],
    "Ops": quota,
    "Components": [
        [],
        [{"EntityType": "client-id", "MatchType": 0, "Match": f"${USER}"}],
        [{"EntityType": "user", "MatchType": 2, "Match": None}],
    ],
    "AlterUserScramCredentials.Name DescribeUserScramCredentials.Name": ["$u0", "$u1", "$u2"],
    "Mechanism": lambda r: r.scram_mechanism,
    "SaslHandshake.Mechanism": ["PLAIN", "other"],
    "Iterations": [4096, 8192, 100, 20_000],
    "Salt SaltedPassword": lambda r: "s" * 32 * r.scram_mechanism,
}
VALUES = {name: value for names, value in TABLE.items() for name in names.split()}
