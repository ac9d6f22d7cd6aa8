"""Real object storage servers on the loopback interface, and a proxy that injects faults.

Servers are installed on first use. No request leaves this machine.
"""

import base64
import email.utils
import fcntl
import hashlib
import hmac
import http.client
import http.server
import json
import os
import shutil
import socket
import ssl
import struct
import subprocess
import tempfile
import threading
import time
import urllib.parse
import uuid
from dataclasses import dataclass
from pathlib import Path

from . import issuer, venvs, wait

BUCKET = "records"


def installed(name, program, command):
    """Returns the path of a server binary. `command` returns the command line that installs it into a directory."""
    home = venvs.CACHE / "buckets" / name
    home.parent.mkdir(parents=True, exist_ok=True)
    with (home.parent / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (home / program).exists():
            subprocess.run(command(str(home)), check=True, env={**os.environ, "GOBIN": str(home / "bin")})
    return str(home / program)


def from_conda_forge(package):
    return lambda home: ["micromamba", "create", "-qy", "-p", home, "-c", "conda-forge", package]


class Server:
    """A server with the empty bucket `records`. `credentials` has the environment variables to access it."""

    path, ports = "", 1

    def __init__(self):
        self.root = Path(tempfile.mkdtemp(prefix="milena-bucket-"))
        self.port = wait.free_ports(self.ports)
        self.address = f"127.0.0.1:{self.port}"
        command, env = self.prepare()
        with (self.root / "log").open("wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, **env}, cwd=self.root)
        try:
            wait.until(self._is_up, f"{command[0]} on {self.address}")
        except BaseException:
            self.close()
            raise

    def _is_up(self):
        if self.process.poll() is not None:
            raise RuntimeError((self.root / "log").read_text())
        try:
            return self.has_bucket()
        except OSError:
            return False

    def connect(self):
        return http.client.HTTPConnection(self.address, timeout=wait.PATIENCE)

    def ask(self, method, path, body=b"", headers=None):
        connection = self.connect()
        try:
            connection.request(method, path, body, headers or {})
            answer = connection.getresponse()
            return answer.status, answer.getheaders(), answer.read()
        finally:
            connection.close()

    def forward(self, request):
        return self.ask(request.method, request.path, request.body, request.headers)

    def close(self):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.root, ignore_errors=True)


def ask_s3(server, method, path, query="", body=b"", headers=None):
    """Sends a request with AWS Signature Version 4, and returns the response's status."""
    key, secret = server.credentials.values()
    now, payload = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
    headers = {"host": server.address, "x-amz-content-sha256": payload, "x-amz-date": now, **(headers or {})}
    names, scope = sorted(headers), [now[:8], "us-east-1", "s3", "aws4_request"]
    lines = [method, path, query, *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), payload]
    signed = ["AWS4-HMAC-SHA256", now, "/".join(scope), hashlib.sha256("\n".join(lines).encode()).hexdigest()]
    signature = f"AWS4{secret}".encode()
    for part in [*scope, "\n".join(signed)]:
        signature = hmac.digest(signature, part.encode(), "sha256")
    parts = f"Credential={key}/{'/'.join(scope)}, SignedHeaders={';'.join(names)}, Signature={signature.hex()}"
    headers["authorization"] = f"AWS4-HMAC-SHA256 {parts}"
    return server.ask(method, f"{path}?{query}".rstrip("?"), body, headers)[0]


class Minio(Server):
    scheme = "s3"
    credentials = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "only-for-tests"}

    def prepare(self):
        program = installed("minio", "bin/minio", from_conda_forge("minio-server=2025.01.20.14.49.07"))
        (self.root / "data" / BUCKET).mkdir(parents=True)
        user, password = self.credentials.values()
        env = {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        return [program, "server", "--quiet", "--certs-dir", "certs", "--address", self.address, "data"], env

    def has_bucket(self):
        return self.ask("GET", "/minio/health/cluster")[0] == 200


class SecureMinio(Minio):
    """MinIO with HTTPS. Its certificate is signed by the CA in `ca` and is valid only for 127.0.0.1."""

    def prepare(self):
        signer = issuer.create_ca(self.root)
        self.ca, certs = signer[0], self.root / "certs"
        certs.mkdir()
        certificate, key = issuer.certificate(self.root, "server", signer, "/CN=bucket", "IP:127.0.0.1")
        certificate.rename(certs / "public.crt")
        key.rename(certs / "private.key")
        return super().prepare()

    def connect(self):
        context = ssl.create_default_context(cafile=self.ca)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return http.client.HTTPSConnection(self.address, timeout=wait.PATIENCE, context=context)


class LockedMinio(Minio):
    """MinIO with S3 Object Lock and a default retention."""

    def prepare(self):
        prepared = super().prepare()
        (self.root / "data" / BUCKET).rmdir()
        return prepared

    def has_bucket(self):
        ask_s3(self, "PUT", f"/{BUCKET}", headers={"x-amz-bucket-object-lock-enabled": "true"})
        rule = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>"
        enabled = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>"
        lock = f"<ObjectLockConfiguration>{enabled}{rule}</ObjectLockConfiguration>"
        return ask_s3(self, "PUT", f"/{BUCKET}", "object-lock=", lock.encode()) == 200


class CephRgw(Server):
    """Ceph's gateway, with one monitor and one in-memory OSD. Needs Debian's radosgw, ceph-mon and ceph-osd."""

    scheme, credentials, ports = "s3", Minio.credentials, 2

    def prepare(self):
        self.daemons, monitor, fsid = [], f"[v2:127.0.0.1:{self.port + 1}]", str(uuid.uuid4())
        config = {
            "fsid": fsid,
            "mon host": monitor,
            "public addr": "127.0.0.1",
            "cluster addr": "127.0.0.1",
            **dict.fromkeys(("auth cluster required", "auth service required", "auth client required"), "none"),
            **dict.fromkeys(("mon data", "osd data", "rgw data"), self.root / "$type"),
            **dict.fromkeys(("run dir", "crash dir"), self.root),
            # The gateway defaults to Ceph's "secure" connection mode, which needs authentication. That is
            # disabled here.
            "ms mon client mode": "crc",
            "log file": self.root / "$name.log",
            "mon cluster log file": self.root / "cluster.log",
            "mon data avail crit": 0,
            "osd objectstore": "memstore",
            "osd pool default size": 1,
            "osd pool default pg num": 1,
            "osd pool default pgp num": 1,
            "osd crush chooseleaf type": 0,
            "rgw frontends": f"beast endpoint={self.address}",
        }
        (self.root / "ceph.conf").write_text("[global]\n" + "".join(f"{key} = {config[key]}\n" for key in config))
        (self.root / "osd").mkdir()
        env, (key, secret) = {"CEPH_CONF": str(self.root / "ceph.conf")}, self.credentials.values()
        options = {"env": {**os.environ, **env}, "cwd": self.root, "stdout": subprocess.DEVNULL}

        def run(*command):
            subprocess.run(command, check=True, timeout=wait.PATIENCE, **options)

        try:
            run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", monitor, "monmap")
            run("ceph-mon", "--mkfs", "-i", "a", "--monmap", "monmap")
            self.daemons.append(subprocess.Popen(["ceph-mon", "-f", "-i", "a"], **options))
            run("ceph", "osd", "create")
            run("ceph-osd", "--mkfs", "-i", "0")
            self.daemons.append(subprocess.Popen(["ceph-osd", "-f", "-i", "0"], **options))
            user = ["--uid=tester", "--display-name=tester", "--access-key", key, "--secret", secret]
            run("radosgw-admin", "user", "create", *user)
        except BaseException:
            self.stop_daemons()
            raise
        return ["radosgw", "-f"], env

    def has_bucket(self):
        return ask_s3(self, "PUT", f"/{BUCKET}") == 200

    def stop_daemons(self):
        for daemon in self.daemons:
            daemon.kill()
            daemon.wait()

    def close(self):
        self.stop_daemons()
        super().close()


class SeaweedFs(Server):
    scheme, credentials, ports = "s3", Minio.credentials, 8

    def prepare(self):
        program = installed("seaweedfs", "bin/weed", from_conda_forge("seaweedfs=4.18"))
        key = dict(zip(("accessKey", "secretKey"), self.credentials.values(), strict=True))
        actions = ["Read", "Write", "List"]
        identities = [{"name": "tester", "credentials": [key], "actions": actions}]
        # The tests create the bucket with an unsigned request.
        identities.append({"name": "anonymous", "actions": [f"Admin:{BUCKET}"]})
        (self.root / "s3.json").write_text(json.dumps({"identities": identities}))
        names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        options = [f"-{name}={self.port + index}" for index, name in enumerate(names)]
        options += [f"-{part}.localSocket={self.root / part}.sock" for part in ("s3", "filer")]
        options += ["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-master.telemetry=false", "-master.peers=none"]
        return [program, "server", "-ip=127.0.0.1", "-dir=.", "-volume.max=32", *options], {}

    def has_bucket(self):
        return self.ask("PUT", f"/{BUCKET}")[0] == 200


class Azurite(Server):
    scheme, path = "az", "/tester"
    KEY = b"only-for-tests"
    # The connection string UseDevelopmentStorage=true selects the account devstoreaccount1.
    KEYS = {
        "tester": KEY,
        "devstoreaccount1": base64.b64decode(
            "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=="
        ),
    }
    credentials = {"AZURE_STORAGE_ACCOUNT_NAME": "tester", "AZURE_STORAGE_ACCOUNT_KEY": base64.b64encode(KEY).decode()}

    def prepare(self):
        program = installed(
            "azurite",
            "node_modules/.bin/azurite-blob",
            lambda home: [
                "npm",
                "install",
                "--silent",
                "--no-audit",
                "--ignore-scripts",
                "--prefix",
                home,
                "azurite@3.37.0",
            ],
        )
        options = ["--blobPort", str(self.port), "--inMemoryPersistence", "--disableTelemetry", "--silent"]
        accounts = ";".join(f"{name}:{base64.b64encode(key).decode()}" for name, key in self.KEYS.items())
        return [program, *options], {"AZURITE_ACCOUNTS": accounts}

    def has_bucket(self):
        return all(self.make_container(account, key) for account, key in self.KEYS.items())

    def make_container(self, account, key):
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        named = "".join(f"{name}:{value}\n" for name, value in headers.items())
        signed = "PUT" + "\n" * 12 + f"{named}/{account}/{account}/{BUCKET}\nrestype:container"
        signature = base64.b64encode(hmac.digest(key, signed.encode(), "sha256")).decode()
        headers["Authorization"] = f"SharedKey {account}:{signature}"
        return self.ask("PUT", f"/{account}/{BUCKET}?restype=container", headers=headers)[0] == 201


class FakeGcs(Server):
    scheme, credentials = "gs", {}

    def prepare(self):
        module = "github.com/fsouza/fake-gcs-server@v1.56.1"
        program = installed("fake-gcs-server", "bin/fake-gcs-server", lambda _: ["go", "install", module])
        options = ["-scheme", "http", "-host", "127.0.0.1", "-port", str(self.port)]
        return [program, "-backend", "memory", "-log-level", "error", *options], {}

    def has_bucket(self):
        return self.ask("POST", "/storage/v1/b", json.dumps({"name": BUCKET}))[0] == 200


@dataclass
class Request:
    method: str
    path: str
    headers: dict
    body: bytes

    @property
    def is_conditional(self):
        return self.method == "PUT" and bool({"if-match", "if-none-match"} & set(self.headers))


class Reset(Exception):
    """Closes the connection without a response, or after the given first bytes of the response."""


class Proxy:
    """A fault-injecting proxy for a server.

    If `fault(request, forward)` is set, it produces the response: status, headers and body. The proxy also stands in
    for the cloud metadata server from which brokers request credentials.
    """

    def __init__(self, server):
        self.server, self.fault, self.requests = server, None, []
        self.closed = threading.Event()
        self._listener = http.server.ThreadingHTTPServer(("127.0.0.1", wait.free_ports()), Handler)
        self._listener.proxy = self
        self._listener.handle_error = lambda *_: None
        self.address = "{}:{}".format(*self._listener.server_address)
        self.endpoint = f"http://{self.address}{server.path}"
        threading.Thread(target=self._listener.serve_forever, args=(0.05,), daemon=True).start()

    def url(self, prefix):
        return f"{self.server.scheme}://{BUCKET}/{prefix}"

    def env(self, credentials=None):
        """Returns the environment for a broker or the CLI."""
        return {
            **{name: "" for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_", "STORAGE_"))},
            **dict.fromkeys(("AWS_METADATA_ENDPOINT", "IDENTITY_ENDPOINT"), f"http://{self.address}"),
            **dict.fromkeys(("GCE_METADATA_HOST", "GCE_METADATA_IP"), self.address),
            # Hides the user's own Google credentials, which are under HOME.
            "HOME": str(self.server.root),
            "MILENA_OBJECT_STORAGE_ENDPOINT": self.endpoint,
            **(self.server.credentials if credentials is None else credentials),
        }

    def close(self):
        self.closed.set()
        self._listener.shutdown()
        self._listener.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def answer(self):
        proxy, headers = self.server.proxy, {name.lower(): value for name, value in self.headers.items()}
        request = Request(self.command, self.path, headers, self.rfile.read(int(headers.get("content-length", 0))))
        proxy.requests.append((request.method, urllib.parse.unquote(request.path)))
        try:
            fault = proxy.fault or (lambda request, forward: forward(request))
            status, headers, body = fault(request, proxy.server.forward)
        except Reset as reset:
            self.wfile.write(b"".join(reset.args))
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.close_connection = True
            return
        self.wfile.write(head(status, headers, len(body)))
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = answer

    def log_message(self, *_):
        pass


def head(status, headers, length):
    kept = [pair for pair in headers if pair[0].lower() not in ("content-length", "transfer-encoding", "connection")]
    lines = [f"HTTP/1.1 {status} -", *(f"{name}: {value}" for name, value in kept), f"Content-Length: {length}"]
    return ("\r\n".join(lines) + "\r\n\r\n").encode()


def refusal(status, code, only=lambda _: True):
    """Returns a fault that responds with this S3 error to the requests that `only` selects."""
    body = f"<Error><Code>{code}</Code><Message>as the test says</Message></Error>".encode()
    return lambda request, forward: (status, [], body) if only(request) else forward(request)


def reset(request, forward):
    raise Reset


def lost_answer(request, forward):
    forward(request)
    raise Reset


def cut_short(request, forward):
    status, headers, body = forward(request)
    raise Reset(head(status, headers, len(body) + (not body)), body[: len(body) // 2])
