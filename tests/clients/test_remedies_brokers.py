"""Follows the advice about brokers that are down, their disks and nodes, and lost partition states."""

import contextlib
import json
import re
import shutil

import pytest

from harness import control_plane, operated, wait

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("broker-remedies")]

READY = [{"type": "Ready", "status": "True"}]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    root = tmp_path_factory.mktemp("remedies")
    with contextlib.closing(control_plane.ControlPlane(root)) as plane:
        cluster = operated.Cluster(plane)
        # A broker exits if its only log directory fails.
        cluster.data_dirs[2] = f"{root}/data-2/a,{root}/data-2/b"
        cluster.start()
        yield cluster


@pytest.fixture
def cluster(shared):
    """A cluster with 3 running brokers, and without topics, pods or pending requests."""
    shared.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers-", "milena.dev/replace-brokers-")
    shared.kubectl("delete", "kt,pods", "--all", "--force")
    shared.report_pods("demo", 3, ready=3)
    for number in range(3):
        if f"demo-{number}" not in shared.plane.processes:
            shared.run_broker(number)
    shared.wait_for_health("3 brokers")
    return shared


def apply_topic(cluster, name, brokers):
    assignment = {"milena.dev/assign": f"0={','.join(map(str, brokers))}"}
    cluster.apply(
        "KafkaTopic", name, assignment, cluster="demo", replicas=len(brokers), config={"min.insync.replicas": 1}
    )
    return f"kt/{name}"


def create_topic_with_record(cluster, name, brokers):
    topic = apply_topic(cluster, name, brokers)
    cluster.wait_for_reason(topic, "Ready")
    wait.until(lambda: not cluster.get(topic)["status"]["underReplicatedPartitions"], "a full ISR", every=0.5)
    cluster.milena("produce", name, stdin="kept\n")
    return topic


def has_record(cluster, name):
    cluster.wait_for_reason(f"kt/{name}", "Ready")
    return "kept" in cluster.milena("consume", name, "--from", "beginning").stdout


def test_reattach_volume_or_delete_topic(cluster, name):
    kept, deleted = (create_topic_with_record(cluster, one, [2]) for one in (name, f"{name}-2"))
    cluster.stop("demo-2")
    volume = cluster.plane.root / "data-2"
    detached = volume.rename(volume.with_name("detached"))
    cluster.run_broker(2)
    cluster.wait_for_advice(deleted, "or delete the topic")
    cluster.kubectl("delete", deleted)
    cluster.wait_for_advice("kc/demo", "1 partitions have no leader")

    cluster.wait_for_advice(kept, "broker 2 .*reattach the old volume")
    cluster.stop("demo-2")
    shutil.rmtree(volume)
    detached.rename(volume)
    cluster.run_broker(2)
    assert has_record(cluster, name)


def test_fix_disk_and_restart_broker(cluster, name):
    topic = create_topic_with_record(cluster, name, [2])
    cluster.stop("demo-2")
    (disk,) = (log.parent for log in cluster.plane.root.glob(f"data-2/*/{name}-0"))
    detached = disk.rename(cluster.plane.root / "detached")
    disk.touch()
    cluster.run_broker(2)
    broker = cluster.wait_for_advice(topic, r"broker (\d+) is offline; check its disk, then restart the broker")[1]
    pod = cluster.wait_for_advice("kc/demo", r"logs (\S+)`\), fix the disk, then delete the pod")[1]
    assert "log directory is unavailable" in (cluster.plane.root / f"{pod}.log").read_text()
    disk.unlink()
    detached.rename(disk)
    cluster.run_broker(int(broker))
    assert has_record(cluster, name)
    cluster.wait_for_reason("kc/demo", "PartitionsNotServed", present=False)


def test_restore_directory_that_was_lost_without_an_election(cluster, name):
    create_topic_with_record(cluster, name, [2])
    cluster.stop("operator")
    cluster.plane.kill("demo-2")
    (disk,) = (log.parent for log in cluster.plane.root.glob(f"data-2/*/{name}-0"))
    detached = disk.rename(cluster.plane.root / "detached")
    disk.touch()
    cluster.run_broker(2)
    log = cluster.plane.root / "demo-2.log"
    wait.until(lambda: re.search(f"restore the directory.*{name}-0", log.read_text()), "the advice")
    cluster.run_operator()
    assert not list(cluster.plane.root.glob(f"data-2/*/{name}-0")), "an empty log replaced the records"
    disk.unlink()
    detached.rename(disk)
    cluster.run_broker(2)
    assert has_record(cluster, name)


def test_start_all_replicas_after_power_failure(cluster, name):
    topic = create_topic_with_record(cluster, name, [1, 2])
    cluster.stop("operator")
    for number in (1, 2):
        cluster.plane.kill(f"demo-{number}")
        for generation in cluster.plane.root.glob(f"data-{number}/**/log-generation"):
            generation.write_text(re.sub(r"boot\.id=.*", "boot.id=earlier", generation.read_text()))
    cluster.run_operator()
    cluster.run_broker(1)
    cluster.wait_for_advice(topic, "start all replicas")
    cluster.run_broker(2)
    assert has_record(cluster, name)


def test_resume_topic_and_start_target_of_drain(cluster, name):
    topic = create_topic_with_record(cluster, name, [0, 2])
    cluster.kubectl("annotate", topic, "milena.dev/paused=true")
    cluster.wait_for_reason(topic, "Paused")
    cluster.stop("demo-1")
    cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers=2")
    paused, key = cluster.wait_for_advice("kc/demo", r"paused: (\S+)\. Remove the annotation (\S+)").groups()
    cluster.kubectl("annotate", "kt", paused, f"{key}-")
    cluster.run_broker(int(cluster.wait_for_advice("kc/demo", r"broker (\d+) to become available .* Start it")[1]))
    cluster.wait_for_reason("kc/demo", "BrokersEmpty")
    assert has_record(cluster, name)


@pytest.mark.parametrize("remedy", ["drain the broker first", "bring them into sync", "add a replica"])
def test_unblock_volume_replacement(cluster, name, remedy):
    topic = create_topic_with_record(cluster, name, [2] if "drain" in remedy else [2, 1])
    cluster.stop("demo-1")
    spec = cluster.get("sts/demo")["spec"]
    claim, labels = spec["volumeClaimTemplates"][0]["spec"], spec["selector"]["matchLabels"]
    cluster.apply_object("v1", "PersistentVolumeClaim", "data-demo-2", labels, spec=claim)
    # The controller that removes this finalizer does not run.
    cluster.kubectl("patch", "pvc/data-demo-2", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')
    cluster.kubectl("annotate", "kc/demo", f"milena.dev/replace-brokers=2#{name}")
    cluster.wait_for_advice("kc/demo", f"KafkaTopic {name}: .*{remedy}")
    if "drain" in remedy:
        cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers=2")
    elif "sync" in remedy:
        cluster.run_broker(1)
    else:
        cluster.change(topic, replicas=3)
    cluster.wait_for_reason("kc/demo", "CatchingUp")
    cluster.stop("demo-2")
    shutil.rmtree(cluster.plane.root / "data-2")
    cluster.run_broker(2)
    cluster.wait_for_reason("kc/demo", "CatchingUp", present=False)
    assert has_record(cluster, name)


def begin_rolling_restart(cluster):
    """Creates ready pods, of which only demo-1 is out of date."""
    for number in range(3):
        cluster.create_pod("demo", number)
        cluster.set_status(f"pod/demo-{number}", conditions=READY)
    cluster.kubectl("label", "pod/demo-0", "pod/demo-2", "controller-revision-hash=new")
    cluster.set_status("sts/demo", availableReplicas=3, updatedReplicas=2, updateRevision="new")


def test_drain_broker_that_blocks_restart(cluster, name):
    create_topic_with_record(cluster, name, [1, 2])
    cluster.stop("demo-2")
    begin_rolling_restart(cluster)
    cluster.kubectl("annotate", "kc/demo", cluster.wait_for_advice("kc/demo", r"KafkaCluster with (\S+)\.")[1])
    wait.until(lambda: "demo-1" not in cluster.kubectl("get", "pods"), "the restart", every=0.5)
    assert has_record(cluster, name)


def test_inspect_brokers_that_block_restart(cluster, name):
    create_topic_with_record(cluster, name, [1, 2])
    cluster.stop("demo-2")
    (log,) = cluster.plane.root.glob(f"data-2/*/{name}-0")
    duplicate = shutil.copytree(log, log.parent.with_name("b" if log.parent.name == "a" else "a") / log.name)
    cluster.run_broker(2)
    begin_rolling_restart(cluster)
    broker = cluster.wait_for_advice("kc/demo", r"broker (\d+) is not in sync yet: check its logs")[1]
    assert "remove all but one of these copies" in (cluster.plane.root / f"demo-{broker}.log").read_text()
    cluster.set_status("pod/demo-2", conditions=[])
    for command in cluster.wait_for_advice("kc/demo", "not in sync yet; see `(.+)` and `(.+)`").groups():
        cluster.run_advice(command)
    shutil.rmtree(duplicate)
    cluster.run_broker(2)
    cluster.set_status("pod/demo-2", conditions=READY)
    wait.until(lambda: "demo-1" not in cluster.kubectl("get", "pods"), "the restart", every=0.5)


def test_add_brokers_and_revert_pools(cluster, name):
    existing = create_topic_with_record(cluster, name, [0, 1, 2])
    cluster.change(existing, replicas=4)
    cluster.apply("KafkaTopic", "new", cluster="demo", replicas=4)
    for topic in (existing, "kt/new"):
        cluster.wait_for_advice(topic, "or add brokers")
    pools, listeners = [{"name": "more", "firstId": 3, "brokers": 1}], cluster.get("kc/demo")["spec"]["listeners"]
    listeners[0]["configuration"]["brokers"].append({"broker": 3, "advertisedHost": "127.0.0.5"})
    cluster.change("kc/demo", pools=pools, listeners=listeners)
    cluster.run_broker(3, name="demo-more-3")
    cluster.wait_for_reason("kt/new", "Ready")
    assert has_record(cluster, name)

    cluster.change("kc/demo", pools=None)
    cluster.wait_for_advice("kc/demo", "revert spec.brokers and spec.pools")
    cluster.change("kc/demo", pools=pools)
    cluster.wait_for_reason("kc/demo", "ScaleDownBlocked", present=False)
    cluster.change("kc/demo", pools=None)
    for topic in cluster.wait_for_advice("kc/demo", r"spec.replicas above 3: (.+)\. Lower it")[1].split(", "):
        cluster.change(f"kt/{topic}", replicas=3)
    wait.until(lambda: "demo-more" not in cluster.kubectl("get", "sts"), "the drained pool", every=0.5)
    cluster.stop("demo-more-3")


def test_add_node_and_delete_lost_node(cluster):
    for name, brokers in (("lost", 1), ("crowded", 2)):
        cluster.apply("KafkaCluster", name, brokers=brokers, storage={"size": "1Gi"})
        cluster.apply_object("v1", "Node", name)
        cluster.report_pods(name, brokers, ready=brokers)
        for number in range(brokers):
            cluster.create_pod(name, number, nodeName=name)
    cluster.kubectl("delete", "pod/lost-0", "--grace-period=1", "--wait=false")
    cluster.set_status("sts/lost", updatedReplicas=0, updateRevision="new")

    cluster.wait_for_advice("kc/crowded", "add a node")
    cluster.apply_object("v1", "Node", "added")
    cluster.set_status("node/added", conditions=READY)
    cluster.change("node/added", taints=None)
    assert "crowded-1 to move it to added" in cluster.wait_for_event("crowded", "BrokerLeavesNode", "Normal")
    cluster.kubectl("delete", "pod/crowded-1", "--force")
    cluster.create_pod("crowded", 1, nodeName="added")

    pod = cluster.wait_for_advice("kc/lost", r"the node of (\S+) is unreachable.*delete the Node")[1]
    cluster.kubectl("delete", "node", cluster.get("pod", pod)["spec"]["nodeName"])
    flags = [f"--kubeconfig={cluster.plane.admin}", "--controllers=podgc", "--leader-elect=false", "--secure-port=0"]
    cluster.plane.spawn("collector", control_plane.ASSETS / "kube-controller-manager", *flags)
    cluster.wait_for_reason("kc/crowded", "SharedNode", present=False)
    cluster.wait_for_advice("kc/lost", "unreachable", present=False)
    cluster.plane.kill("collector")


def test_give_up_only_replica_on_lost_node(cluster, name):
    topic = create_topic_with_record(cluster, name, [2])
    cluster.plane.kill("demo-2")
    spec = cluster.get("sts/demo")["spec"]
    claim, labels = spec["volumeClaimTemplates"][0]["spec"], spec["selector"]["matchLabels"]
    node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["gone"]}]}
    volume = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/data"}}
    volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [node]}}
    cluster.apply_object("v1", "PersistentVolume", "local", spec=volume)
    cluster.apply_object("v1", "PersistentVolumeClaim", "data-demo-2", labels, spec=claim | {"volumeName": "local"})
    cluster.kubectl("patch", "pvc/data-demo-2", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')
    cluster.create_pod("demo", 2)
    cluster.report_pods("demo", 3, ready=2)
    advice = r"node gone is lost.*reassign the partition .*`(.+)`, and then request an unclean election with `(.+)`"
    reassign, elect = cluster.wait_for_advice("kc/demo", advice).groups()
    message = cluster.wait_for_advice(topic, ".*on the lost node gone.*")[0]
    assert reassign in message and elect in message and "start it" not in message

    cluster.run_advice(elect)
    cluster.wait_for_event(name, "ElectionNotHeld")
    cluster.run_advice(reassign)
    cluster.wait_for_advice("kc/demo", "records: request an unclean election")
    assert "data-demo-2" in cluster.kubectl("get", "pvc")
    cluster.run_advice(elect)
    cluster.wait_for_reason("kc/demo", "CatchingUp")
    assert "data-demo-2" not in cluster.kubectl("get", "pvc")

    shutil.rmtree(cluster.plane.root / "data-2")
    cluster.run_broker(2)
    cluster.wait_for_reason("kc/demo", "CatchingUp", present=False)
    wait.until(lambda: not cluster.get(topic)["status"]["reassigningPartitions"], "the reassignment", every=0.5)
    assert not has_record(cluster, name)
    cluster.milena("produce", name, stdin="kept\n")
    assert has_record(cluster, name)


def remove_partition_states(cluster):
    cluster.change("kafkapartitions/demo-0", partitions=None)


def test_restore_partition_states_or_delete_topic(cluster, name):
    topic = create_topic_with_record(cluster, name, [0, 1])
    backup = cluster.get("kafkapartitions/demo-0")
    newer = create_topic_with_record(cluster, f"{name}-2", [0, 1])
    remove_partition_states(cluster)
    cluster.wait_for_advice(topic, "restore the KafkaPartitions from a backup")
    del backup["metadata"]["resourceVersion"]
    cluster.plane.run("kubectl", "replace", "--validate=false", "-f-", text=json.dumps(backup))
    assert has_record(cluster, name)

    cluster.wait_for_advice(newer, "or delete the topic")
    cluster.kubectl("delete", newer)
    cluster.wait_for_reason(apply_topic(cluster, f"{name}-2", [0, 1]), "Ready")


def lose_resources(cluster, running):
    """Leaves the topics only on the brokers' disks, and starts these brokers."""
    cluster.stop("operator")
    for name in {"demo-0", "demo-1", "demo-2"} & cluster.plane.processes.keys():
        cluster.plane.kill(name)
    cluster.kubectl("delete", "kt", "--all")
    remove_partition_states(cluster)
    cluster.run_operator()
    for number in running:
        cluster.run_broker(number)


def test_choose_among_records_on_disk(cluster, name):
    choice = r"topic id (\S+) \(brokers 0\).*set the annotation (\S+) .* or to (\S+) to start with an empty topic"
    adopted = f"{name}-2"
    for one in (name, adopted):
        create_topic_with_record(cluster, one, [0])
    lose_resources(cluster, running=[0, 1])
    for one in (name, adopted):
        topic = apply_topic(cluster, one, [1])
        earlier, key, own = re.search(choice, cluster.wait_for_reason(topic, "WaitingForRecords")).groups()
        cluster.kubectl("annotate", topic, f"{key}={earlier if one == adopted else own}")
        assert has_record(cluster, one) == (one == adopted)

    cluster.milena("produce", name, stdin="other\n")
    lose_resources(cluster, running=[0, 1, 2])
    topic = apply_topic(cluster, name, [1])
    earlier, key, _ = re.search(choice, cluster.wait_for_reason(topic, "SeveralRecordsFound")).groups()
    cluster.kubectl("annotate", topic, f"{key}={earlier}")
    assert has_record(cluster, name)
