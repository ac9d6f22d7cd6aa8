"""The resources that a seed's user keeps in Git: the production example, and what the seed's features add to it."""

import tempfile

from harness import certificates, kube, production, zoned

import checker
import kafka_source
from clients import common

SHORT_RETENTION_MS, LONG_RETENTION_MS = 45_000, 86_400_000
BULK_RETENTION_MS = 90_000
EXTERNAL_PORT = 9100
# Short intervals make background work happen under faults.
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
        "log.local.retention.ms": 20_000,
        "remote.log.manager.task.interval.ms": 2000,
        "milena.backup.interval.ms": 15_000,
        "milena.remote.delete.delay.ms": 5000,
    },
}
COMPACTED = {
    "cleanup.policy": "compact",
    "segment.ms": 20_000,
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": checker.TOMBSTONE_SECONDS * 1000,
}
UNTIERED = {"remote.storage.enable": False}
# The mirror copies these configs from its source.
MIRRORED = {"flush.messages": 1, "min.insync.replicas": 2}
FEATURE_TOPICS = {
    "transactions": {"ledger": {}, "derived": {}},
    "compaction": {"keys": COMPACTED},
    "retention": {"expiring": {"retention.ms": SHORT_RETENTION_MS, "segment.ms": 20_000}},
    "streams": {"counted": {}},
    "wide": {"wide": {}},
    "acks_one": {checker.ACKS_ONE_TOPIC: {}},
    "schemas": {"typed": {"confluent.value.schema.validation": "true"}},
}


def resource(kind, name, **spec):
    return {"apiVersion": kube.GROUP, "kind": kind, "metadata": {"name": name}, "spec": spec}


def secret(name, data):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}


def topic(name, config):
    return kube.topic(name, partitions=len(common.partitions(name)), replicas=None, config=dict(config))


def new_ca(name):
    """Returns the Secret of the user's own CA, as cert-manager writes it."""
    with tempfile.TemporaryDirectory() as folder:
        return certificates.create_ca(folder, name).secret("demo-ca")


def scram(name):
    return {"type": "scram-sha-512", "password": {"valueFrom": {"secretKeyRef": {"name": "passwords", "key": name}}}}


def scram_user(name, cluster, **spec):
    return resource(
        "KafkaUser", f"{cluster}-{name}", cluster=cluster, userName=name, authentication=scram(name), **spec
    )


def guest(allowed, cluster="demo"):
    acl = {"resource": {"type": "topic", "name": "events" if allowed else "other"}, "operations": ["Read"]}
    return scram_user("guest", cluster, authorization={"acls": [acl]})


def example(features, bucket):
    """Returns the production example's cluster and users, and one more user for the neighbors."""
    resources, spec = production.scaled_down("demo")
    spec["storage"] = {"size": "512Mi", "storageClassName": "by-hand"}
    spec["resources"]["limits"]["memory"] = "256Mi"
    spec["listeners"].append(spec["listeners"][0] | {"name": "external", "type": "loadbalancer", "port": EXTERNAL_PORT})
    configure(spec, features, bucket)
    if "one_zone" in features:
        del spec["pod"]["topologySpreadConstraints"]
    resources.append(resource("KafkaUser", "neighbor", cluster="demo", authentication={"type": "tls"}))
    users = {one["metadata"]["name"]: one["spec"] for one in resources if one["kind"] == "KafkaUser"}
    for name in ("admin", "checkout"):
        users[name]["authentication"] = scram(name)
    everything = [{"type": kind, "name": "*"} for kind in ("topic", "group", "transactionalId")]
    for name in ("checkout", "billing", "neighbor"):
        users[name]["authorization"] = {"acls": [{"resource": one, "operations": ["All"]} for one in everything]}
    return [one for one in resources if one["kind"] in ("KafkaCluster", "KafkaUser")]


def configure(spec, features, bucket):
    spec["objectStorage"] = {**bucket, "region": "us-east-1", "credentialsSecret": "bucket"}
    if "bucket" not in features:
        del spec["objectStorage"]
    if "tiering" not in features:
        del spec["config"]["log.remote.storage.enable"], spec["config"]["log.local.retention.ms"]
    if "defaults" not in features:
        spec["config"] |= BASE_CONFIG
        for feature in features:
            spec["config"] |= FEATURE_CONFIG.get(feature, {})
        if "local_history" in features:
            spec["config"]["log.local.retention.ms"] = 7_200_000
        # The previous release rejects this config.
        if "local_history" in features and "upgrade" not in features:
            spec["config"]["milena.replica.skip.history"] = "moves-and-rebuilds"
    if "transport" in features:
        spec["zones"] = {"ranges": {"zone-3": ["0.0.0.0/0"]}}
    if "schemas" in features:
        spec["schemaRegistry"] = {}
    if "quotas" in features:
        spec["quotas"] = {
            "clients": {"events-librdkafka": {"producerByteRate": 160}, "consumer": {"consumerByteRate": 4096}}
        }


def milena_source():
    resources = production.scaled_down("source")[1]["resources"]
    return [kube.cluster("source", 1, config=BASE_CONFIG, resources=resources)] + [
        kube.topic(f"source-{name}", "source", len(common.partitions(name)), topicName=name, config=MIRRORED)
        for name in common.MIRRORED_TOPICS
    ]


def mirror(features):
    is_kafka = "kafka_source" in features
    selection = {field: ["mirrored*"] for field in ("topics", "groups", "transactionalIds")}
    source = {"bootstrapServers": kafka_source.BOOTSTRAP if is_kafka else "source-bootstrap:9092"}
    return [
        *([] if is_kafka else milena_source()),
        resource(
            "KafkaMirror", "mirror", cluster="demo", source=source, serving="Source", keepSourceInStep=True, **selection
        ),
    ]


def initial(features, bucket):
    """Returns the resources by name."""
    transport = {zoned.TRANSPORT: "object-storage"} if "transport" in features else {}
    bulk = {} if "defaults" in features else {"retention.ms": BULK_RETENTION_MS, "segment.bytes": 1 << 20}
    topics = {"events": {}, "scratch": {}, common.BULK_TOPIC: bulk, "bystander": UNTIERED}
    for feature in sorted(features):
        topics |= FEATURE_TOPICS.get(feature, {})
    resources = [
        secret("bucket", zoned.KEYS),
        secret("passwords", dict.fromkeys(("admin", "checkout", "guest"), common.PASSWORD)),
        *([new_ca("first")] if "own_ca" in features else []),
        *example(features, bucket),
    ]
    transported = "events", "ledger", common.BULK_TOPIC
    resources += [topic(name, config | (transport if name in transported else {})) for name, config in topics.items()]
    resources += [guest(allowed=True)] if "acls" in features else []
    resources += mirror(features) if "mirror" in features else []
    return {one["metadata"]["name"]: one for one in resources}
