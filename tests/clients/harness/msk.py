"""Local mocks of AWS: its credential endpoints, and an MSK broker that verifies Signature Version 4."""

import base64
import contextlib
import hashlib
import hmac
import http.server
import json
import re
import socket
import socketserver
import struct
import threading
import time
from datetime import UTC, datetime, timedelta
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

from . import messages
from .source_proxy import SourceProxy, read_frame

REGION, POD_TOKEN = "eu-west-1", "token-of-the-pod"
SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36


def credentials(key):
    return {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": f"secret/{key}", "AWS_SESSION_TOKEN": f"a+b/{key}=="}


def verify(token):
    """Returns the access key that signed the token, or None if the token is invalid."""
    url = urlsplit(base64.urlsafe_b64decode(token + "==").decode())
    query = dict(parse_qsl(url.query))
    signature, _ = query.pop("X-Amz-Signature"), query.pop("User-Agent")
    key, date = query["X-Amz-Credential"].split("/")[0], query["X-Amz-Date"]
    scope = f"{date[:8]}/{REGION}/kafka-cluster/aws4_request"
    canonical = urlencode(sorted(query.items()), quote_via=quote)
    request = f"GET\n/\n{canonical}\nhost:{url.netloc}\n\nhost\n{hashlib.sha256().hexdigest()}"
    text = f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
    digest = f"AWS4{credentials(key)['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in [*scope.split("/"), text]:
        digest = hmac.digest(digest, part.encode(), "sha256")
    is_valid = (
        digest.hex() == signature
        and url.netloc == f"kafka.{REGION}.amazonaws.com"
        and query["Action"] == "kafka-cluster:Connect"
        and query["X-Amz-Credential"] == f"{key}/{scope}"
        and query["X-Amz-Security-Token"] == credentials(key)["AWS_SESSION_TOKEN"]
        and abs(time.time() - datetime.fromisoformat(date).timestamp()) < int(query["X-Amz-Expires"])
    )
    return key if is_valid else None


class Msk(SourceProxy):
    """Requires IAM authentication in front of a real broker. It accepts only sessions of the access key `key`."""

    def __init__(self, broker):
        super().__init__(broker)
        self.RequestHandlerClass, self.key = IamForwarder, "FIRST"


class IamForwarder(socketserver.StreamRequestHandler):
    key = None

    def handle(self):
        address = ("127.0.0.1", self.server.broker.port)
        with contextlib.suppress(OSError), socket.create_connection(address) as broker, broker.makefile("rb") as stream:
            while True:
                request = read_frame(self.rfile)
                api, version = struct.unpack_from(">hh", request)
                if api == SASL_HANDSHAKE and b"OAUTHBEARER" in request:
                    response = request[4:8] + struct.pack(">hi", 0, 0)
                elif api == SASL_AUTHENTICATE:
                    self.key = verify(re.search(rb"auth=Bearer ([\w-]+)\x01", request)[1].decode())
                    error = 0 if self.key == self.server.key else 58
                    body = {"ErrorCode": error, "ErrorMessage": "", "AuthBytes": b"", "SessionLifetimeMs": 3000}
                    response = request[4:8] + b"\0" + messages.Codec("SaslAuthenticateResponse", version).encode(body)
                elif api == API_VERSIONS or self.key == self.server.key:
                    broker.sendall(struct.pack(">i", len(request)) + request)
                    response = self.server.rewrite(request, read_frame(stream))
                else:
                    return
                self.wfile.write(struct.pack(">i", len(response)) + response)


@contextlib.contextmanager
def identity_service(msk):
    """Serves short-lived credentials as the EKS Pod Identity agent (GET) and STS (POST) do, and yields its URL."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.respond(self.headers["Authorization"] == POD_TOKEN, json.dumps(self.issue("Token")))

        def do_POST(self):
            form = self.path + self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
            body = "".join(f"<{name}>{value}</{name}>" for name, value in self.issue("SessionToken").items())
            for tag in ("Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"):
                body = f"<{tag}>{body}</{tag}>"
            self.respond(f"WebIdentityToken={POD_TOKEN}" in form, body)

        def issue(self, token_field):
            fields = zip(("AccessKeyId", "SecretAccessKey", token_field), credentials(msk.key).values(), strict=True)
            return {**dict(fields), "Expiration": (datetime.now(UTC) + timedelta(seconds=2)).isoformat()}

        def respond(self, is_allowed, body):
            self.send_response(200 if is_allowed else 403)
            self.end_headers()
            self.wfile.write(body.encode() if is_allowed else b"")

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
