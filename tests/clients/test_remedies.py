"""Follows the advice in conditions and Events. Each command, name and value is taken from the message."""

import re

import pytest

from harness import operated, wait

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("remedies")]

SCRAM = {"type": "scram-sha-512"}
STORAGE = {"size": "1Gi"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("remedies")) as cluster:
        yield cluster


def advice(cluster, resource, reason, pattern):
    """Waits for a condition, and returns the groups that `pattern` finds in its message."""
    message = cluster.wait_for_reason(resource, reason)
    assert (found := re.search(pattern, message)), message
    return found.groups()


def create_topic(cluster, name, annotations=None, **spec):
    cluster.apply("KafkaTopic", name, annotations, **{"cluster": "demo", "partitions": 1, **spec})


def create_topic_with_record(cluster, name):
    create_topic(cluster, name)
    cluster.wait_for_reason(f"kt/{name}", "Ready")
    cluster.milena("produce", name, stdin="kept\n")


def read(cluster, name):
    return cluster.milena("consume", name, "--from", "beginning").stdout


@pytest.mark.parametrize(
    "reason, annotation, value",
    [("Paused", "paused", "true"), ("InvalidAssignment", "assign", "x"), ("InvalidTopicId", "topic-id", "x")],
)
def test_remove_annotation_from_topic(cluster, name, reason, annotation, value):
    create_topic(cluster, name, {f"milena.dev/{annotation}": value})
    (key,) = advice(cluster, f"kt/{name}", reason, r"annotation (\S+) .*remove")
    cluster.kubectl("annotate", f"kt/{name}", f"{key}-")
    cluster.wait_for_reason(f"kt/{name}", "Ready")


@pytest.mark.parametrize("annotation", ["assign", "pinned"])
def test_correct_annotation_of_topic(cluster, name, annotation):
    create_topic(cluster, name, {f"milena.dev/{annotation}": "x"}, replicas=1)
    key, example = cluster.wait_for_advice(f"kt/{name}", r"annotation (\S+) .*such as ([^,]+).*correct").groups()
    cluster.kubectl("annotate", "--overwrite", f"kt/{name}", f"{key}={example}")
    cluster.wait_for_advice(f"kt/{name}", r"\A1 partition has a leader\Z")


def test_assign_together_with_partitions(cluster, name):
    create_topic_with_record(cluster, name)
    cluster.kubectl("annotate", f"kt/{name}", "milena.dev/assign=1=2,1,0")
    assert "together with spec.partitions" in cluster.wait_for_event(name, "InvalidAssignment")
    wait.until(lambda: "milena.dev/assign" not in cluster.get("kt", name)["metadata"]["annotations"], every=0.5)
    create_topic(cluster, name, {"milena.dev/assign": "1=2,1,0"}, partitions=2)
    wait.until(lambda: cluster.get("kt", name)["metadata"]["annotations"].get("milena.dev/pinned") == "1", every=0.5)


@pytest.mark.parametrize(
    "topic, faulty, remedy",
    [
        ("shrunk", {"partitions": 1}, "cannot be reduced, so revert it"),
        ("__transaction_state", {"partitions": 3}, "other coordinators, so revert it"),
        ("widened", {"replicas": 5}, "use fewer replicas"),
    ],
)
def test_revert_change_of_topic(cluster, name, topic, faulty, remedy):
    spec = {"topicName": topic, "partitions": 2, "replicas": 2}
    create_topic(cluster, name, **spec)
    cluster.wait_for_reason(f"kt/{name}", "Ready")
    cluster.change(f"kt/{name}", **faulty)
    cluster.wait_for_advice(f"kt/{name}", remedy)
    cluster.change(f"kt/{name}", **spec)
    cluster.wait_for_advice(f"kt/{name}", r"\Aall 2 partitions have a leader\Z")


def test_correct_cluster_of_topic(cluster, name):
    cluster.apply("KafkaTopic", name, cluster="mistyped")
    (field,) = advice(cluster, f"kt/{name}", "ClusterNotFound", r"correct spec\.(\w+)")
    cluster.change(f"kt/{name}", **{field: "demo"})
    cluster.wait_for_reason(f"kt/{name}", "Ready")


def test_use_fewer_replicas(cluster, name):
    create_topic(cluster, name, replicas=5)
    (replicas,) = advice(cluster, f"kt/{name}", "TooFewBrokers", r"use at most (\d+) replicas")
    cluster.change(f"kt/{name}", replicas=int(replicas))
    cluster.wait_for_reason(f"kt/{name}", "Ready")


def test_delete_duplicate_topic(cluster, name):
    create_topic_with_record(cluster, name)
    create_topic(cluster, "duplicate", topicName=name)
    advice(cluster, "kt/duplicate", "NameTaken", "delete this one")
    cluster.kubectl("delete", "kt/duplicate")
    assert "kept" in read(cluster, name)


def test_restore_deleted_topic_or_start_empty(cluster, name):
    create_topic_with_record(cluster, name)
    cluster.kubectl("delete", f"kt/{name}")
    cluster.run_cli_advice(cluster.wait_for_event("demo", "TopicsDeleted", "Normal"))
    assert "kept" in read(cluster, name)

    assert "re-create it without the annotation" in cluster.wait_for_event(name, "EarlierRecords", "Normal")
    cluster.kubectl("delete", f"kt/{name}")
    create_topic(cluster, name)
    wait.until(lambda: "topics restore" in cluster.wait_for_reason(f"kt/{name}", "Ready"), "the hint", every=0.5)
    assert "kept" not in read(cluster, name)
    cluster.run_cli_advice(cluster.wait_for_reason(f"kt/{name}", "Ready"))
    assert "kept" in read(cluster, name)


def test_create_password_secret(cluster, name):
    password = {"valueFrom": {"secretKeyRef": {"name": "mine", "key": "word"}}}
    cluster.apply("KafkaUser", name, cluster="demo", authentication={**SCRAM, "password": password})
    secret, key = advice(cluster, f"ku/{name}", "PasswordNotFound", r"Secret (\S+): create it .* key (\S+)")
    cluster.wait_for_event(name, "PasswordNotFound")
    cluster.kubectl("create", "secret", "generic", secret, f"--from-literal={key}=only-for-tests")
    cluster.wait_for_reason(f"ku/{name}", "Ready")


def test_delete_foreign_secret(cluster, name):
    cluster.kubectl("create", "secret", "generic", name)
    cluster.apply("KafkaUser", name, cluster="demo", authentication=SCRAM)
    cluster.kubectl("delete", *advice(cluster, f"ku/{name}", "SecretNotMade", r"the (Secret) (\S+) exists.*delete it"))
    cluster.wait_for_reason(f"ku/{name}", "Ready")


def test_create_cluster_and_delete_unusable_ca(cluster, name):
    cluster.kubectl("create", "secret", "generic", "later-ca")
    cluster.apply("KafkaUser", name, cluster="later", authentication={"type": "tls"})
    (missing,) = advice(cluster, f"ku/{name}", "ClusterNotFound", r"KafkaCluster (\S+) .*create it")
    cluster.apply("KafkaCluster", missing, storage=STORAGE)
    cluster.kubectl(
        "delete", *advice(cluster, f"ku/{name}", "AuthorityNotUsable", r"(Secret) ([\w-]+).*delete the Secret")
    )
    cluster.wait_for_reason(f"ku/{name}", "Ready")


def test_delete_foreign_service(cluster):
    cluster.kubectl("create", "service", "clusterip", "taken-bootstrap", "--tcp=1")
    cluster.apply("KafkaCluster", "taken", storage=STORAGE)
    cluster.kubectl("delete", *advice(cluster, "kc/taken", "NameTaken", r"the (\w+) (\S+) exists.*delete it"))
    cluster.wait_for_reason("kc/taken", "Scaling")


def test_enable_schema_registry(cluster, name):
    cluster.apply("KafkaCluster", "plain", storage=STORAGE)
    cluster.apply("KafkaSchema", name, cluster="plain", subject=name, type="AVRO", schema='"string"')
    owner, field = advice(cluster, f"kafkaschema/{name}", "NoRegistry", r"KafkaCluster (\S+) .*add (\w+): \{}")
    cluster.change(f"kc/{owner}", **{field: {}})
    cluster.wait_for_reason(f"kafkaschema/{name}", "WaitingForRegistry")


def test_create_connect(cluster, name):
    cluster.apply("KafkaConnector", name, connect="workers", **{"class": "FileStreamSource"})
    (connect,) = advice(cluster, f"kafkaconnector/{name}", "ConnectNotFound", r"KafkaConnect (\S+) .*create it")
    cluster.wait_for_event(name, "ConnectNotFound")
    cluster.apply("KafkaConnect", connect, cluster="mistyped", image="connect")
    cluster.wait_for_reason(f"kafkaconnector/{name}", "WorkersNotReady")
    (field,) = advice(cluster, f"kafkaconnect/{connect}", "ClusterNotFound", r"change spec\.(\w+)")
    cluster.wait_for_event(connect, "ClusterNotFound")
    cluster.change(f"kafkaconnect/{connect}", **{field: "demo"})
    assert "Replicas:" in cluster.run_advice(cluster.wait_for_reason(f"kafkaconnect/{connect}", "Starting"))


def test_find_offline_topics(cluster, name):
    create_topic(cluster, name, partitions=3, replicas=1)
    cluster.wait_for_reason(f"kt/{name}", "Ready")
    cluster.plane.kill("demo-2")
    assert name in cluster.run_advice(cluster.wait_for_reason("kc/demo", "OfflinePartitions"))
    cluster.run_broker(int(*advice(cluster, f"kt/{name}", "PartitionsOffline", r"broker (\d+) is down")))
    cluster.wait_for_reason("kc/demo", "Ready")


def test_retry_upgrade(cluster):
    cluster.apply("KafkaCluster", "upgraded", brokers=1, storage=STORAGE, upgrade={"syncTimeoutSeconds": 1})
    cluster.report_pods("upgraded", 1, ready=1)
    cluster.wait_for_reason("kc/upgraded", "Ready")
    cluster.change("kc/upgraded", image="broken")
    message = cluster.wait_for_reason("kc/upgraded", "RolledBack")
    cluster.change("kc/upgraded", upgrade={"syncTimeoutSeconds": 3600})
    cluster.run_advice(message)
    cluster.wait_for_reason("kc/upgraded", "FirstBroker")


def test_inspect_stuck_rolling_restart(cluster):
    cluster.apply("KafkaCluster", "rolling", brokers=2, storage=STORAGE)
    cluster.report_pods("rolling", 2, ready=1)
    cluster.create_pod("rolling", 0)
    cluster.set_status("pod/rolling-0", conditions=[{"type": "Ready", "status": "True"}])
    cluster.set_status("sts/rolling", updatedReplicas=0, updateRevision="new")
    assert "Replicas:" in cluster.run_advice(cluster.wait_for_reason("kc/rolling", "RollingUpdate"))


def test_revert_scale_down(cluster):
    cluster.change("kc/demo", brokers=2)
    (brokers,) = advice(cluster, "kc/demo", "ScaleDownBlocked", r"set spec.brokers back to (\d+)")
    cluster.change("kc/demo", brokers=int(brokers))
    cluster.wait_for_reason("kc/demo", "ScaleDownBlocked", present=False)


def test_add_pool_to_drain_and_keep_its_ids(cluster):
    cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers=2")
    advice(cluster, "kc/demo", "EmptyingBlocked", "or add brokers")
    pool = {"name": "more", "firstId": 3, "brokers": 1}
    cluster.change("kc/demo", pools=[pool])
    cluster.run_broker(3, name="demo-more-3")
    cluster.wait_for_reason("kc/demo", "BrokersEmpty")

    cluster.change("kc/demo", pools=[{**pool, "firstId": 10}])
    (first,) = advice(cluster, "kc/demo", "InvalidSpec", r"firstId back to (\d+), and add a pool")
    cluster.change("kc/demo", pools=[{**pool, "firstId": int(first)}, {**pool, "name": "new", "firstId": 10}])
    wait.until(lambda: cluster.get("sts/demo-new"), "the new pool", every=0.5)

    cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers-")
    cluster.change("kc/demo", pools=None)
    wait.until(lambda: "demo-more" not in cluster.kubectl("get", "sts"), "the drained pool", every=0.5)
    cluster.stop("demo-more-3")


def test_unblock_draining(cluster):
    cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers=two", "milena.dev/paused=true")
    (drain,) = advice(cluster, "kc/demo", "UnknownBrokers", r"annotation (\S+) .*list of broker ids")
    cluster.kubectl("annotate", "--overwrite", "kc/demo", f"{drain}=2")
    (pause,) = advice(cluster, "kc/demo", "EmptyingBlocked", r"remove the annotation (\S+) from the cluster")
    cluster.kubectl("annotate", "kc/demo", f"{pause}-")

    def lower_replicas():
        (drained,) = (one for one in cluster.get("kc/demo")["status"]["conditions"] if one["type"] == "BrokersEmpty")
        if found := re.search(r"the (\d+) remaining .* topics: (.+)\. Lower spec.replicas", drained["message"]):
            for topic in found[2].split(", "):
                cluster.change(f"kt/{topic}", replicas=int(found[1]))
        return drained["status"] == "True"

    wait.until(lower_replicas, "the drained broker", every=0.5)
    advice(cluster, "kc/demo", "BrokersEmpty", "Remove the annotation to move replicas back")
    cluster.kubectl("annotate", "kc/demo", f"{drain}-")
    wait.until(lambda: cluster.metric("replicas", [2]), "replicas on the broker", every=0.5)
