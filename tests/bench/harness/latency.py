"""End-to-end latency at a fixed rate, measured with the load generator in flow.c.

At low load, latency counts from when the client library got the record, which is the part a server can influence. Under
sustained load, it counts from when the record was scheduled to be sent.
"""

from . import client, write_back

STEADY_PARTITIONS = 4


def low_load(server, plan, step=1000):
    """Measures latency at 30 MB/s. `step` is the interval between sends, in microseconds."""
    topic = server.create()
    found = client.at_rate(
        server.bootstrap, topic, 30e6, plan.latency_seconds, size=1000, consumers=1, linger=0, warm=2, interval=step
    )
    server.delete(topic)
    return {**found["carried"], "due": found["end_to_end"]["p50"], "handled": found["handled"]}


def steady(server, plan, rate=100e6):
    """Measures latency for several minutes at `rate` bytes per second.

    Retention bounds disk usage, but keeps segments long enough for the kernel to write them to disk.
    """
    topic = server.create(STEADY_PARTITIONS, retention_bytes=2 << 30, segment_bytes=256 << 20)
    meter = write_back.Meter(server.cpu)
    found = client.at_rate(
        server.bootstrap,
        topic,
        rate,
        plan.steady_seconds,
        size=1000,
        consumers=1,
        linger=1,
        acks="all",
        warm=5,
        partitions=STEADY_PARTITIONS,
    )
    spent = meter.finish()
    server.delete(topic)
    return {
        **found["end_to_end"],
        "paced": found["paced"]["p99"],
        "cpu": spent / (rate * plan.steady_seconds) * 1e9,
        "handled": found["handled"],
        "series": found["series"],
    }


def kernel_writeback(start, plan):
    """Like `steady`, without Milena's write-back thread, to show that thread's effect on latency."""
    with start(config={"milena.log.writeback.inflight.bytes": 0}) as server:
        return steady(server, plan)
