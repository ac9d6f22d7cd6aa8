"""A Cargo registry on loopback, with a sparse index and the endpoints for uploads, downloads and owners."""

import hashlib
import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Registry(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.index = {}
        self.downloads = {}
        self.owners = {}
        # The names of the accepted uploads, in order.
        self.uploads = []
        # The HTTP statuses of the next uploads. Later uploads succeed.
        self.upload_statuses = []
        # The HTTP status of a crate's index file. None closes the connection without a response.
        self.index_failures = {}

    def add(self, name, version, contents=b"", deps=(), features=None):
        checksum = hashlib.sha256(contents).hexdigest()
        entry = {"name": name, "vers": version, "cksum": checksum, "deps": deps, "features": features or {}}
        self.index.setdefault(name, []).append(entry)
        self.downloads[f"/{name}/{version}/download"] = contents


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        registry = self.server
        *_, parent, name = self.path.split("/")
        if name == "config.json":
            self.respond(200, {"dl": registry.url, "api": registry.url})
        elif self.path in registry.downloads:
            self.send(200, registry.downloads[self.path])
        elif name == "owners" and parent in registry.index:
            self.respond(200, {"users": [{"id": 1, "login": registry.owners.get(parent, "us"), "name": "A Name"}]})
        elif name in registry.index_failures:
            self.respond(registry.index_failures[name])
        elif name in registry.index:
            self.respond(200, *registry.index[name])
        else:
            self.respond(404, {"errors": [{"detail": "not found"}]})

    def do_PUT(self):
        registry = self.server
        crate, contents = json.loads(self.read_field()), self.read_field()
        status = registry.upload_statuses.pop(0) if registry.upload_statuses else 200
        deps = [{**dep, "req": dep["version_req"]} for dep in crate["deps"]]
        if any(dep["name"] not in registry.index for dep in deps):
            status = 400
        if status != 200:
            self.respond(status, {"errors": [{"detail": "upload rejected"}]})
            return
        registry.add(crate["name"], crate["vers"], contents, deps, crate["features"])
        registry.uploads.append(crate["name"])
        self.respond(200, {})

    def read_field(self):
        return self.rfile.read(int.from_bytes(self.rfile.read(4), "little"))

    def respond(self, status, *lines):
        self.send(status, "".join(json.dumps(line) + "\n" for line in lines).encode())

    def send(self, status, body):
        if status is None:
            self.close_connection = True
            return
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
