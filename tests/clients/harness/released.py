"""Data directories written by released brokers: `released/<format>-<killed or stopped>.tar.xz`.

`python -m harness.released FOLDER` writes the archives for the format of the released binary in MILENA_BROKER.
"""

import json
import re
import shutil
import sys
import tarfile
from pathlib import Path

from .broker import Broker
from .clients import BY_NAME
from .records import Record

ARCHIVES = Path(__file__).resolve().parents[1] / "released"
BROKERS = ["--brokers", "3"]
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
PARTITIONS = 3
GROUP, COMMITTED = "readers", 17


def unpack(archive, folder):
    """Unpacks data directories, and makes them belong to `folder/bucket` if they have a bucket.

    Removes the inode numbers that the brokers recorded, or they would treat the directories as restored backups.
    """
    shutil.unpack_archive(archive, folder)
    for path in folder.rglob("log-generation"):
        path.write_text(re.sub(r"(?m)^inode=.*\n", "", path.read_text()))
    for path in folder.rglob("object-storage"):
        path.write_text(json.dumps([f"file://{folder}/bucket", *json.loads(path.read_text())[1:]]))


def orders():
    """Returns the records of `orders`, which are large enough to fill several segments."""
    return [
        Record(f"{codec}-{i}-".encode() + b"." * 9000, b"k%d" % i, (("n", b"%d" % i),), 1_767_225_600_000 + i, i % 3)
        for codec in CODECS
        for i in range(240)
    ]


def states():
    return [Record(f"{codec}-{i}".encode(), b"key%d" % (i % 20)) for codec in CODECS for i in range(60)]


def write(admin):
    """Writes the test data: a topic with every codec, a compacted topic, a committed offset and a deleted topic."""
    settings = {"segment.bytes": "1048576", "retention.ms": "-1", "min.insync.replicas": "2"}
    admin.call("create_topic", topic="orders", partitions=PARTITIONS, replicas=3, config=settings)
    admin.call("create_topic", topic="States.v1", partitions=1, replicas=3, config={"cleanup.policy": "compact"})
    admin.call("create_topic", topic="gone", partitions=1, replicas=1, config={})
    for topic, records in (("orders", orders()), ("States.v1", states())):
        for codec in CODECS:
            of_codec = [record for record in records if record.value.startswith(f"{codec}-".encode())]
            admin.produce(topic, of_codec, codec=codec, acks="all", idempotent=True)
    admin.commit(GROUP, "orders", 0, COMMITTED)
    admin.call("delete_topic", topic="gone")


def main(folder):
    from conftest import Admin

    for ends in ("stopped", "killed"):
        broker = Broker(arguments=BROKERS)
        broker.start()
        write(Admin(broker.bootstrap))
        for client in BY_NAME.values():
            client.close()
        broker.kill() if ends == "killed" else broker.stop()
        folder.mkdir(parents=True, exist_ok=True)
        with tarfile.open(folder / f"1-{ends}.tar.xz", "w:xz") as archive:
            archive.add(broker.data_dir, ".")
        broker.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
