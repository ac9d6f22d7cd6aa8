"""Transactions stay atomic and match their reported outcome when leaders and coordinators are killed."""
from harness import machine, replicas
from harness.kube import topic
from harness.transactions import Transactions

PARTITIONS = 6


def test_every_broker_is_killed_once_under_transactions(demo):
    settings = {"min.insync.replicas": 2}
    demo.apply(topic("transactional", partitions=PARTITIONS, replicas=3, config=settings))
    demo.wait_ready("kafkatopic", "transactional")
    replicas.lead_evenly(demo, "transactional")
    with Transactions("transactional", PARTITIONS) as transactions:
        for broker in range(3):
            machine.kill_pod_process(f"demo-{broker}")
            transactions.more()
            replicas.await_in_sync(demo, "demo")
            transactions.more()
    print(f"{len(transactions.outcomes)} transactions, the slowest took {transactions.longest} s")
    demo.delete("kafkatopic", "transactional")
