"""Every client reads every other client's records, from one log per codec that mixes all clients and magic values."""

import pytest

from harness.clients import CLIENTS
from harness.records import Record, contents

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
# One xdist worker runs all tests in this file, so that the topics they share are written only once.
pytestmark = [pytest.mark.long, pytest.mark.xdist_group("cross")]


def able(client, codec):
    return codec == "none" or codec in client.can


@pytest.fixture(scope="module")
def logs(broker):
    """Maps each codec to (topic, records). Every client that supports the codec has written 5 records."""
    from conftest import Admin

    admin, written = Admin(broker.bootstrap), {}
    for codec in CODECS:
        topic = admin.create(f"cross-{codec}-{id(written)}")
        everything = []
        for client in CLIENTS:
            if able(client, codec):
                records = [Record(f"{client.name} {i} ".encode() * 20, key=b"k%d" % i) for i in range(5)]
                client.produce(broker.bootstrap, topic, records, codec=codec)
                everything += records
        written[codec] = (topic, everything)
    return written


@pytest.mark.feature("cross")
def test_reads_what_the_others_wrote(client, broker, logs):
    for codec, (topic, written) in logs.items():
        if able(client, codec):
            read = client.consume(broker.bootstrap, topic, count=len(written))
            assert contents(read, "key", "value") == contents(written, "key", "value"), codec
