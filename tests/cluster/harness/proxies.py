"""HTTP proxies that inject faults between pods and the API server or the bucket.

The calling process must run in the network namespace of an IPv4 test cluster.
"""
import base64
import contextlib
import http.client
import http.server
import json
import socket
import ssl
import threading
import time
from dataclasses import dataclass

from harness import cuts, machine

HOST, POD_NETWORK, API_SERVICE, API_PORT = "10.99.0.1", "10.98.0.0/16", "10.96.0.1", 6443
# Time for pods to reconnect through the proxy, and to receive what a healed fault has held back.
SWITCH_SECONDS = 3
FRAMING_HEADERS = ("content-length", "transfer-encoding", "connection")


@dataclass
class Request:
    method: str
    path: str
    headers: dict
    body: bytes

    @property
    def is_write(self):
        return self.method not in ("GET", "HEAD")

    @property
    def pod(self):
        """The name of the pod whose ServiceAccount token the request has."""
        claims = self.headers["authorization"].split(".")[1]
        return json.loads(base64.urlsafe_b64decode(claims + "=="))["kubernetes.io"]["pod"]["name"]


class Fault:
    """Affects the requests that `selects` accepts. Raising a ConnectionError closes the client's connection."""

    def __init__(self, selects):
        self.selects, self.hits, self.healed = selects, 0, threading.Event()

    def before(self, request):
        """Runs before a request is forwarded. May return a status and a body to respond with instead."""

    def after(self, request):
        """Runs when the server has responded, before the client gets the response."""

    def on_event(self):
        """Runs before each watch event. May return a last event that replaces it and ends the watch."""


class Proxy(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, port, connect, tls=None):
        super().__init__((HOST, port), Handler)
        self.connect, self.faults, self.requests = connect, (), 0
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_bind(self):
        """Binds without the base class's reverse DNS lookup."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    @contextlib.contextmanager
    def injecting(self, fault):
        self.faults = (*self.faults, fault)
        try:
            yield fault
        finally:
            self.faults = tuple(other for other in self.faults if other is not fault)
            fault.healed.set()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    # Seconds after which an idle connection is closed, because its pod may be gone.
    timeout = 600

    def handle(self):
        self.upstream = self.server.connect()
        with contextlib.closing(self.upstream), contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def faults(self, request):
        return [fault for fault in self.server.faults if fault.selects(request)]

    def forward(self):
        headers = {name.lower(): value for name, value in self.headers.items() if name.lower() != "accept-encoding"}
        length = int(headers.get("content-length", 0))
        request = Request(self.command, self.path, headers, self.rfile.read(length))
        if len(request.body) < length:
            raise ConnectionResetError
        self.server.requests += 1
        for fault in self.faults(request):
            if rejection := fault.before(request):
                status, body = rejection
                self.respond(status, [("retry-after", 1), ("content-length", len(body))], body)
                return
        self.upstream.request(request.method, request.path, request.body or None, headers)
        response = self.upstream.getresponse()
        for fault in self.faults(request):
            fault.after(request)
        headers = [header for header in response.getheaders() if header[0].lower() not in FRAMING_HEADERS]
        if "watch=true" in request.path and response.status == 200:
            self.respond(200, [*headers, ("transfer-encoding", "chunked")], b"")
            self.stream(request, response)
        else:
            body = response.read()
            length = response.getheader("content-length", len(body))
            self.respond(response.status, [*headers, ("content-length", length)], body)

    do_GET = do_HEAD = do_PUT = do_POST = do_PATCH = do_DELETE = forward

    def respond(self, status, headers, body):
        lines = [f"HTTP/1.1 {status} -", *(f"{name}: {value}" for name, value in headers), "", ""]
        self.wfile.write("\r\n".join(lines).encode() + (b"" if self.command == "HEAD" else body))

    def stream(self, request, response):
        last = None
        read = response.readline if "json" in response.getheader("content-type") else response.read1
        while not last and (event := read()):
            for fault in self.faults(request):
                last = last or fault.on_event()
            self.wfile.write(b"%x\r\n%s\r\n" % (len(last or event), last or event))
        self.wfile.write(b"0\r\n\r\n")
        if not response.isclosed():
            self.upstream.close()

    def log_message(self, *_):
        pass


def for_bucket(minio):
    return Proxy(minio.port + 1, lambda: http.client.HTTPConnection(minio.host, minio.port))


class ApiProxy(Proxy):
    """Carries the pods' API requests from the first fault until `bypass`. Kubelets and kubectl are not affected.

    It stays out of the path at other times, because on a busy machine it would delay Lease renewals.
    """

    port, is_in_path = 16443, False

    def __init__(self):
        pki = machine.STATE / "pki"
        server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        server.load_cert_chain(pki / "api.crt", pki / "api.key")
        client.load_verify_locations(pki / "ca.crt")
        super().__init__(self.port, lambda: http.client.HTTPSConnection(HOST, API_PORT, context=client), server)

    def injecting(self, fault):
        if not self.is_in_path:
            self.is_in_path = True
            # The priority puts the rule before those of kube-proxy.
            cuts.nft("-f", "-", input=f"""table ip apiproxy {{
                chain prerouting {{
                    type nat hook prerouting priority -110
                    ip daddr {API_SERVICE} tcp dport 443 dnat to {HOST}:{self.port}
                }}
            }}\n""")
            reset_connections_of_pods(API_PORT)
            time.sleep(SWITCH_SECONDS)
        return super().injecting(fault)

    def bypass(self):
        if self.is_in_path:
            self.is_in_path = False
            cuts.nft("delete", "table", "ip", "apiproxy")
            time.sleep(SWITCH_SECONDS)
            reset_connections_of_pods(self.port)


def reset_connections_of_pods(port):
    machine.inside("ss", "--tcp", "--numeric", "--kill", f"dst {POD_NETWORK} and sport = :{port}")
