"""The client matrix: one row per client and one column per feature, filled in from test results."""

from pathlib import Path

from . import clients

HEADER = """# Client matrix

Each cell is the result of testing the real client against a real broker: `yes` means passed, `no` means failed, and
`-` means that the client does not support the feature. `tests/clients/run --matrix docs/reference/clients.md` generates it.

"""
LOG_SHAPES = """
## Compacted and restored logs

Each library also reads compacted, tiered, restored, repaired, mirrored and emptied logs, from the start and from the middle, at both
isolation levels. These limits are the libraries' own:

- kafka-go, PyKafka and kafka-python up to 2.0.2 deliver aborted records at either level.
- kafka-go, kafka-python 1.4.7 and kafka-python 2.0.2 deliver transaction markers as records.
- kafka-python 1.3.5 fails if there is no record at its fetch offset. PyKafka needs `compacted_topic=True` to cross such gaps.
- If the last offsets of a log have no records, KafkaJS and kafka-go show a lag until the next record arrives.
"""
LEDGER = """
## Lost and duplicated records

The ledger test compares acknowledged, stored and consumed records. Each library writes to 4 partitions with `acks=all`,
with and without keys, and also with idempotence and transactions if it has them. It passes if it loses and duplicates
nothing on Milena that it keeps on Apache Kafka 4.4 in the same run. kcat and the console tools are not tested separately from
librdkafka and the Java client.

| Events | Allowed |
|---|---|
| An idle period, old timestamps, a mirror's cutover | No error, loss or duplicate |
| Tiered reads through an ingress | Repeated delivery to KafkaJS groups, which rejoin when they are sent to the leader |
| A full producer budget, a hanging transaction, an unavailable `_schemas` | Errors |
| A mirror's failback; full budgets for groups and transactional IDs, until a restart with more memory | Errors, and repeated delivery to a group |
| Leader changes, a restart, too few in-sync replicas, a crash, frozen brokers, full disks, a change of the replication transport, an outage of a mirror's source before or during a cutover | Errors, duplicates without idempotence, and repeated delivery to a group |

Kafka 4.4 does not support kafka-python 1.3.5 and PyKafka, so only this table applies to them. PyKafka and kafka-python 1.4.7
can block after they lose a broker, and must then be restarted.

As in Kafka, a producer's state expires by its records' timestamps. If they are older than `producer.id.expiration.ms`, a retry
that spans the check for expired producers (every 10 minutes) is stored twice. Raise that config for a backfill.

These faults occur on both Milena and Kafka:

"""
# Timing decides whether a run shows these faults, so they are listed here. test_ledger.py fails if one is missing.
LOSSES = {
    "KafkaJS 2.2.4": """**loses and duplicates acknowledged records** if it retries a `send` that spans several partitions, such as
  after a leader change or a restart, or while its previous transaction is still completing. Keys, idempotence and transactions
  do not prevent this. The retry skips brokers that have responded, and partitions records without keys again.
  Give all records of a `send` the same key, or use another library.""",
}
FAILURES = {
    "Sarama 1.50.3": "can block in a send with idempotence or transactions after a broker crash. Restart the producer.",
    "kafka-python 3.0.12": "can fail or block in a transaction after it was idle for `producer.id.expiration.ms`. Restart the producer.",
}


class Recorder:
    """A pytest plugin that records results. With xdist, only the controlling process writes the matrix."""

    def __init__(self, path):
        self.path, self.cells = path, {}

    def pytest_runtest_logreport(self, report):
        for key, cell in report.user_properties:
            if key != "cell" or report.skipped:
                continue
            self.cells[tuple(cell)] = self.cells.get(tuple(cell), True) and not report.failed

    def pytest_sessionfinish(self, session):
        if self.path and not hasattr(session.config, "workerinput"):
            Path(self.path).write_text(table(self.cells))


def table(cells):
    """Renders the page. Cells whose test did not run are marked, so a partial run cannot pass for a full one."""
    rows = [["client", *clients.FEATURES.values()]]
    for client in clients.CLIENTS:
        row = [client.name]
        for feature in clients.FEATURES:
            if feature not in client.can:
                row.append("-")
            else:
                row.append({True: "yes", False: "no", None: "not run"}[cells.get((client.name, feature))])
        rows.append(row)
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    lines = ["| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths)) + " |" for row in rows]
    lines.insert(1, "|" + "|".join("-" * (width + 2) for width in widths) + "|")
    faults = "".join(f"- {library} {fault}\n" for library, fault in [*LOSSES.items(), *FAILURES.items()])
    return HEADER + "\n".join(lines) + "\n" + LOG_SHAPES + LEDGER + faults
