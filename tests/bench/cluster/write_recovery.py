"""Measures when each of many topics accepts acks=all writes again: `write_recovery.py TOPICS PREFIX ADDRESS...`.

Connects to the brokers, prints `ready`, and waits for a line of input. Then produces one record to each topic
(`PREFIX0000` and so on) and prints `TIME COUNT` whenever some succeed, using the system-wide monotonic clock. Uses
raw sockets, because a client library would spend its time on the metadata of 5,000 topics.

Real clients wait for a leader before they send. Sending to all topics would instead load the brokers with thousands of
rejected records 10 times per second. So this driver splits the topics into groups, probes a few topics of each group,
and writes to the rest of the group only after a probe succeeds.
"""
import os
import socket
import struct
import sys
import threading
import time

# The topics are split into groups of this size. Each group of topics has its own connections and Produce
# requests.
GROUP = 125
# Number of topics that each attempt probes, out of a group of `GROUP` topics. The rest are written only after
# a probe succeeds. Each attempt probes different topics.
PROBED_TOPICS = 8
# Seconds between attempts. This is half of Kafka's default `retry.backoff.ms`, because this driver needs two
# requests where a real client needs one: a probe for a few topics, and then a request for the rest.
PAUSE = 0.05
# Produce timeout in seconds.
PATIENCE = 2
PORT = 9092


def table():
    """CRC-32C."""
    for value in range(256):
        for _ in range(8):
            value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
        yield value


TABLE = list(table())


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def batch():
    """Builds a batch with one record and no producer ID (KIP-98)."""
    value = b"again"
    record = b"\0\0\0\1" + bytes([len(value) * 2]) + value + b"\0"
    now = int(time.time() * 1000)
    body = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + bytes([len(record) * 2]) + record
    rest = struct.pack(">ibI", -1, 2, crc32c(body)) + body
    return struct.pack(">qi", 0, len(rest)) + rest


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


def produce(entries):
    """Builds a Produce v3 request from encoded topic entries."""
    body = struct.pack(">hhih", 0, 3, 7, -1) + struct.pack(">hhii", -1, -1, PATIENCE * 1000, len(entries))
    body += b"".join(entries)
    return struct.pack(">i", len(body)) + body


def read(stream, count):
    data = stream.recv(count)
    while len(data) < count:
        data += stream.recv(count - len(data)) or sys.exit("a broker has closed the connection")
    return data


def taken(answer):
    """Yields the topics in a response whose record was accepted."""
    (count,), at = struct.unpack_from(">i", answer, 4), 8
    for _ in range(count):
        (length,) = struct.unpack_from(">h", answer, at)
        topic, at = answer[at + 2:at + 2 + length].decode(), at + 2 + length
        _, _, error = struct.unpack_from(">iih", answer, at)
        at += 4 + 4 + 2 + 8 + 8
        if error == 0:
            yield topic


def ask(stream, pending, topics):
    """Produces a record to each of `topics`. Removes the successful topics from `pending`, and returns their number."""
    stream.sendall(produce([entry for topic in topics if (entry := pending.get(topic))]))
    (length,) = struct.unpack(">i", read(stream, 4))
    done = [topic for topic in taken(read(stream, length)) if pending.pop(topic, None)]
    if done:
        os.write(1, b"%.4f %d\n" % (time.monotonic(), len(done)))
    return len(done)


def write(stream, pending):
    """Produces to one broker until `pending`, which is shared with other threads, is empty."""
    turn = 0
    while topics := list(pending):
        step = -(-len(topics) // PROBED_TOPICS)
        found = ask(stream, pending, topics[turn % step::step])
        turn += 1
        while found and pending:
            found = ask(stream, pending, list(pending))
        time.sleep(PAUSE)


def main(count, prefix, *addresses):
    topics = [f"{prefix}{number:04d}" for number in range(int(count))]
    records = batch()
    partition = struct.pack(">iii", 1, 0, len(records)) + records
    entries = [(topic, text(topic) + partition) for topic in topics]
    groups = [dict(entries[at:at + GROUP]) for at in range(0, len(entries), GROUP)]
    streams = [(socket.create_connection((address, PORT)), group) for group in groups for address in addresses]
    print("ready", flush=True)
    sys.stdin.readline()
    threads = [threading.Thread(target=write, args=stream, daemon=True) for stream in streams]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


main(*sys.argv[1:])
