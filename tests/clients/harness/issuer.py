"""A token issuer: keys and certificates from openssl, and a small HTTPS server for discovery and JWKS."""

import base64
import functools
import http.server
import json
import ssl
import subprocess
import threading
import time

from . import wait


def openssl(*arguments, stdin=None):
    done = subprocess.run(["openssl", *map(str, arguments)], input=stdin, capture_output=True, check=True)
    return done.stdout


def b64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def create_ca(folder, name="authority"):
    """Creates a CA and returns (certificate, key)."""
    certificate, key = folder / f"{name}.crt", folder / f"{name}.key"
    made = ["-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", 2]
    openssl("req", *made, "-subj", f"/CN={name}", "-keyout", key, "-out", certificate)
    return certificate, key


def certificate(folder, name, issuer, subject, names="DNS:localhost,IP:127.0.0.1"):
    """Returns (certificate, key) signed by `issuer`. Without `names`, the certificate is X.509 version 1."""
    made, key, extensions = folder / f"{name}.crt", folder / f"{name}.key", folder / f"{name}.ext"
    openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
    request = openssl("req", "-new", "-key", key, "-subj", subject)
    signed = ["-CA", issuer[0], "-CAkey", issuer[1], "-CAcreateserial", "-days", 2]
    if names:
        extensions.write_text(f"subjectAltName={names}\n")
        signed += ["-extfile", extensions]
    openssl("x509", "-req", *signed, "-out", made, stdin=request)
    return made, key


class Issuer:
    """A token issuer identified by `uri`. It signs with its newest key and publishes all of its keys."""

    def __init__(self, folder, issued_by, context=None):
        self.folder, self.keys, self.asked = folder, [], []
        self.ca = issued_by[0]
        port = wait.free_ports()
        self.uri = f"https://localhost:{port}/realm"
        if context is None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate(folder, "issuer", issued_by, "/CN=issuer"))
        handler = functools.partial(Handler, self)
        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", port), handler)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        self.rotate()

    def rotate(self):
        """Adds a key that signs all future tokens. The old keys stay published."""
        path = self.folder / f"signing-{len(self.keys)}.pem"
        openssl("genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-out", path)
        modulus = openssl("rsa", "-in", path, "-noout", "-modulus").decode().strip().partition("=")[2]
        public = {"kty": "RSA", "use": "sig", "alg": "RS256", "e": "AQAB", "n": b64(bytes.fromhex(modulus))}
        self.keys.append((path, {**public, "kid": f"key-{len(self.keys)}"}))

    def token(self, user="alice", lifetime=86400, **claims):
        """Returns a token for `user` that is valid for `lifetime` seconds."""
        path, public = self.keys[-1]
        now = int(time.time())
        said = {"iss": self.uri, "sub": user, "aud": "kafka", "iat": now, "exp": now + lifetime, **claims}
        parts = [{"alg": "RS256", "kid": public["kid"], "typ": "JWT"}, said]
        signed = ".".join(b64(json.dumps(part).encode()) for part in parts)
        return f"{signed}.{b64(openssl('dgst', '-sha256', '-sign', path, stdin=signed.encode()))}"

    def close(self):
        self._server.shutdown()
        self._server.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    def __init__(self, issuer, *arguments):
        self.issuer = issuer
        super().__init__(*arguments)

    def do_GET(self):
        self.issuer.asked.append(self.path)
        documents = {
            "/realm/.well-known/openid-configuration": {
                "issuer": self.issuer.uri,
                "jwks_uri": f"{self.issuer.uri}/keys",
            },
            "/realm/keys": {"keys": [public for _, public in self.issuer.keys]},
        }
        found = documents.get(self.path)
        body = json.dumps(found).encode()
        self.send_response(200 if found else 404)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
