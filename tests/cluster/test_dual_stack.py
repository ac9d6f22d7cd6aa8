"""IPv4 and IPv6 clients in a dual-stack cluster."""
import pytest
from harness.client import write_and_read
from harness.kube import cluster, kubectl, topic

pytestmark = pytest.mark.long

BOTH = {"name": "both", "port": 9093, "configuration": {"ipFamilyPolicy": "RequireDualStack"}}


def test_clients_connect_over_ipv4_and_ipv6(space):
    if len(kubectl("get", "servicecidr", "kubernetes", "-o", "jsonpath={.spec.cidrs[*]}").split()) < 2:
        pytest.skip("the cluster has one address family")
    space.apply(cluster("dual", 3, listeners=[BOTH]))
    space.wait_ready("kafkacluster", "dual")
    service = space.get("service", "dual-bootstrap")["spec"]["clusterIPs"]
    pod = [one["ip"] for one in space.get("pod", "dual-0")["status"]["podIPs"]]
    assert [sorted(":" in address for address in both) for both in (service, pod)] == [[False, True]] * 2
    for number, address in enumerate(service + pod):
        name, host = f"family-{number}", f"[{address}]" if ":" in address else address
        space.apply(topic(name, "dual", replicas=3))
        space.wait_ready("kafkatopic", name)
        write_and_read(name, ["one", "two"], bootstrap=f"{host}:9093")
