"""What all clients share: addresses, the record format, and the recording of operations."""

import base64
import itertools
import json
import ssl
import time
import urllib.request
import uuid
import zlib
from pathlib import Path

PASSWORD = "only-for-tests"
# Seconds after which a client retries a request, and after which it gives up on an operation.
REQUEST_TIMEOUT, TIMEOUT = 5, 20
# Seconds between a client's operations.
PAUSE = 2
GROUPS = ("classic", "consumer", "java")
BULK_TOPIC, MIRRORED_BULK_TOPIC = "orders", "mirrored-orders"
MIRRORED_TOPICS = ("mirrored", MIRRORED_BULK_TOPIC)
PARTITIONS = {
    "events": 3,
    "counted": 3,
    "ledger": 2,
    "derived": 2,
    "mirrored": 2,
    MIRRORED_BULK_TOPIC: 3,
    BULK_TOPIC: 6,
    "bystander": 6,
    "neighbor": 32,
    "wide": 260,
}


def partitions(topic):
    return range(PARTITIONS.get(topic, 1))


def credentials_folder(history):
    return history.path.with_name("credentials")


def short_transactions_flag(history):
    """Returns the file that exists during a failback, which waits for long transactions."""
    return history.path.with_name("short-transactions")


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

    def __init__(self, history, cluster, client, profile="admin"):
        self.history, self.cluster, self.client = history, cluster, client
        self.profile = json.loads((credentials_folder(history) / f"{cluster}.json").read_text())[profile]
        self.bootstrap, self.name = self.profile["bootstrap"], f"{client}.{uuid.uuid4().hex[:8]}"
        self.user = self.profile.get("user")
        self.password = self.user and Path(self.profile["password"]).read_text()
        self._numbers, self._last_event = itertools.count(), time.monotonic()

    def is_locked_out(self):
        """Returns whether the session hangs with a replaced password. librdkafka then blocks in a commit or a close."""
        is_silent = time.monotonic() - self._last_event > 3 * TIMEOUT
        return is_silent and self.user and self.password != Path(self.profile["password"]).read_text()

    def spawn(self, client, profile):
        return Session(self.history, self.cluster, client, profile)

    def broker_address(self, broker):
        return self.bootstrap.replace("-bootstrap.", f"-broker-{broker}.")

    def new_id(self):
        return f"{self.name}.{next(self._numbers)}"

    def record(self, kind, **fields):
        self._last_event = time.monotonic()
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

    def security(self):
        """Returns the security properties of librdkafka and the command line."""
        if self.user:
            login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": self.user, "sasl.password": self.password}
            return {"security.protocol": "SASL_SSL", "ssl.ca.location": self.profile["ca"], **login}
        if pem := self.profile.get("pem"):
            login = {"ssl.certificate.location": pem, "ssl.key.location": pem}
            return {"security.protocol": "SSL", "ssl.ca.location": self.profile["ca"], **login}
        return {}

    def tls(self):
        context = ssl.create_default_context(cafile=self.profile["ca"])
        if pem := self.profile.get("pem"):
            context.load_cert_chain(pem)
        return context

    def python(self):
        """Returns the connection options of kafka-python and aiokafka."""
        options = {"bootstrap_servers": self.bootstrap, "security_protocol": "SSL", "ssl_context": self.tls()}
        if self.user:
            options |= {"security_protocol": "SASL_SSL", "sasl_mechanism": "SCRAM-SHA-512"}
            options |= {"sasl_plain_username": self.user, "sasl_plain_password": self.password}
        return options

    def librdkafka(self, **config):
        """Returns a librdkafka config. Underscores in the keys stand for dots."""
        defaults = {
            **self.security(),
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
        headers["Authorization"] = "Basic " + base64.b64encode(f"{self.user}:{self.password}".encode()).decode()
        url = f"https://{self.bootstrap.partition(':')[0]}:8081/{path}"
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls())
        )
        with opener.open(urllib.request.Request(url, data, headers, method=method), timeout=TIMEOUT) as response:
            return json.load(response)
