"""A user's SCRAM-SHA-256 and SCRAM-SHA-512 credentials are separate, as in Kafka."""

import hashlib
import hmac
import struct
from base64 import b64decode, b64encode

import pytest

from harness import wait, wire

HANDSHAKE, AUTHENTICATE, DESCRIBE_CREDENTIALS, ALTER_CREDENTIALS = 17, 36, 50, 51
RESOURCE_NOT_FOUND = 91
# Kafka's type code for each hash size.
TYPES = {256: 1, 512: 2}
USER = b"ann"
pytestmark = pytest.mark.own_broker


def compact(data):
    return bytes([len(data) + 1]) + data


def array(*items):
    """A compact array of structs without tagged fields."""
    return bytes([len(items) + 1]) + b"".join(item + b"\0" for item in items)


def ask_flexible(address, api, body):
    """Sends version 0 of a flexible API, and returns the response body from after the throttle time."""
    with wire.Connection(address) as connection:
        return connection.ask(api, 0, b"\0" + body + b"\0")[5:]


def alter(address, bits, password=None, iterations=4096):
    """Sets one credential, or deletes it if there is no password. Returns the error code."""
    target = compact(USER) + bytes([TYPES[bits]])
    if password is None:
        body = array(target) + array()
    else:
        salted = hashlib.pbkdf2_hmac(f"sha{bits}", password, b"salt", iterations)
        body = array() + array(target + struct.pack(">i", iterations) + compact(b"salt") + compact(salted))
    return struct.unpack_from(">h", ask_flexible(address, ALTER_CREDENTIALS, body), 1 + len(compact(USER)))[0]


def describe(address):
    """Returns the user's iteration count by mechanism type."""
    response = ask_flexible(address, DESCRIBE_CREDENTIALS, array(compact(USER)))
    result = response.partition(compact(USER))[2]
    if struct.unpack_from(">h", result)[0] == RESOURCE_NOT_FOUND:
        return {}
    return dict(struct.unpack_from(">bi", result, 4 + 6 * index) for index in range(result[3] - 1))


def authenticate(connection, message):
    """Returns the server's SASL message, or None if authentication failed."""
    response = connection.ask(AUTHENTICATE, 0, struct.pack(">i", len(message)) + message)
    code, size = struct.unpack_from(">hh", response)
    return None if code else response[8 + max(size, 0) :]


def is_accepted(address, mechanism, password):
    with wire.Connection(address) as connection:
        assert connection.ask(HANDSHAKE, 1, wire.string(mechanism))[:2] == b"\0\0"
        if mechanism == "PLAIN":
            return authenticate(connection, b"\0%s\0%s" % (USER, password)) is not None
        digest, first = f"sha{mechanism[-3:]}", b"n=%s,r=nonce" % USER
        challenge = authenticate(connection, b"n,," + first)
        nonce, salt, iterations = (field[2:] for field in challenge.split(b","))
        salted = hashlib.pbkdf2_hmac(digest, password, b64decode(salt), int(iterations))
        key, last = hmac.digest(salted, b"Client Key", digest), b"c=biws,r=" + nonce
        signature = hmac.digest(hashlib.new(digest, key).digest(), b",".join([first, challenge, last]), digest)
        proof = bytes(one ^ other for one, other in zip(key, signature))
        return authenticate(connection, last + b",p=" + b64encode(proof)) is not None


def test_each_mechanism_is_set_kept_and_deleted_separately(start_broker):
    port = wait.free_ports(2)
    admin, sasl = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
    mechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"]
    listeners = f"PLAINTEXT://{admin},SASL_PLAINTEXT://{sasl}"
    broker = start_broker(port=port, config={"listeners": listeners, "sasl.enabled.mechanisms": ",".join(mechanisms)})

    def accepted():
        wait.until(lambda: wait.answers(sasl), "the SASL listener")
        return [[one for one in (b"one", b"two") if is_accepted(sasl, mechanism, one)] for mechanism in mechanisms]

    assert alter(admin, 256, b"one") == 0
    assert (describe(admin), accepted()) == ({1: 4096}, [[b"one"], [], [b"one"]])
    assert alter(admin, 512, b"two", iterations=8192) == 0
    broker.restart()
    assert (describe(admin), accepted()) == ({1: 4096, 2: 8192}, [[b"one"], [b"two"], [b"one", b"two"]])
    assert [alter(admin, 256), alter(admin, 256)] == [0, RESOURCE_NOT_FOUND]
    assert (describe(admin), accepted()) == ({2: 8192}, [[], [b"two"], [b"two"]])
    assert alter(admin, 512) == 0
    assert (describe(admin), accepted()) == ({}, [[], [], []])
