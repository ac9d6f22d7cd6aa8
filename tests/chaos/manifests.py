"""The resources that a seed's user keeps in Git. Intervals are short, so that background work happens under faults."""

from harness import kube, zoned

import checker
from clients import common

SHORT_RETENTION_MS, LONG_RETENTION_MS = 45_000, 86_400_000
BASE_CONFIG = {
    **kube.NO_REBALANCE_DELAY,
    "auto.create.topics.enable": False,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    "share.coordinator.state.topic.num.partitions": 1,
    "log.roll.ms": 20_000,
    "log.retention.check.interval.ms": 2000,
    "log.segment.delete.delay.ms": 1000,
    "log.cleaner.backoff.ms": 3000,
    "group.consumer.min.session.timeout.ms": 15_000,
    "group.consumer.session.timeout.ms": 15_000,
    "group.share.record.lock.duration.ms": 15_000,
    "group.share.delivery.count.limit": 10,
}
FEATURE_CONFIG = {
    "flush": {"log.flush.interval.messages": 1},
    "scrub": {"milena.log.scrub.interval.ms": 10_000},
    "transport": {"milena.replication.transport.retention.ms": 5000},
    "tiering": {
        "log.remote.storage.enable": True,
        "log.local.retention.ms": 20_000,
        "remote.log.manager.task.interval.ms": 2000,
        "milena.backup.interval.ms": 15_000,
        "milena.remote.delete.delay.ms": 5000,
    },
}
COMPACTED = {
    "cleanup.policy": "compact",
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": checker.TOMBSTONE_SECONDS * 1000,
}
FEATURE_TOPICS = {
    "transactions": {"ledger": {}, "derived": {}},
    "compaction": {"keys": COMPACTED},
    "retention": {"expiring": {"retention.ms": SHORT_RETENTION_MS}},
    "schemas": {"typed": {"confluent.value.schema.validation": "true"}},
}


def resource(kind, name, **spec):
    return {"apiVersion": kube.GROUP, "kind": kind, "metadata": {"name": name}, "spec": spec}


def secret(name, data):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}


def topic(name, config):
    return kube.topic(name, partitions=len(common.partitions(name)), replicas=3, config=dict(config))


def guest(allowed, cluster="demo"):
    password = {"valueFrom": {"secretKeyRef": {"name": "password", "key": "password"}}}
    acl = {"resource": {"type": "topic", "name": "events" if allowed else "other"}, "operations": ["Read"]}
    return resource(
        "KafkaUser",
        f"{cluster}-guest",
        cluster=cluster,
        userName="guest",
        authentication={"type": "scram-sha-512", "password": password},
        authorization={"acls": [acl]},
    )


def cluster(features, bucket):
    spec = {"config": dict(BASE_CONFIG)}
    for feature in features:
        spec["config"] |= FEATURE_CONFIG.get(feature, {})
    if "bucket" in features:
        spec["objectStorage"] = {**bucket, "region": "us-east-1", "credentialsSecret": "bucket"}
    if "transport" in features:
        spec["zones"] = {"ranges": {"zone-3": ["0.0.0.0/0"]}}
    if "schemas" in features:
        spec["schemaRegistry"] = {}
    if "quotas" in features:
        spec["quotas"] = {
            "clients": {"events-librdkafka": {"producerByteRate": 160}, "consumer": {"consumerByteRate": 4096}}
        }
    if "acls" in features:
        scram = {"name": "scram", "port": 9093, "tls": False, "authentication": {"type": "scram-sha-512"}}
        spec["listeners"] = [{"name": "plain", "port": 9092, "tls": False}, scram]
        spec["authorization"] = {"superUsers": ["ANONYMOUS"]}
    return kube.cluster("demo", 3, storage={"size": "512Mi", "storageClassName": "by-hand"}, **spec)


def mirror():
    selection = {field: ["mirrored"] for field in ("topics", "groups", "transactionalIds")}
    source = {"bootstrapServers": "source-bootstrap:9092"}
    return [
        kube.cluster("source", 1, config=BASE_CONFIG),
        # The mirror copies these configs.
        kube.topic("original", "source", topicName="mirrored", config={"flush.messages": 1, "min.insync.replicas": 2}),
        resource(
            "KafkaMirror", "mirror", cluster="demo", source=source, serving="Source", keepSourceInStep=True, **selection
        ),
    ]


def initial(features, bucket):
    """Returns the resources by name."""
    transport = {zoned.TRANSPORT: "object-storage"} if "transport" in features else {}
    topics = {"events": {}, "scratch": {}}
    for feature in sorted(features):
        topics |= FEATURE_TOPICS.get(feature, {})
    resources = [
        secret("bucket", zoned.KEYS),
        secret("password", {"password": common.PASSWORD}),
        cluster(features, bucket),
    ]
    resources += [
        topic(name, config | (transport if name in ("events", "ledger") else {})) for name, config in topics.items()
    ]
    resources += [guest(allowed=True)] if "acls" in features else []
    resources += mirror() if "mirror" in features else []
    return {one["metadata"]["name"]: one for one in resources}
