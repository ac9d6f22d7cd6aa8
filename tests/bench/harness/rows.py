"""The benchmark's workloads, and the quantities that each one measures."""

from collections.abc import Callable
from dataclasses import dataclass, field

from . import latency, limits, memory, opinion, starts, throughput

KIB, MIB = 1024, 1024 * 1024


@dataclass(frozen=True)
class Quantity:
    """One figure of a row, under the key by which the measurement returns it."""

    key: str
    title: str
    unit: str


@dataclass(frozen=True)
class Row:
    """A workload. `measure(server, plan)` returns {key: value}; what needs servers of its own gets their class."""

    group: str
    title: str
    measure: Callable
    quantities: list[Quantity]
    # "own" servers, which it starts and stops itself, or some of runner.SHARED.
    needs: str = "running"
    rounds: int | None = None
    options: dict = field(default_factory=dict)
    # Kafka is left out where it would take too long, or says nothing.
    kafka: bool = True


CPU = Quantity("cpu", "broker CPU", "s/GB")
RATE = Quantity("rate", "throughput", "MB/s")
TIMES = [
    Quantity("p50", "p50", "ms"),
    Quantity("p99", "p99", "ms"),
    Quantity("p999", "p99.9", "ms"),
    Quantity("max", "max", "ms"),
]
# The load hands records over in steps: what they wait for the next one is no server's doing.
DUE = [Quantity("due", "p50 from when the record was due, with its wait for the load's next step", "ms")]


def produce(size, acks, codec="none", partitions=1):
    title = f"{'1 KB' if size == 1000 else f'{size} B'} records, acks={'all' if acks == -1 else acks}"
    title += f", {codec}" if codec != "none" else ""
    title += f", {partitions:,} partitions" if partitions > 1 else ""
    options = {"size": size, "acks": acks, "codec": codec, "partitions": partitions}
    return Row("Produce", title, throughput.produce, [CPU, RATE], options=options)


ROWS = [
    produce(1000, 1),
    produce(1000, -1),
    produce(100, 1),
    produce(100, -1),
    produce(1000, 1, "lz4"),
    produce(100, 1, "lz4"),
    produce(1000, 1, partitions=1000),
    produce(100, 1, partitions=1000),
    Row("Consume", "catch-up, 1 KB records", throughput.catch_up, [CPU, RATE], options={"size": 1000}),
    Row("Consume", "catch-up, 100 B records", throughput.catch_up, [CPU, RATE], options={"size": 100}),
    Row(
        "Consume",
        "tail, one consumer",
        throughput.tail,
        [CPU],
        rounds=2,
        options={"consumers": 1, "rate": 60e6},
    ),
    Row(
        "Consume",
        "tail, ten consumers",
        throughput.tail,
        [CPU],
        rounds=2,
        options={"consumers": 10, "rate": 25e6},
    ),
    Row(
        "Latency",
        "end to end at a tenth of full load (30 MB/s of 1 KB records)",
        latency.tenth,
        [*TIMES, *DUE],
        rounds=2,
    ),
    Row(
        "Latency",
        "the same, with records handed over every 0.3 ms instead of every 1 ms",
        latency.tenth,
        [*TIMES, *DUE],
        rounds=2,
        options={"step": 300},
    ),
    Row(
        "Latency",
        "end to end at 100 MB/s of 1 KB records, the disk writing meanwhile",
        latency.steady,
        [*TIMES, CPU],
        rounds=1,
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
        "new connections, each with a whole handshake",
        throughput.connections,
        [
            Quantity("cpu", "broker CPU", "s for 1,000"),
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
        "the same by TLS from the client alone",
        throughput.produce,
        [CPU, RATE],
        needs="three with plain links",
        options={"size": 1000, "acks": -1, "codec": "none", "partitions": 1, "part": 0.5},
        kafka=False,
    ),
    Row(
        "Replication 3",
        "the same by TLS, from the client and from broker to broker",
        throughput.produce,
        [CPU, RATE],
        needs="three by tls",
        options={"size": 1000, "acks": -1, "codec": "none", "partitions": 1, "part": 0.5},
    ),
    *(
        Row(
            "Replication 3",
            f"transactions of {records:,} record{'s' if records > 1 else ''}, one after the other",
            throughput.transactions,
            [
                Quantity("cpu", "CPU of all brokers", "s for 1,000"),
                Quantity("rate", "committed", "per second"),
            ],
            needs="three",
            options={"records": records},
        )
        for records in (1, 100, 10_000)
    ),
    Row(
        "Memory",
        "a fresh broker",
        memory.fresh,
        [
            Quantity("idle", "idle, anonymous", "MiB"),
            Quantity("connection", "each of 10,000 idle connections", "KiB"),
            Quantity("partition", "each of 10,000 idle partitions", "KiB"),
        ],
        needs="own",
        rounds=1,
    ),
    Row(
        "Memory",
        "500 connections, each with an answer of 50 MB that its client does not read",
        memory.unread,
        [
            Quantity("all", "for all of them, in the broker", "MiB"),
            Quantity("each", "for each, in the broker", "KiB"),
            Quantity("kernel", "for all of them, in the kernel", "MiB"),
            Quantity("kernel_each", "for each, in the kernel", "KiB"),
        ],
        needs="own",
        rounds=1,
        kafka=False,
    ),
    Row(
        "Memory",
        "after all of the above",
        memory.after_load,
        [Quantity("resident", "RSS", "MiB"), Quantity("anonymous", "anonymous", "MiB")],
        rounds=1,
    ),
    Row(
        "Start",
        "from exec to the first answer, empty data",
        starts.empty,
        [Quantity("seconds", "time", "ms")],
        needs="own",
        rounds=1,
    ),
    Row(
        "Start",
        "10,000 partitions, cleanly shut down",
        starts.many_partitions,
        [Quantity("seconds", "time until all have leaders", "ms")],
        needs="own",
        rounds=1,
        kafka=False,
    ),
    Row(
        "Start",
        "killed with 10 GB in open segments",
        starts.killed,
        [Quantity("seconds", "time until all have leaders", "ms")],
        needs="own",
        rounds=1,
    ),
    Row(
        "Limits",
        "a compaction at 2 MB/s",
        limits.compaction,
        [Quantity("part", "of what is allowed", "%")],
        needs="own",
        rounds=1,
        kafka=False,
    ),
    Row(
        "Limits",
        "a move between log directories",
        limits.move,
        [
            Quantity("slow", "off 0.2 MB/s by", "%"),
            Quantity("fast", "off 1 MB/s, set meanwhile, by", "%"),
        ],
        needs="own",
        rounds=1,
        kafka=False,
    ),
    Row("Kafka's own tools", "producer-perf, 1 KB records", opinion.producer, [CPU, RATE], rounds=1),
    *(
        Row(
            "Kafka's own tools",
            f"producer-perf, 1 KB records, {codec}",
            opinion.producer,
            [CPU, RATE],
            options={"codec": codec},
        )
        for codec in ("lz4", "zstd")
    ),
    Row("Kafka's own tools", "consumer-perf, 1 KB records", opinion.consumer, [CPU, RATE], rounds=1),
    Row(
        "Kafka's own tools",
        "e2e-latency, 1 KB records one by one",
        opinion.end_to_end,
        [Quantity("p50", "p50", "ms"), Quantity("p99", "p99", "ms"), Quantity("p999", "p99.9", "ms")],
        rounds=1,
    ),
]

# The results that the benchmark page shows: the row, its quantity, and the title on the page.
HEADLINES = [
    ("Produce: 1 KB records, acks=1", "cpu", "Produce: broker CPU"),
    ("Produce: 1 KB records, acks=1, lz4", "cpu", "Produce with lz4: broker CPU"),
    ("TLS 1.3: produce, 1 KB records", "cpu", "Produce with TLS: broker CPU"),
    ("Consume: catch-up, 1 KB records", "cpu", "Consume: broker CPU"),
    ("Replication 3: 1 KB records, acks=all, all brokers", "cpu", "3 replicas: CPU of all brokers"),
    ("Replication 3: 1 KB records, acks=all, all brokers", "rate", "3 replicas: throughput"),
    ("Replication 3: the same by TLS from the client alone", "cpu", "3 replicas with client TLS: CPU of all brokers"),
    (
        "Replication 3: the same by TLS, from the client and from broker to broker",
        "cpu",
        "3 replicas with TLS everywhere: CPU of all brokers",
    ),
    ("Replication 3: transactions of 100 records, one after the other", "rate", "Transactions of 100 records"),
    (
        "Latency: end to end at a tenth of full load (30 MB/s of 1 KB records)",
        "p99",
        "End-to-end latency at 30 MB/s: p99",
    ),
    ("Start: from exec to the first answer, empty data", "seconds", "Startup until the first response"),
]
