"""Connects to Services by name and prints those that do not route to a pod yet: `reach.py NAME ADDRESS PORT…`."""
import socket
import sys

arguments = sys.argv[1:]
for name, address, port in zip(arguments[::3], arguments[1::3], arguments[2::3], strict=True):
    try:
        # For a few seconds DNS may serve a cached negative response, or the address of a deleted Service.
        found = {one[4][0] for one in socket.getaddrinfo(name, port)}
        if address not in found:
            raise OSError(f"its cluster IP is {address}, but DNS returns {found}")
        socket.create_connection((address, port), timeout=2).close()
    except OSError as error:
        print(f"{name}:{port}: {error}")
