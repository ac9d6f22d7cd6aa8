"""Measures authentications per second and their cost for MILENA_BROKER: `tests/bench/logins.py [SECONDS]`.

Each authentication uses a new TLS 1.3 connection without resumption. Compare the broker's CPU time rather than the
rate, because the clients share the machine with the broker.
"""

import base64
import hashlib
import hmac
import multiprocessing
import os
import socket
import ssl
import struct
import sys
import tempfile
import time
from pathlib import Path

os.environ.setdefault("MILENA_TEST_PATIENCE", "60")
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients"))
from harness.secured import PASSWORD, WAYS, Secured  # noqa: E402

from harness.wire import string  # noqa: E402

HANDSHAKE, AUTHENTICATE, API_VERSIONS = 17, 36, 18
PROCESSES = 3
SALTED = {}


def ask(connection, api, version, body):
    head = struct.pack(">hhi", api, version, 1) + string("bench")
    connection.sendall(struct.pack(">i", len(head + body)) + head + body)
    reader = connection.makefile("rb")
    (size,) = struct.unpack(">i", reader.read(4))
    return reader.read(size)[4:]


def prove(connection, message):
    """Sends SaslAuthenticate v0 and returns the broker's SASL bytes."""
    answer = ask(connection, AUTHENTICATE, 0, struct.pack(">i", len(message)) + message)
    code, told = struct.unpack_from(">hh", answer)
    assert code == 0, answer
    return answer[4 + max(told, 0) + 4 :]


def scram(connection, mechanism):
    digest = "sha" + mechanism.rsplit("-", 1)[1]
    bare = "n=alice,r=client"
    first = prove(connection, f"n,,{bare}".encode()).decode()
    nonce, salt, iterations = (part.split("=", 1)[1] for part in first.split(","))
    if salt not in SALTED:
        SALTED[salt] = hashlib.pbkdf2_hmac(digest, PASSWORD.encode(), base64.b64decode(salt), int(iterations))
    key = hmac.digest(SALTED[salt], b"Client Key", digest)
    last = f"c=biws,r={nonce}"
    signature = hmac.digest(hashlib.new(digest, key).digest(), f"{bare},{first},{last}".encode(), digest)
    proof = base64.b64encode(bytes(one ^ other for one, other in zip(key, signature))).decode()
    prove(connection, f"{last},p={proof}".encode())


def log_in(address, context, way, token):
    host, port = address.split(":")
    with socket.create_connection(("127.0.0.1", int(port))) as tcp:
        tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with context.wrap_socket(tcp, server_hostname=host) as connection:
            mechanism = WAYS.get(way)
            if mechanism:
                ask(connection, HANDSHAKE, 1, string(mechanism))
            if way == "plain":
                prove(connection, f"\0alice\0{PASSWORD}".encode())
            elif way == "oauth":
                prove(connection, f"n,,\x01auth=Bearer {token}\x01\x01".encode())
            elif mechanism:
                scram(connection, mechanism)
            ask(connection, API_VERSIONS, 0, b"")


def worker(address, login, way, token, end, counts):
    context = ssl.create_default_context(cafile=login.ca)
    if login.certificate:
        context.load_cert_chain(login.certificate, login.key)
    done = 0
    while time.monotonic() < end:
        log_in(address, context, way, token)
        done += 1
    counts.put(done)


def read_cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main(seconds):
    with tempfile.TemporaryDirectory() as folder:
        scene = Secured(Path(folder))
        pid = scene.broker.process.pid
        print(f"{'way':15} {'logins/s':>9} {'broker ms each':>15}")
        for way in WAYS:
            counts, before, end = multiprocessing.Queue(), read_cpu_seconds(pid), time.monotonic() + seconds
            arguments = (scene.address(way), scene.login(way), way, scene.token.read_text(), end, counts)
            workers = [multiprocessing.Process(target=worker, args=arguments) for _ in range(PROCESSES)]
            for one in workers:
                one.start()
            done = sum(counts.get() for _ in workers)
            for one in workers:
                one.join()
            cost = (read_cpu_seconds(pid) - before) / done * 1000
            print(f"{way:15} {done / seconds:9.0f} {cost:15.2f}")
        scene.close()


if __name__ == "__main__":
    main(float(sys.argv[1]) if len(sys.argv) > 1 else 10)
