"""Measures produce latency with and without a running scan for MILENA_BROKER: `tests/bench/scrub.py [MB] [SECONDS]`.

One broker has MB megabytes in closed segments. A client sends 1 KB to another topic every 2 ms. The scan is turned on
and off 3 times for SECONDS each, so that noise affects both results alike.
"""

import contextlib
import os
import re
import statistics
import sys
import time
import urllib.request
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients"))
from harness.broker import Broker  # noqa: E402
from harness.cli import milena  # noqa: E402

from harness import wait, wire  # noqa: E402

ROUNDS = 3


def verified_bytes(http):
    with urllib.request.urlopen(f"http://{http}/metrics") as response:
        return int(re.search(rb"(?m)^milena_scrub_verified_bytes_total (\d+)", response.read())[1])


def latencies_ms(connection, seconds):
    batch, end = wire.batch([bytes(1000)]), time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        assert connection.produce("live", 0, batch)[0] == 0
        yield (time.monotonic() - began) * 1000
        time.sleep(0.002)


def main(megabytes=1000, seconds=10):
    http = f"127.0.0.1:{wait.free_ports()}"
    samples, scanned = {0: [], 1: []}, {0: 0, 1: 0}
    with contextlib.closing(Broker(arguments=["--http-listen", http])) as broker:
        broker.start()
        configs = ["--set", "segment.bytes=16777216", "--set", "retention.ms=-1"]
        milena("-b", broker.bootstrap, "topics", "create", "old", "live", *configs)
        with wire.Connection(broker.bootstrap) as connection:
            batch = wire.batch([os.urandom(100_000)])
            for _ in range(megabytes * 10):
                assert connection.produce("old", 0, batch)[0] == 0
            for path in broker.segments("old"):
                with path.open() as file:
                    os.fsync(file)
            for interval in [0, 1] * ROUNDS:
                milena("-b", broker.bootstrap, "configs", "set", "brokers", f"milena.log.scrub.interval.ms={interval}")
                time.sleep(2)
                before = verified_bytes(http)
                samples[interval] += latencies_ms(connection, seconds)
                scanned[interval] += verified_bytes(http) - before
    for interval, values in samples.items():
        cuts, rate = statistics.quantiles(values, n=1000), scanned[interval] / ROUNDS / seconds / 1e6
        print(f"scan at {rate:4.1f} MB/s: p50 {cuts[499]:.2f} ms, p99 {cuts[989]:.2f} ms, p99.9 {cuts[998]:.2f} ms")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
