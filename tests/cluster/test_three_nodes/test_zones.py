"""Cross-zone traffic of clients without rack config, with and without the zone features."""
import ipaddress
import json

import pytest
from harness import machine, replicas
from harness.kube import is_serving, kubectl
from harness.load import Consumer, Producer, check_records
from harness.people import milena
from harness.wait import until
from harness.zoned import APPLICATION

pytestmark = pytest.mark.long

KIND = "librdkafka"


@pytest.fixture
def start(scene, request):
    """Provides a function that starts Kafka clients in the network namespace of a pod on broker 0's node. Also sets
    that node's podCIDR, as kubeadm does.
    """
    space, node = scene.space, scene.disks[0].node
    space.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": {**APPLICATION, "nodeName": node}})
    request.addfinalizer(lambda: space.delete("pod", "app"))
    until("the application's pod runs", lambda: is_serving(space.get("pod", "app")))
    address = space.get("pod", "app")["status"]["podIP"]
    pods = f"{address}/{64 if ':' in address else 24}"
    if not json.loads(kubectl("get", "node", node, "-o", "json"))["spec"].get("podCIDR"):
        network = str(ipaddress.ip_network(pods, strict=False))
        kubectl("patch", "node", node, "-p", json.dumps({"spec": {"podCIDR": network, "podCIDRs": [network]}}))
    within, started = ["nsenter", f"--net=/proc/{machine.pid_of_pod('app', space.name)}/ns/net"], []

    def start(kind, *arguments):
        started.append(machine.start_inside(*within, *machine.python("load.py", kind, *arguments)))
        return started[-1]

    try:
        yield start
    finally:
        for process in started:
            process.kill()
        space.patch("kafkacluster", scene.name, {"spec": {"zones": None, "balance": None}})


def test_bytes_stay_in_their_zone(scene, start):
    def measure(what, direction, predicate):
        """Samples traffic until all zones are known and the fraction of cross-zone bytes satisfies `predicate`."""
        def look():
            said = milena("-n", scene.space.name, "traffic", "--topic", scene.topic, "--by", "topic", "--for", "2s", "-o", "json")
            return [row[direction] for row in json.loads(said.stdout)
                    if row[direction]["withinZone"] and not row[direction]["unknown"]
                    and predicate(row[direction]["acrossZones"] / sum(row[direction].values()))]

        print(what, *until(what, look))

    def set_zones(zones, **more):
        scene.space.patch("kafkacluster", scene.name, {"spec": {"zones": zones, **more}})

    processes = [scene.process(broker) for broker in scene.disks]
    set_zones({"readNearby": False})
    producer = Producer(start, KIND, scene.bootstrap, scene.topic, scene.partitions)
    consumer = Consumer(start, KIND, scene.bootstrap, scene.topic)
    measure("from leaders most is read across zones", "out", lambda share: share > 0.4)
    set_zones(None)
    measure("by default nothing is read across zones", "out", lambda share: share == 0)
    measure("most is written across zones", "in", lambda share: share > 0.4)
    set_zones({"leadNearProducers": True}, balance={"afterSeconds": 10})
    until("the broker in the producer's zone leads",
          lambda: {state.leader for state in replicas.of_topic(scene.space, scene.topic).values()} == {0})
    measure("nothing is written across zones", "in", lambda share: share == 0)
    assert any("producers in zone" in event["message"] for event in scene.space.events(scene.name))

    producer.end()
    until("the consumer has every record", lambda: producer.acknowledged.keys() <= dict(consumer.seen).keys())
    check_records(producer.acknowledged, dict(consumer.seen))
    assert [scene.process(broker) for broker in scene.disks] == processes, "no broker has restarted"
