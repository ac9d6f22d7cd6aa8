"""What all clients share: addresses, the record format, and the recording of operations."""

import itertools
import json
import time
import urllib.request
import uuid
import zlib

PASSWORD = "only-for-tests"
# Seconds after which a client retries a request, and after which it gives up on an operation.
REQUEST_TIMEOUT, TIMEOUT = 5, 20
# Seconds between a client's operations.
PAUSE = 2
GROUPS = ("classic", "consumer")


def partitions(topic):
    return range({"events": 3, "ledger": 2, "derived": 2}.get(topic, 1))


def checksum(value):
    return None if value is None else zlib.crc32(value)


def identify(offset, headers, value):
    """Returns a record as the history has it. The ID is in a header, because a tombstone has no value."""
    return [offset, dict(headers or []).get("id", b"").decode(errors="replace"), checksum(value)]


def identify_message(message):
    return identify(message.offset(), message.headers(), message.value())


def ticks(limit=None):
    """Counts at the clients' pace."""
    for tick in itertools.islice(itertools.count(), limit):
        time.sleep(PAUSE)
        yield tick


class Session:
    """One instance of a client, from its start to its first error."""

    def __init__(self, history, namespace, cluster, client):
        self.history, self.namespace, self.cluster, self.client = history, namespace, cluster, client
        self.host = f"{cluster}-bootstrap.{namespace}.svc.cluster.local."
        self.bootstrap, self.name = f"{self.host}:9092", f"{client}.{uuid.uuid4().hex[:8]}"
        self._numbers = itertools.count()

    def new_id(self):
        return f"{self.name}.{next(self._numbers)}"

    def record(self, kind, **fields):
        self.history.record(kind, client=self.client, **fields)

    def new_record(self, topic, partition, key=None, prefix=b"", tombstone=False, **fields):
        """Records a send, and returns the keyword arguments that every library takes for it."""
        name = self.new_id()
        value = None if tombstone else prefix + name.encode().ljust(100)
        self.record(
            "send",
            id=name,
            session=self.name,
            topic=topic,
            partition=partition,
            key=key,
            checksum=checksum(value),
            **fields,
        )
        return {
            "topic": topic,
            "partition": partition,
            "key": key and key.encode(),
            "value": value,
            "headers": [("id", name.encode())],
        }

    def acknowledge(self, record, offset):
        self.record("ack", id=record["headers"][0][1].decode(), offset=None if offset is None or offset < 0 else offset)

    def librdkafka(self, **config):
        """Returns a librdkafka config. Underscores in the keys stand for dots."""
        defaults = {
            "bootstrap_servers": self.bootstrap,
            "client_id": self.client,
            "broker_address_family": "v4",
            "reconnect_backoff_max_ms": 1000,
            "socket_connection_setup_timeout_ms": REQUEST_TIMEOUT * 1000,
            "socket_timeout_ms": 2 * REQUEST_TIMEOUT * 1000,
            "topic_metadata_refresh_interval_ms": 10_000,
        }
        return {key.replace("_", "."): value for key, value in (defaults | config).items()} | {"log_level": 2}

    def registry(self, path, body=None, method=None):
        data, headers = body and json.dumps(body).encode(), {"Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{self.host[:-1]}:8081/{path}", data, headers, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT) as response:
            return json.load(response)
