"""A proxy that makes a real broker behave like a hosted Kafka service, by rewriting its responses."""

import contextlib
import socket
import socketserver
import struct
import threading

from . import messages


def read_frame(stream):
    size = stream.read(4)
    if len(size) < 4:
        raise ConnectionError("closed")
    return stream.read(int.from_bytes(size, "big"))


class SourceProxy(socketserver.ThreadingTCPServer):
    """Proxies one broker. Each keyword names an API and a function that edits its decoded response in place."""

    daemon_threads = True

    def __init__(self, broker, **edits):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.broker, self.port = broker, self.server_address[1]
        self.bootstrap = f"127.0.0.1:{self.port}"
        edits = {"Metadata": self._advertise, **edits}
        self.edits = {messages.definitions()[f"{api}Request"]["apiKey"]: (api, edit) for api, edit in edits.items()}

    def __enter__(self):
        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def _advertise(self, response):
        for broker in response["Brokers"]:
            broker.update(Host="127.0.0.1", Port=self.port)

    def rewrite_request(self, request):
        return request

    def rewrite(self, request, response):
        key, version = struct.unpack_from(">hh", request)
        if key not in self.edits:
            return response
        api, edit = self.edits[key]
        codec = messages.Codec(f"{api}Response", version)
        header = 5 if codec.is_flexible and api != "ApiVersions" else 4
        message = codec.decode(response[header:])
        edit(message)
        return response[:header] + codec.encode(message)


class Forwarder(socketserver.StreamRequestHandler):
    def handle(self):
        address = ("127.0.0.1", self.server.broker.port)
        with contextlib.suppress(OSError), socket.create_connection(address) as broker, broker.makefile("rb") as stream:
            while True:
                request = self.server.rewrite_request(read_frame(self.rfile))
                broker.sendall(struct.pack(">i", len(request)) + request)
                response = self.server.rewrite(request, read_frame(stream))
                self.wfile.write(struct.pack(">i", len(response)) + response)
