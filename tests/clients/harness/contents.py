"""Summarizes what clients can read from a cluster, in a form that two releases must agree on.

Requests go to the given addresses, because the advertised ones may be the DNS names of pods.
"""

import hashlib
import struct

from . import messages, shares, wait, wire

EARLIEST, LATEST = -2, -1
TOPIC, BROKER = 2, 4
# The source of the configs that users have set on a topic, and on all brokers.
OWN_SOURCE = {TOPIC: 1, BROKER: 3}
DESCRIBE_USER_SCRAM_CREDENTIALS = 50
# The attribute bit of a transaction marker.
CONTROL = 0x20
# Base offset, length, leader epoch, magic, CRC, attributes, last offset delta, 2 timestamps, producer ID, producer
# epoch, sequence number and record count.
BATCH_HEADER = struct.Struct(">qiibIhiqqqhii")


def errors(part):
    """Returns the error codes anywhere in a response."""
    if isinstance(part, dict):
        return [code for code in [part.get("ErrorCode")] if code] + errors(list(part.values()))
    return [code for one in part for code in errors(one)] if isinstance(part, list) else []


def call_once(address, api, version, **fields):
    try:
        with messages.Client(address) as client:
            return client.call(api, version, **fields)
    except OSError as error:
        raise AssertionError(f"{api} at {address}: {error}") from error


def call(server, api, version, **fields):
    """Sends a request to each broker in turn, until one responds without an error."""

    def attempt():
        for address in server.bootstrap.split(","):
            if not errors(response := call_once(address, api, version, **fields)):
                return response
        raise AssertionError(response)

    return wait.until(attempt, f"a response to {api}")


def supports(server, api_key):
    return any(one["ApiKey"] == api_key for one in call(server, "ApiVersions", 0)["ApiKeys"])


def produce(server, topic, partition, batch):
    """Appends a batch with `acks=all`, and returns its offset."""
    data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch}]}]
    response = call(server, "Produce", 7, Acks=-1, TimeoutMs=wait.PATIENCE * 1000, TopicData=data)
    return response["Responses"][0]["PartitionResponses"][0]["BaseOffset"]


def list_offset(server, topic, partition, timestamp):
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]
    return call(server, "ListOffsets", 5, ReplicaId=-1, Topics=topics)["Topics"][0]["Partitions"][0]["Offset"]


def committed_batches(server, topic, partition, offset, end):
    """Yields the batches that a `read_committed` consumer returns records from."""
    while offset < end:
        wanted = {"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}
        topics = [{"Topic": topic, "Partitions": [wanted]}]

        def fetch(topics=topics):
            response = call(server, "Fetch", 11, MaxWaitMs=500, MinBytes=1, IsolationLevel=1, Topics=topics)
            (found,) = response["Responses"][0]["Partitions"]
            return found["Records"] and found

        found = wait.until(fetch, f"offset {offset} of {topic}-{partition}")
        data = found["Records"]
        aborted = {(one["ProducerId"], one["FirstOffset"]) for one in found["AbortedTransactions"] or []}
        # The last batch may be truncated.
        while len(data) >= BATCH_HEADER.size and len(data) >= (size := 12 + BATCH_HEADER.unpack_from(data)[1]):
            base, _, _, _, _, attributes, last_delta, _, _, producer, *_ = BATCH_HEADER.unpack_from(data)
            begun = {(id, first) for id, first in aborted if id == producer and first <= base}
            if attributes & CONTROL:
                aborted -= begun
            elif not (begun and attributes & wire.TRANSACTIONAL):
                yield data[:size]
            offset, data = base + last_delta + 1, data[size:]


def read_partition(server, topic, partition, is_compacted):
    start, end = (list_offset(server, topic, partition, which) for which in (EARLIEST, LATEST))
    batches = list(committed_batches(server, topic, partition, start, end))
    if is_compacted:
        # The cleaner may run at any time, so only the newest value of each key is certain.
        newest = {key: (offset, value) for offset, key, value, _ in shares.keyed_records(b"".join(batches))}
        kept = [repr(entry).encode() for entry in sorted(newest.items()) if entry[1][1] is not None]
        return f"offsets up to {end}, {len(kept)} keys, {digest(kept)}"
    count = sum(BATCH_HEADER.unpack_from(batch)[-1] for batch in batches)
    # Omit the leader epoch, which a restore may change.
    return f"offsets {start} to {end}, {count} records, {digest(batch[:12] + batch[16:] for batch in batches)}"


def digest(parts):
    return hashlib.sha256(b"".join(parts)).hexdigest()[:16]


def read_config(server, kind, name):
    resources = [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": None}]
    (result,) = call(server, "DescribeConfigs", 2, Resources=resources)["Results"]
    return {one["Name"]: one["Value"] for one in result["Configs"] if one["ConfigSource"] == OWN_SOURCE[kind]}


def read_topic(server, metadata):
    name, partitions = metadata["Name"], sorted(metadata["Partitions"], key=lambda one: one["PartitionIndex"])
    config = read_config(server, TOPIC, name)
    is_compacted = "compact" in config.get("cleanup.policy", "")
    return {
        "config": config,
        "partitions": [read_partition(server, name, one["PartitionIndex"], is_compacted) for one in partitions],
    }


def read_offsets(server):
    """Returns the committed offsets and their metadata, by group and partition."""
    offsets = {}
    for address in server.bootstrap.split(","):
        listed = call_once(address, "ListGroups", 2)
        assert not errors(listed), listed
        for group in listed["Groups"]:
            for topic in call(server, "OffsetFetch", 5, GroupId=group["GroupId"], Topics=None)["Topics"]:
                for one in topic["Partitions"]:
                    place = f"{group['GroupId']} {topic['Name']}-{one['PartitionIndex']}"
                    offsets[place] = f"{one['CommittedOffset']} {one['Metadata'] or ''}".strip()
    return offsets


def read_access(server):
    """Returns the SCRAM credentials, ACLs and quotas."""
    address = server.bootstrap.split(",")[0]
    users = call(server, "DescribeUserScramCredentials", 0, Users=None)["Results"]
    anything = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
    anything |= {"ResourceNameFilter": None, "PrincipalFilter": None, "HostFilter": None}
    return {
        "users": {one["User"]: one["CredentialInfos"] for one in users},
        # A cluster without an authorizer responds with an error and no ACLs.
        "acls": call_once(address, "DescribeAcls", 1, **anything)["Resources"],
        "quotas": call(server, "DescribeClientQuotas", 0)["Entries"],
    }


def read(server):
    """Returns the summary as JSON data."""
    metadata = call(server, "Metadata", 12, Topics=None)
    topics = [topic for topic in metadata["Topics"] if not topic["IsInternal"]]
    identity = {"cluster": metadata["ClusterId"]}
    for topic in topics:
        replicas = sorted((one["PartitionIndex"], one["ReplicaNodes"]) for one in topic["Partitions"])
        identity[f"topic {topic['Name']}"] = f"{topic['TopicId']} on {[brokers for _, brokers in replicas]}"
    return {
        "identity": identity,
        "config": read_config(server, BROKER, ""),
        "topics": {topic["Name"]: read_topic(server, topic) for topic in topics},
        "offsets": read_offsets(server),
        **(read_access(server) if supports(server, DESCRIBE_USER_SCRAM_CREDENTIALS) else {}),
    }
