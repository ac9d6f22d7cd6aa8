"""Prints each server's certificate as JSON, or null if it does not respond: `shown.py PORT HOST…`."""
import json
import ssl
import sys


def certificate(host, port):
    try:
        return ssl.get_server_certificate((host, port), timeout=5).strip()
    except OSError:
        return None


port, *hosts = sys.argv[1:]
print(json.dumps([certificate(host, port) for host in hosts]))
