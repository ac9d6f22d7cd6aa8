"""Prints the brokers whose metadata lacks a topic: `unaware.py TOPIC_ID HOST…`.

Uses raw sockets, because client libraries choose which broker to ask.
"""
import socket
import struct
import sys
import uuid

# Metadata v12 without a client id, for all topics.
REQUEST = struct.pack(">hhih", 3, 12, 0, -1) + bytes(5)

topic_id, *hosts = sys.argv[1:]
for host in hosts:
    try:
        with socket.create_connection((host, 9092), timeout=5) as connection, connection.makefile("rb") as answer:
            connection.sendall(struct.pack(">i", len(REQUEST)) + REQUEST)
            if uuid.UUID(topic_id).bytes not in answer.read(int.from_bytes(answer.read(4), "big")):
                print(host)
    except OSError as error:
        print(f"{host}: {error}")
