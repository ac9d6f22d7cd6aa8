"""Cold reads from a bucket over a rate-limited link, so that the bucket is the bottleneck instead of the CPUs.

tests/bench/run --module harness.cold_reads [--gb 1] [--link 200]; needs root and iproute2."""

import argparse
import ctypes
import subprocess

from . import client, tiering

CLONE_NEWNET = 0x40000000


def enter_own_network():
    """Moves this process into a new network namespace, so that the rate limit affects nothing else."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        raise SystemExit("failed to create a network namespace; run this as root")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def limit_answers(port, megabytes):
    for command in (
        "qdisc add dev lo root handle 1: htb",
        f"class add dev lo parent 1: classid 1:1 htb rate {8 * megabytes}mbit burst 1m cburst 1m quantum 65536",
        f"filter add dev lo parent 1: protocol ip u32 match ip sport {port} 0xffff flowid 1:1",
    ):
        subprocess.run(["tc", *command.split()], check=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gb", type=float, default=1, help="GB that are read")
    parser.add_argument("--link", type=int, default=200, help="MB/s from the bucket")
    asked = parser.parse_args()
    total = int(asked.gb * tiering.GB)
    client.build()
    # Start MinIO once so that it gets installed. The new network namespace below has no internet access.
    tiering.buckets.Minio().close()
    enter_own_network()
    minio = tiering.buckets.Minio()
    try:
        topic = tiering.produce(minio, "cold", total, True)["topic"]
        limit_answers(minio.address.rpartition(":")[2], asked.link)
        tiering.cold_reads(minio, "cold", topic, total)
        tiering.own_reads(minio, "cold", total)
    finally:
        minio.close()


if __name__ == "__main__":
    main()
