"""Clients find a crashed coordinator's successor although the election is late."""

import itertools
import json
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from harness import messages, operated
from harness.operated import HOSTS
from harness.wait import until

pytestmark = operated.MARKS
GROUP, TRANSACTION = 0, 1
COORDINATOR_NOT_AVAILABLE = 15
# Longer than librdkafka retries a failed FindCoordinator request.
ELECTION_DELAY_SECONDS = 4


def find_coordinator(demo, broker, key_type, key, software=None, error=0, version=2):
    with messages.Client(f"{HOSTS[broker]}:{demo.port}") as client:
        if software:
            client.call("ApiVersions", 3, ClientSoftwareName=software, ClientSoftwareVersion="1")
        if version >= 4:
            batch = client.call("FindCoordinator", version, CoordinatorKeys=[key], KeyType=key_type)
            [response] = batch["Coordinators"]
        else:
            response = client.call("FindCoordinator", version, Key=key, KeyType=key_type)
    assert response["ErrorCode"] == error, response
    return response


@pytest.mark.parametrize(("software", "restarts"), [("waterdrop", False), ("librdkafka", True)])
def test_librdkafka_sends_offsets_to_the_next_coordinator(tmp_path, admin_of, software, restarts):
    with operated.running(tmp_path) as demo, ThreadPoolExecutor() as pool:

        def key_on(broker, key_type):
            keys = map(str, itertools.count())
            return next(
                key
                for key in keys
                if until(lambda key=key: find_coordinator(demo, 0, key_type, key))["NodeId"] == broker
            )

        transaction = {"id": key_on(0, TRANSACTION), "topic": "orders", "records": [], "commit": True}
        group, other_group = key_on(2, GROUP), key_on(0, GROUP)
        client = admin_of(SimpleNamespace(bootstrap=f"{HOSTS[0]}:{demo.port}"))
        client.call("hello", bootstrap=client.bootstrap, settings={"client.software.name": software})
        client.call("transaction", offsets=[], **transaction)
        demo.stop("operator")
        demo.plane.kill("demo-2")
        # The operator's first write succeeds, and the election does not.
        epoch = str(demo.get("lease/demo-2")["spec"]["leaseTransitions"])
        mark = {"labels": {"milena.dev/renewal": None}, "annotations": {"milena.dev/believed-dead": epoch}}
        demo.kubectl("patch", "lease/demo-2", "--type=merge", "-p", json.dumps({"metadata": mark}))
        # This transaction ends when its coordinator has removed the dead broker from the ISR.
        client.call("transaction", offsets=[[other_group, "orders", 0, 0]], **transaction)
        commit = pool.submit(client.call, "transaction", offsets=[[group, "orders", 0, 0]], **transaction)
        time.sleep(ELECTION_DELAY_SECONDS)
        assert not commit.done()
        assert until(lambda: find_coordinator(demo, 0, GROUP, group, software))["NodeId"] == 2
        for other in ("milena", "kgo", None):
            find_coordinator(demo, 0, GROUP, group, other, error=COORDINATOR_NOT_AVAILABLE)
        find_coordinator(demo, 0, GROUP, group, "my-app", error=COORDINATOR_NOT_AVAILABLE, version=4)
        demo.run_operator()
        if restarts:
            demo.run_broker(2)
        commit.result()
