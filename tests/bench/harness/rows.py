"""The benchmark's workloads, and the quantities that each one measures."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from . import everything, fan_in, floors, idle, kafka_perf, latency, limits, memory, small_batches, starts, throughput

KIB, MIB = 1024, 1024 * 1024


@dataclass(frozen=True)
class Quantity:
    """One value that a workload measures. `key` is its key in the result of `Row.measure`."""

    key: str
    title: str
    unit: str


@dataclass(frozen=True)
class Row:
    """A benchmark workload. `measure(server, plan)` returns its results by `Quantity.key`.

    If `needs` is "own", the `server` argument is not a running server but a function that starts one.
    """

    group: str
    title: str
    measure: Callable
    quantities: list[Quantity]
    # The servers to measure: a key of `runner.SHARED`, or "own" if the workload starts and stops its own.
    needs: str = "running"
    options: dict = field(default_factory=dict)
    # Whether to measure Apache Kafka too. False if that would take too long or the result would be
    # meaningless.
    kafka: bool = True
    # Measures the floor in each round, given the data directory and the plan.
    floor: Callable | None = None
    # A description of the workload, shown below the table.
    note: str = ""


CPU = Quantity("cpu", "broker CPU", "s/GB")
RATE = Quantity("rate", "throughput", "MB/s")
TIMES = [
    Quantity("p50", "p50", "ms"),
    Quantity("p99", "p99", "ms"),
    Quantity("p999", "p99.9", "ms"),
    Quantity("max", "max", "ms"),
]
# Each record first waits for the load generator's next send. The low-load rows include that wait only in DUE.
DUE = [Quantity("due", "p50 including the wait in the load generator", "ms")]
SUSTAINED = [*TIMES, Quantity("paced", "p99 of the wait in the load generator", "ms"), CPU]


def produce(size, acks, codec="none", partitions=1):
    title = f"{'1 KB' if size == 1000 else f'{size} B'} records, acks={'all' if acks == -1 else acks}"
    title += f", {codec}" if codec != "none" else ""
    title += f", {partitions:,} partitions" if partitions > 1 else ""
    options = {"size": size, "acks": acks, "codec": codec, "partitions": partitions}
    floor = partial(floors.full_batches, "produce", size) if codec == "none" and partitions == 1 else None
    return Row("Produce", title, throughput.produce, [CPU, RATE], options=options, floor=floor)


def small_batch_row(partitions: int, library: str) -> Row:
    # librdkafka lists all of a broker's partitions in each fetch. A Java consumer's session lists only the changes.
    listed = partitions // small_batches.BROKERS if library == "librdkafka" else 1
    return Row(
        "Small batches",
        f"{partitions:,} partitions, {library}",
        small_batches.measure,
        [Quantity("record_cpu", "CPU of all brokers", "µs per record"), *TIMES[:2]],
        needs="own",
        options={"partitions": partitions, "library": library},
        floor=partial(floors.small_batches, listed),
        note=small_batches.NOTE,
    )


ROWS = [
    *(small_batch_row(partitions, library) for library in ("librdkafka", "Java") for partitions in (30, 300, 3000)),
    Row(
        "Everything on",
        "Java and librdkafka clients",
        everything.measure,
        [
            Quantity("cpu", "CPU of all brokers", "s/GB"),
            RATE,
            *TIMES[:2],
            Quantity("resident", "RSS of all brokers", "MiB"),
            Quantity("uploaded", "uploads", "MB/s"),
        ],
        needs="own",
        note=everything.NOTE,
    ),
    produce(1000, 1),
    produce(1000, -1),
    produce(100, 1),
    produce(100, -1),
    Row(
        "Produce",
        "1 KB records, acks=1, 16 KiB batches",
        throughput.produce,
        [CPU, RATE],
        options={"size": 1000, "acks": 1, "codec": "none", "partitions": 1, "config": throughput.JAVA_BATCHING},
        floor=partial(floors.full_batches, "produce", 1000, batch_size=throughput.JAVA_BATCHING["batch.size"]),
    ),
    produce(1000, 1, "lz4"),
    produce(100, 1, "lz4"),
    produce(1000, 1, partitions=1000),
    produce(100, 1, partitions=1000),
    Row(
        "Consume",
        "catch-up, 1 KB records",
        throughput.catch_up,
        [CPU, RATE],
        options={"size": 1000},
        floor=partial(floors.full_batches, "consume", 1000),
    ),
    Row(
        "Consume",
        "catch-up, 100 B records",
        throughput.catch_up,
        [CPU, RATE],
        options={"size": 100},
        floor=partial(floors.full_batches, "consume", 100),
    ),
    Row(
        "Consume",
        "tail, one consumer",
        throughput.tail,
        [CPU],
        options={"consumers": 1, "rate": 60e6},
    ),
    Row(
        "Consume",
        "tail, ten consumers",
        throughput.tail,
        [CPU],
        options={"consumers": 10, "rate": 25e6},
    ),
    Row(
        "Latency",
        "end to end at 30 MB/s of 1 KB records",
        latency.low_load,
        [*TIMES, *DUE],
    ),
    Row(
        "Latency",
        "end to end at 30 MB/s of 1 KB records, sent every 0.3 ms instead of every 1 ms",
        latency.low_load,
        [*TIMES, *DUE],
        options={"step": 300},
    ),
    Row(
        "Latency",
        "end to end at 100 MB/s of 1 KB records, sustained, with disk writeback",
        latency.steady,
        SUSTAINED,
    ),
    Row(
        "Latency",
        "end to end at 30 MB/s of 1 KB records, sustained, with disk writeback",
        latency.steady,
        SUSTAINED,
        options={"rate": 30e6},
    ),
    Row(
        "Latency",
        "end to end at 100 MB/s of 1 KB records, sustained, with writeback left to the kernel",
        latency.kernel_writeback,
        SUSTAINED,
        needs="own",
        kafka=False,
    ),
    Row(
        "Fan-in",
        "5,000 connections",
        fan_in.measure,
        [
            Quantity("record_cpu", "broker CPU", "µs per record"),
            Quantity("rate", "records", "per second"),
            *TIMES[:2],
            Quantity("resident", "RSS", "MiB"),
        ],
        needs="own",
        note=fan_in.NOTE,
    ),
    Row(
        "Idle partitions",
        "tiered, 3 replicas",
        idle.measure,
        [Quantity("usage", "CPU of all brokers", "% of one core")],
        needs="own",
        kafka=False,
        note=idle.NOTE,
    ),
    Row(
        "Tiering",
        "produce and upload, 1 KB records",
        throughput.tiered,
        [
            Quantity("off", "broker CPU with tiering off", "s/GB"),
            Quantity("on", "broker CPU with tiering on", "s/GB"),
            Quantity("ratio", "on / off", "ratio"),
        ],
        needs="own",
        kafka=False,
    ),
    *(
        Row("TLS 1.3", f"{what}, 1 KB records", measure, [CPU, RATE], needs="tls", options=options)
        for what, measure, options in (
            ("produce", throughput.produce, {"size": 1000, "acks": 1, "codec": "none", "partitions": 1}),
            ("consume", throughput.catch_up, {"size": 1000}),
        )
    ),
    Row(
        "TLS 1.3",
        "new connections, each with a full handshake",
        throughput.connections,
        [
            Quantity("cpu", "broker CPU", "s per 1,000"),
            Quantity("rate", "connections", "per second"),
        ],
        needs="tls",
    ),
    Row(
        "Replication 3",
        "1 KB records, acks=all, all brokers",
        throughput.produce,
        [CPU, Quantity("rate", "throughput", "MB/s")],
        needs="three",
        options={"size": 1000, "acks": -1, "codec": "none", "partitions": 1, "part": 0.5},
    ),
    Row(
        "Replication 3",
        "1 KB records, acks=all, client TLS only",
        throughput.produce,
        [CPU, RATE],
        needs="three with client tls",
        options={"size": 1000, "acks": -1, "codec": "none", "partitions": 1, "part": 0.5},
        kafka=False,
    ),
    Row(
        "Replication 3",
        "1 KB records, acks=all, client and inter-broker TLS",
        throughput.produce,
        [CPU, RATE],
        needs="three with tls",
        options={"size": 1000, "acks": -1, "codec": "none", "partitions": 1, "part": 0.5},
    ),
    *(
        Row(
            "Replication 3",
            f"sequential transactions of {records:,} record{'s' if records > 1 else ''}",
            throughput.transactions,
            [
                Quantity("cpu", "CPU of all brokers", "s per 1,000"),
                Quantity("rate", "committed", "per second"),
            ],
            needs="three",
            options={"records": records},
        )
        for records in (1, 100, 10_000)
    ),
    Row(
        "Memory",
        "newly started broker",
        memory.fresh,
        [
            Quantity("idle", "idle, anonymous", "MiB"),
            Quantity("connection", "per idle connection, with 10,000 open", "KiB"),
            Quantity("partition", "per idle partition, with 10,000 created", "KiB"),
        ],
        needs="own",
    ),
    Row(
        "Memory",
        "500 connections, each with an unread 50 MB response",
        memory.unread,
        [
            Quantity("all", "broker memory in total", "MiB"),
            Quantity("each", "broker memory per connection", "KiB"),
            Quantity("kernel", "kernel memory in total", "MiB"),
            Quantity("kernel_each", "kernel memory per connection", "KiB"),
        ],
        needs="own",
        kafka=False,
    ),
    Row(
        "Memory",
        "after the produce, consume and latency workloads",
        memory.after_load,
        [Quantity("resident", "RSS", "MiB"), Quantity("anonymous", "anonymous", "MiB")],
    ),
    Row(
        "Start",
        "from exec to the first response, empty data directory",
        starts.empty,
        [Quantity("seconds", "time", "ms")],
        needs="own",
    ),
    Row(
        "Start",
        "10,000 partitions, after a clean shutdown",
        starts.many_partitions,
        [Quantity("seconds", "time until all partitions have leaders", "ms")],
        needs="own",
        kafka=False,
    ),
    Row(
        "Start",
        "after SIGKILL with 10 GB in active segments",
        starts.killed,
        [Quantity("seconds", "time until all partitions have leaders", "ms")],
        needs="own",
    ),
    Row(
        "Limits",
        "compaction limited to 2 MB/s",
        limits.compaction,
        [Quantity("part", "I/O rate relative to the limit", "%")],
        needs="own",
        kafka=False,
    ),
    Row(
        "Limits",
        "replica move between log directories",
        limits.move,
        [
            Quantity("slow", "deviation from a 0.2 MB/s limit", "%"),
            Quantity("fast", "deviation after raising the limit to 1 MB/s", "%"),
        ],
        needs="own",
        kafka=False,
    ),
    Row("Kafka's own tools", "producer-perf, 1 KB records", kafka_perf.producer, [CPU, RATE]),
    *(
        Row(
            "Kafka's own tools",
            f"producer-perf, 1 KB records, {codec}",
            kafka_perf.producer,
            [CPU, RATE],
            options={"codec": codec},
        )
        for codec in ("lz4", "zstd")
    ),
    Row("Kafka's own tools", "consumer-perf, 1 KB records", kafka_perf.consumer, [CPU, RATE]),
    Row(
        "Kafka's own tools",
        "e2e-latency, 1 KB records, one at a time",
        kafka_perf.end_to_end,
        [Quantity("p50", "p50", "ms"), Quantity("p99", "p99", "ms"), Quantity("p999", "p99.9", "ms")],
    ),
]

# The results shown in docs/reference/benchmarks.md: the workload's name, the quantity's key, and the label to
# show.
HEADLINES = [
    ("Produce: 1 KB records, acks=1", "cpu", "Produce: broker CPU"),
    ("Produce: 100 B records, acks=all", "cpu", "Produce 100 B records with acks=all: broker CPU"),
    ("Produce: 1 KB records, acks=1, 16 KiB batches", "cpu", "Produce 16 KiB batches: broker CPU"),
    ("Consume: catch-up, 1 KB records", "cpu", "Consume: broker CPU"),
    ("Replication 3: 1 KB records, acks=all, all brokers", "cpu", "3 replicas: CPU of all brokers"),
    ("Replication 3: 1 KB records, acks=all, all brokers", "rate", "3 replicas: throughput"),
    (
        "Latency: end to end at 30 MB/s of 1 KB records, sustained, with disk writeback",
        "p99",
        "End-to-end latency at 30 MB/s: p99",
    ),
    ("Start: from exec to the first response, empty data directory", "seconds", "Startup until the first response"),
]
