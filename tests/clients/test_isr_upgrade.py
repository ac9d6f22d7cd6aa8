"""ISRs change with every mix of this release and the previous one."""

import os
from pathlib import Path

import pytest

from harness import large_cluster, operated

pytestmark = [*operated.MARKS, pytest.mark.upgrade]


def test_isrs_change_during_an_upgrade_and_a_rollback(tmp_path, monkeypatch):
    released = Path(os.environ["MILENA_RELEASED_BIN"])
    new_broker, new_operator = operated.BINARY, operated.OPERATOR
    old_broker, old_operator = released / "milena-broker", released / "milena-operator"

    def run_operator(program):
        monkeypatch.setattr(operated, "OPERATOR", program)
        cluster.run_operator()

    def replace_broker(number, program, operator=None, is_graceful=False):
        (cluster.stop if is_graceful else cluster.plane.kill)(f"demo-{number}")
        cluster.topics.wait_until_in_sync(down=[number])
        cluster.topics.fill("other", 1, 100)
        monkeypatch.setattr(operated, "BINARY", program)
        cluster.start_brokers([number])
        if operator:
            run_operator(operator)
        cluster.topics.wait_until_in_sync()

    monkeypatch.setattr(operated, "BINARY", old_broker)
    monkeypatch.setattr(operated, "OPERATOR", old_operator)
    with large_cluster.running(tmp_path, 3) as cluster:
        cluster.topics.create(["checked", "other"], 6)
        with cluster.checked_traffic("checked"):
            run_operator(new_operator)
            for is_graceful in (False, True):
                replace_broker(0, old_broker, is_graceful=is_graceful)
            for number in range(3):
                replace_broker(number, new_broker)
            # The operator is rolled back in the middle of this broker's return.
            replace_broker(0, new_broker, operator=old_operator)
            for number in range(3):
                replace_broker(number, old_broker)
