"""Compares a KafkaMirror with MirrorMaker 2: `tests/bench/mirror.py [MEGABYTES [CODEC]]`.

An Apache Kafka topic of 1 KB records is read directly, mirrored by MILENA_BROKER, and copied to another Milena by
MirrorMaker 2. The mirror is timed from its first record, which excludes the broker's startup. MirrorMaker is timed from
when a quarter of the records have arrived, so that it is warm.
"""

import contextlib
import os
import random
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

os.environ.setdefault("MILENA_TEST_PATIENCE", "900")
os.environ.setdefault("MILENA_BROKER", str(Path(__file__).resolve().parents[2] / "target/release/milena-broker"))
sys.path[0] = str(Path(__file__).resolve().parents[1] / "clients")
from harness.broker import Broker  # noqa: E402
from harness.mirror import FETCH, ApacheKafka, Mirroring, offset  # noqa: E402

from harness import tools, venvs, wait, wire  # noqa: E402

TOPIC, PARTITIONS, RECORD = "bench", 4, 1000
BATCHES = {"batch.size": 262144, "linger.ms": 20}
MIRROR_MAKER = """
clusters=a,b
a.bootstrap.servers={source}
b.bootstrap.servers={target}
a->b.enabled=true
a->b.topics={topic}
b->a.emit.heartbeats.enabled=false
emit.heartbeats.enabled=false
emit.checkpoints.enabled=false
sync.topic.acls.enabled=false
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
tasks.max=2
b.producer.compression.type={codec}
"""
SINGLE = ["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic."]
SINGLE += ["offset.storage.", "status.storage.", "config.storage."]


def cpu_seconds(process):
    fields = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def count(server):
    return sum(offset(server, TOPIC, partition) or 0 for partition in range(PARTITIONS))


def fill(source, records, codec, folder):
    """Fills the topic with text that compresses to about half."""
    dice, payloads = random.Random(1), folder / "payloads"
    words = [dice.randbytes(6).hex() for _ in range(4000)]
    payloads.write_text("\n".join(" ".join(dice.choices(words, k=80))[:RECORD] for _ in range(5000)))
    tools.must(
        "topics", "--bootstrap-server", source.bootstrap, "--create", "--topic", TOPIC, "--partitions", PARTITIONS
    )
    settings = {"bootstrap.servers": source.bootstrap, "compression.type": codec, **BATCHES}
    load = ["--num-records", records, "--payload-file", payloads, "--throughput", -1]
    tools.must("producer-perf", "--topic", TOPIC, *load, "--producer-props", *(f"{k}={v}" for k, v in settings.items()))


def read_alone(source):
    """Returns the seconds needed to read the topic over one connection, parsing only batch headers."""
    ends, buffer = [offset(source, TOPIC, partition) for partition in range(PARTITIONS)], bytearray(8 << 20)
    head = struct.pack(">hhi", FETCH, 4, 0) + wire.string("bench") + struct.pack(">iiiibi", -1, 0, 0, 4 << 20, 0, 1)
    began = time.monotonic()
    with wire.Connection(source.bootstrap) as connection, connection.socket.makefile("rb") as answers:
        for partition, end in enumerate(ends):
            at = 0
            while at < end:
                asked = head + wire.string(TOPIC) + struct.pack(">iiqi", 1, partition, at, 4 << 20)
                connection.socket.sendall(struct.pack(">i", len(asked)) + asked)
                size = answers.readinto(memoryview(buffer)[: struct.unpack(">i", answers.read(4))[0]])
                # Skip the correlation ID and the topic and partition headers.
                place = 4 + 10 + len(TOPIC) + 4 + 30
                while place + 27 <= size:
                    base, length, delta = struct.unpack_from(">qi11xi", buffer, place)
                    place += 12 + length
                    at = base + delta + 1 if place <= size else at
    return time.monotonic() - began


def by_mirror(source, records):
    """Returns the mirror's record count, elapsed seconds, and CPU seconds."""
    with Mirroring(source, topics=[TOPIC]) as here:
        wait.until(lambda: count(here), "the mirror's first record")
        began, cpu, copied = time.monotonic(), cpu_seconds(here.process), count(here)
        wait.until(lambda: count(here) >= records, "the mirror")
        return records - copied, time.monotonic() - began, cpu_seconds(here.process) - cpu


def mirror_maker_jars():
    """Fetches MirrorMaker's jars from Maven, because Kafka's other tools do not include them."""
    release = next(Path(tools.libs()).glob("connect-runtime-*.jar")).stem.removeprefix("connect-runtime-")
    folder = venvs.CACHE / "java" / f"mirror-maker-{release}"
    for name in ("connect-mirror", "connect-mirror-client"):
        if not (folder / f"{name}-{release}.jar").exists():
            copy = ["dependency:copy", f"-Dartifact=org.apache.kafka:{name}:{release}", f"-DoutputDirectory={folder}"]
            subprocess.run(["mvn", "-q", "-B", *copy], check=True)
    return folder


def by_mirror_maker(source, records, codec, folder):
    """Returns MirrorMaker's record count, elapsed seconds and CPU seconds, and the target broker's CPU seconds."""
    with contextlib.closing(Broker()) as target, (folder / "log").open("w+") as log:
        target.start()
        lines = [MIRROR_MAKER.format(source=source.bootstrap, target=target.bootstrap, topic=TOPIC, codec=codec)]
        lines += [f"{prefix}replication.factor=1" for prefix in SINGLE]
        lines += [f"b.producer.{name}={value}" for name, value in BATCHES.items()]
        (folder / "mm2.properties").write_text("\n".join(lines))
        java = ["java", "-Xmx1G", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        java += ["-cp", f"{tools.libs()}/*:{mirror_maker_jars()}/*", "org.apache.kafka.connect.mirror.MirrorMaker"]
        process = subprocess.Popen([*java, folder / "mm2.properties"], stdout=log, stderr=log)

        def reached(wanted):
            if process.poll() is not None:
                raise RuntimeError(f"MirrorMaker has ended:\n{(folder / 'log').read_text()[-3000:]}")
            arrived = count(target)
            return arrived >= wanted and (arrived, time.monotonic(), cpu_seconds(process), cpu_seconds(target.process))

        try:
            warm = wait.until(lambda: reached(records // 4), "MirrorMaker's first quarter")
            done = wait.until(lambda: reached(records), "MirrorMaker")
        finally:
            process.kill()
            process.wait()
        return [after - before for before, after in zip(warm, done, strict=True)]


def main():
    megabytes, codec = int(sys.argv[1]) if sys.argv[1:] else 2000, sys.argv[2] if sys.argv[2:] else "none"
    records = megabytes * 1_000_000 // RECORD
    with tempfile.TemporaryDirectory() as folder, ApacheKafka() as source:
        fill(source, records, codec, Path(folder))
        os.sync()
        alone = min(read_alone(source) for _ in range(2))
        mirrored = by_mirror(source, records)
        copied, seconds, own, of_target = by_mirror_maker(source, records, codec, Path(folder))
    if not copied:
        sys.exit("MirrorMaker finished too quickly to measure; use more megabytes")
    print(f"{megabytes} MB in {PARTITIONS} partitions, codec {codec}\n")
    print("| method | MB/s | CPU seconds per GB |\n|---|---|---|")
    print(f"| reading the source only | {megabytes / alone:.0f} | |")
    for way, (amount, took, cpu) in [
        ("KafkaMirror, the whole broker", mirrored),
        ("MirrorMaker 2 alone", (copied, seconds, own)),
        ("MirrorMaker 2 and the broker that it writes to", (copied, seconds, own + of_target)),
    ]:
        print(f"| {way} | {amount * RECORD / 1e6 / took:.0f} | {cpu / (amount * RECORD / 1e9):.2f} |")


if __name__ == "__main__":
    main()
