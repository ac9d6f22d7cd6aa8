"""Opens many connections to a broker from child processes, to stay within the file descriptor limit.

`python -m harness.crowd HOST:PORT COUNT [TOPIC]` opens COUNT connections. Each sends one ApiVersions request or,
with TOPIC, fetches all of partition 0 without reading the response. It then prints `ready` and holds the
connections until standard input closes.
"""

import contextlib
import resource
import socket
import struct
import subprocess
import sys
from pathlib import Path

from . import wire

FETCH, VERSION = 1, 4
# Connections per process.
SHARE = 2500
# Keep the client's receive buffer small, because that memory is not the broker's.
RECEIVE_BUFFER = 4096


@contextlib.contextmanager
def crowd(bootstrap, count, topic=None):
    """Holds `count` connections open for the duration of the block."""
    processes = []
    try:
        for begin in range(0, count, SHARE):
            command = [sys.executable, "-m", "harness.crowd", bootstrap, str(min(SHARE, count - begin))]
            command += [topic] if topic else []
            processes.append(
                subprocess.Popen(
                    command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=Path(__file__).resolve().parents[1]
                )
            )
        for process in processes:
            if process.stdout.readline().strip() != b"ready":
                raise RuntimeError(f"{process.args}: the connections could not all be opened")
        yield
    finally:
        for process in processes:
            process.stdin.close()
            process.wait(60)
            process.stdout.close()


def everything(topic):
    """Builds a Fetch body for all of partition 0, with the largest size limits."""
    most = 2**31 - 1
    body = struct.pack(">iiiib", -1, 100, 1, most, 0) + struct.pack(">ih", 1, len(topic)) + topic.encode()
    return body + struct.pack(">iiqi", 1, 0, 0, most)


def hold(bootstrap, count, topic):
    """Opens the connections, prints `ready`, and waits for standard input to close."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    host, port = bootstrap.rsplit(":", 1)
    held = []
    for _ in range(count):
        sock = socket.socket()
        if topic:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER)
        sock.settimeout(60)
        sock.connect((host, int(port)))
        if topic:
            wire.send(sock, FETCH, VERSION, everything(topic))
        else:
            wire.ask(sock, wire.API_VERSIONS, 0)
        held.append(sock)
    print("ready", flush=True)
    sys.stdin.buffer.read()


if __name__ == "__main__":
    hold(sys.argv[1], int(sys.argv[2]), sys.argv[3] if len(sys.argv) > 3 else None)
