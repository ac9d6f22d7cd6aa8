"""Time to restore or copy a cluster from a bucket."""
import time

from harness import bucket
from harness.client import ask
from harness.kube import topic
from harness.wait import until

PARTITIONS = 1000


def test_a_restore_and_a_copy(space, figure):
    with bucket.folder(space) as path:
        space.apply(bucket.with_bucket(path, "prod", config=bucket.TIERED), topic("orders", "prod", PARTITIONS))
        space.wait_ready("kafkatopic", "orders")
        ask("produce", "orders", "first", bootstrap=f"prod-bootstrap.{space.name}:9092")
        until("the segment is uploaded", lambda: any(".segment" in one.read_text() for one in path.glob("prod/topics/*/*/manifest.json")))
        until("a restore point includes the topic", lambda: any('"orders"' in one.read_text() for one in path.glob("prod/catalog/*.json")))
        for name, field in (("restored", "restoreFrom"), ("copy", "copyOf")):
            began = time.monotonic()
            space.apply(bucket.with_bucket(path, name, **{field: {"url": bucket.url("prod")}}))
            space.wait_ready("kafkacluster", name)
            assert ask("consume", "orders", 1, "bench", bootstrap=f"{name}-bootstrap.{space.name}:9092") == ["first"]
            took = time.monotonic() - began
            figure(f"from kubectl apply with {field} to the first record of 1,000 partitions, s", round(took, 1))
            assert took < 60
