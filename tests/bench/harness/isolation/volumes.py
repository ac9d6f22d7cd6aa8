"""Measures throughput in MB/s on cloud volumes of different latencies, with default configs. Needs root.

tests/bench/run --module harness.isolation.volumes [--rows REGEX] [--latencies 1 10 50] [--partitions 4 1000]

Fails if writes reach less than 90% of their rate without pacing."""

import argparse
import contextlib
import itertools
import os
import re
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from .. import servers, wire
from .disks import BATCH_BYTES, CLIENTS, cloud_disk, counted_megabytes, evict
from .protocol import Client, fetching, frame, keyed_batch, producing
from .scene import Row, Scene

MIN_SHARE = 0.9
BATCH = keyed_batch([(b"", bytes(BATCH_BYTES))])
# Size of the old records in MB, the partitions in one fetch, and the batches that fit into 1 MiB.
OLD_MEGABYTES, FETCH_PARTITIONS, FETCH_BATCHES = 480, 4, 10
# Bytes per partition after which early write-back and pacing apply to it.
WARM_UP_BYTES = 600_000
START_TIMEOUT = 300


def measure(scene: Scene, megabytes: Callable[[], float], first: float = 0, last: float = float("inf")) -> None:
    """Records how fast a counter rises, from when it passes `first` until it reaches `last` or the time is up."""
    deadline = time.monotonic() + START_TIMEOUT
    while (before := megabytes()) <= first:
        if time.monotonic() > deadline:
            raise TimeoutError("the load did not run")
        time.sleep(0.05)
    began = time.monotonic()
    while (after := megabytes()) < last and time.monotonic() < began + scene.seconds:
        time.sleep(0.05)
    scene.results["rate"] = (after - before) / (time.monotonic() - began)


def writes(partitions: int, is_paced: bool) -> Row:
    def run(scene: Scene) -> None:
        scene.create("bulk", partitions)
        requests = [frame("Produce", 8, **producing("bulk", BATCH, [index])) for index in range(partitions)]

        def send(client: Client, number: int) -> None:
            responses = client.exchange(*(requests[(number * 5 + n) % partitions] for n in range(5)))
            written = sum(not any(response[22:24]) for response in responses) * BATCH_BYTES / 1e6
            scene.work["MB"] += written

        scene.repeat(send, CLIENTS)
        # The page cache absorbs the first writes.
        time.sleep(scene.seconds / 2)
        measure(scene, lambda: scene.work["MB"], partitions * WARM_UP_BYTES / 1e6)

    run.__doc__ = f"Writes to {partitions:,} partitions{'' if is_paced else ' without pacing'}"
    return Row(run, {} if is_paced else {"milena.log.writeback.inflight.bytes": 0})


def reads(job: Callable[[Scene, int], None], partitions: int) -> Row:
    def run(scene: Scene) -> None:
        create_old(scene, partitions)
        job(scene, partitions)

    run.__doc__ = job.__doc__.format(f"{partitions:,} partitions")
    return Row(run, has_bucket=job is upload)


def create_old(scene: Scene, partitions: int) -> None:
    scene.create("old", partitions, segment_ms=1, remote_storage_enable="false")
    scene.client.socket.settimeout(START_TIMEOUT)
    scene.fill("old", BATCH, OLD_MEGABYTES, partitions)
    os.sync()
    # A later timestamp rolls the segments. Not every job reads an active segment.
    scene.client.call("Produce", 8, **producing("old", keyed_batch([(b"", b"")]), range(partitions)))
    scene.alter("old", segment_ms=3_600_000)
    os.sync()
    evict(scene.segments("old"))
    # Background jobs yield for 1 second after the last write.
    time.sleep(1.5)


def measure_old(scene: Scene, megabytes: Callable[[], float]) -> None:
    """Stops before the job runs out of records."""
    measure(scene, megabytes, last=OLD_MEGABYTES * 0.8)


def replay(scene: Scene, partitions: int) -> None:
    """Cold reads of {} by 1 consumer."""

    def read(client: Client, number: int) -> None:
        passes, first = divmod(number * FETCH_PARTITIONS, partitions)
        request = fetching("old", range(first, first + FETCH_PARTITIONS), 1 << 20, passes * FETCH_BATCHES)
        (response,) = client.exchange(frame("Fetch", 11, **request))
        scene.work["MB"] += len(response) / 1e6

    scene.repeat(read)
    measure_old(scene, lambda: scene.work["MB"])


def rebuild(scene: Scene, partitions: int) -> None:
    """A rebuild of {}, limited to 52 MB/s."""

    def stored() -> float:
        return sum(path.stat().st_size for path in scene.segments("old")) / 1e6

    before, moves = stored(), [{"PartitionIndex": index, "Replicas": [0, 1]} for index in range(partitions)]
    scene.client.call("AlterPartitionReassignments", 0, Topics=[{"Name": "old", "Partitions": moves}])
    measure_old(scene, lambda: stored() - before)


def scrub(scene: Scene, _partitions: int) -> None:
    """Scrubbing of {}, limited to 17 MB/s."""
    scene.alter(None, milena_log_scrub_interval_ms=1)
    measure_old(scene, lambda: counted_megabytes(scene, "scrub_verified_bytes_total"))


def upload(scene: Scene, _partitions: int) -> None:
    """Cold uploads of {}."""
    device = scene.volumes[0].stat().st_dev
    statistics = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")

    # The broker's metric counts only complete segments.
    def read() -> float:
        return int(statistics.read_text().split()[2]) * 512 / 1e6

    before = read()
    scene.alter("old", remote_storage_enable="true")
    measure_old(scene, lambda: read() - before - 1)


def run(row: Row, latency_ms: int, options: argparse.Namespace) -> float:
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir)))
        limits = {"DIRTY_MB": str(options.dirty), "READ_AHEAD_KB": str(options.read_ahead), "IOPS": "16000"}
        home = stack.enter_context(cloud_disk(root / "volume", options.rate, latency_ms, SIZE="32G", **limits))
        port = wire.free_port(30)
        http = f"127.0.0.1:{port + 20}"
        server = stack.enter_context(contextlib.closing(servers.Milena(port, 2, home, row.config)))
        server.environment = {"MILENA_HTTP_LISTEN": http}
        if row.has_bucket:
            (root / "bucket").mkdir()
            server.environment["MILENA_OBJECT_STORAGE"] = (root / "bucket").as_uri()
        server.start()
        scene = Scene(server.plain, [0], [home], options.seconds, metrics_url=f"http://{http}/metrics")
        stack.callback(scene.stopped.set)
        row.run(scene)
    scene.join()
    return scene.results["rate"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", default="", help="a regular expression that selects rows")
    parser.add_argument("--latencies", type=int, nargs="+", default=[1, 10, 50], help="in ms")
    parser.add_argument("--partitions", type=int, nargs="+", default=[4, 1000], help=f"multiples of {FETCH_PARTITIONS}")
    parser.add_argument("--rate", type=int, default=125, help="the volume's throughput in MB/s")
    parser.add_argument("--dirty", type=int, default=512, help="the limit on dirty pages in MiB")
    parser.add_argument("--read-ahead", type=int, default=128, help="the device's read_ahead_kb")
    parser.add_argument("--seconds", type=float, default=20, help="the longest measurement")
    parser.add_argument("--dir", help="where the volume's image is kept")
    options = parser.parse_args()
    pairs = [(writes(count, True), writes(count, False)) for count in options.partitions]
    jobs = [reads(job, count) for job in (replay, rebuild, scrub, upload) for count in options.partitions]
    print(f"| MB/s | {' | '.join(f'{ms} ms' for ms in options.latencies)} |\n|---{'|---' * len(options.latencies)}|")
    rates = {}
    for row in itertools.chain(*pairs, jobs):
        if re.search(options.rows, row.name):
            rates[row.name] = {ms: run(row, ms, options) for ms in options.latencies}
            print(f"| {row.name} | {' | '.join(f'{rate:.1f}' for rate in rates[row.name].values())} |", flush=True)
    missed = [
        f"{paced.name} at {ms} ms: below {MIN_SHARE:.0%} of the rate without pacing"
        for paced, unpaced in pairs
        for ms, rate in rates.get(paced.name, {}).items()
        if unpaced.name in rates and rate < MIN_SHARE * rates[unpaced.name][ms]
    ]
    sys.exit("\n".join(missed) or 0)


main()
