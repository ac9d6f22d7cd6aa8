"""The certificates of a private PKI, on clients and on servers: valid kinds connect, and invalid chains do not."""

import contextlib
import http.server
import json
import re
import socket
import socketserver
import ssl
import threading
from dataclasses import dataclass

import pytest

from harness import wait
from harness.cli import milena
from harness.issuer import Issuer, openssl
from harness.mirror import Mirroring
from harness.pki import CA, LEAF, Pki
from harness.secured import GROUP, secret

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("certificate-kinds")]

VERSIONS = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
API_VERSIONS_REQUEST = bytes([0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255])
PAST, FUTURE = (2020, 2021), (2119, 2120)
CONSTRAINED = f"{CA}\nnameConstraints=critical,permitted;DNS:example.com"


@dataclass
class Kind:
    key: str = "P-256"
    issuer_key: str = "P-256"
    digest: str = "sha256"
    extensions: str | None = LEAF


class Chains:
    """Issues certificates of one kind."""

    def __init__(self, pki, kind):
        self.pki, self.kind = pki, kind

    def ca(self, extensions=CA, parent=None, **options):
        return self.pki.issue(parent or self.pki.root, extensions, key=self.kind.issuer_key, **options)

    def leaf(self, ca=None, **options):
        kind = self.kind
        leaf = self.pki.issue(
            ca or self.ca(), kind.extensions, name="localhost", key=kind.key, digest=kind.digest, **options
        )
        if not kind.extensions and not leaf.is_version_1():
            pytest.skip("this OpenSSL does not write X.509 version 1")
        return leaf


KINDS = {
    "p521-key": Kind(key="P-521"),
    "p521-issuer": Kind(issuer_key="P-521"),
    "sha512": Kind(issuer_key="P-384", digest="sha512"),
    "version-1": Kind(extensions=None),
}
VALID = KINDS | {
    "p256-sha512": Kind(digest="sha512"),
    "p521-sha384": Kind(issuer_key="P-521", digest="sha384"),
    "version-1-rsa": Kind(key="rsa:2048", issuer_key="rsa:2048", extensions=None),
    "all": Kind("P-521", "P-521", "sha512", None),
}
# How to build each invalid chain, and the reason for its rejection.
DEFECTS = {
    "expired": (lambda c: c.leaf(years=PAST), "expired"),
    "not-yet-valid": (lambda c: c.leaf(years=FUTURE), "valid ?yet"),
    "expired-ca": (lambda c: c.leaf(c.ca(years=PAST)), "expired"),
    "not-a-ca": (lambda c: c.leaf(c.ca("basicConstraints=CA:false")), "not a CA"),
    "ca-without-extensions": (lambda c: c.leaf(c.ca(None)), "not a CA"),
    "altered": (lambda c: c.leaf().alter(b"21200101", b"21210101"), "UnknownIssuer"),
    "altered-ca": (lambda c: c.leaf(c.ca().alter(b"21200101", b"21210101")), "UnknownIssuer"),
    "other-root": (lambda c: c.leaf(c.ca(parent=c.pki.issue(None, name="root"))), "UnknownIssuer"),
    "path-length": (lambda c: c.leaf(c.ca(parent=c.ca(f"{CA},pathlen:0"))), "path length"),
    "constrained-ca": (lambda c: c.leaf(c.ca(CONSTRAINED)), "name constraints"),
    "constrained-root": (lambda c: c.leaf(c.ca(parent=c.pki.constrained_root)), "name constraints"),
    "purpose": (lambda c: c.leaf(c.ca(f"{CA}\nextendedKeyUsage=codeSigning")), "key usage|InvalidPurpose"),
}
UNSUPPORTED = {
    "ECDSA with SHA-1": {"digest": "sha1"},
    "RSA with SHA-1": {"issuer_key": "rsa:2048", "digest": "sha1"},
    "RSA with 1024 bits": {"issuer_key": "rsa:1024"},
    "RSASSA-PSS": {"issuer_key": "rsa-pss"},
    "secp256k1": {"issuer_key": "secp256k1"},
    "Ed448": {"issuer_key": "ed448"},
}


class TrustedPki(Pki):
    """A PKI whose roots are in the file `truststore`."""

    def __init__(self, folder):
        super().__init__(folder)
        self.root = self.issue(None, name="root")
        self.constrained_root = self.issue(None, CONSTRAINED)
        self.expired_root = self.issue(None, years=PAST)
        self.truststore = folder / "truststore.pem"
        roots = self.root, self.constrained_root, self.expired_root
        self.truststore.write_text("".join(root.chain.read_text() for root in roots))


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    return TrustedPki(tmp_path_factory.mktemp("pki"))


def mtls_options(identity, truststore):
    """Returns the options of a broker whose second port requires a client certificate."""
    port, keystore = wait.free_ports(2), identity.key.with_suffix(".pem")
    keystore.write_text(identity.key.read_text() + identity.chain.read_text())
    config = {
        "listeners": f"PLAINTEXT://localhost:{port},SSL://localhost:{port + 1}",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": keystore,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": truststore,
        "ssl.client.auth": "required",
    }
    return {"config": config, "port": port}


@pytest.fixture
def listener(pki, start_broker):
    """A broker for one test, because the audit log limits the lines per address."""
    return start_broker(**mtls_options(pki.issue(pki.root, LEAF), pki.truststore))


def tls_context(protocol, identity, version):
    context = ssl.SSLContext(protocol)
    context.minimum_version = context.maximum_version = version
    # Lets OpenSSL present weak certificates.
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.load_cert_chain(identity.chain, identity.key)
    return context


def connect(broker, pki, identity, version):
    """Sends a request. Returns None if the broker responds, and otherwise its audit entry."""
    context = tls_context(ssl.PROTOCOL_TLS_CLIENT, identity, version)
    context.load_verify_locations(pki.truststore)
    with socket.create_connection(("127.0.0.1", broker.port + 1), wait.PATIENCE) as tcp:
        entry = re.compile(rf"audit: login refused.*:{tcp.getsockname()[1]} .*\n")
        start = len(broker.output())
        with (
            contextlib.suppress(ssl.SSLError, ConnectionError),
            context.wrap_socket(tcp, server_hostname="localhost") as tls,
        ):
            tls.sendall(API_VERSIONS_REQUEST)
            if tls.recv(1):
                return None
    return wait.until(lambda: entry.search(broker.output(), start), "the audit entry")[0]


@contextlib.contextmanager
def tls_server(identity, version):
    """Runs an OpenSSL server that closes each connection. Yields its address and the first bytes of each request."""
    context, requests = tls_context(ssl.PROTOCOL_TLS_SERVER, identity, version), []

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), context.wrap_socket(self.request, server_side=True) as tls:
                requests.append(tls.recv(4096))
                tls.sendall(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")

    with http.server.ThreadingHTTPServer(("127.0.0.1", wait.free_ports()), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield f"localhost:{server.server_port}", requests
        finally:
            server.shutdown()


def list_topics(address, pki, *options, check=False):
    trust = "-Xsecurity.protocol=SSL", f"-Xssl.ca.location={pki.truststore}"
    return milena("topics", "-b", address, *trust, *options, check=check)


def assert_refused(listener, pki, identity, reason):
    """Checks the certificate as a client's and as a server's."""
    for version in VERSIONS:
        assert re.search(reason, connect(listener, pki, identity, version) or "accepted", re.IGNORECASE)
        with tls_server(identity, version) as (address, requests):
            assert re.search(reason, list_topics(address, pki).stderr, re.IGNORECASE)
            assert not requests


@pytest.mark.parametrize("kind", VALID)
def test_client_certificate_is_accepted(kind, pki, listener):
    chains = Chains(pki, VALID[kind])
    identity = chains.leaf(chains.ca(f"{CA},pathlen:0", chains.ca(f"{CA},pathlen:1")))
    for version in VERSIONS:
        assert connect(listener, pki, identity, version) is None
    listener.wait_for_output('audit: login principal="User:CN=localhost"')


@pytest.mark.parametrize("kind", VALID)
def test_server_certificate_is_accepted_only_for_its_name(kind, pki):
    identity = Chains(pki, VALID[kind]).leaf()
    for version in VERSIONS:
        with tls_server(identity, version) as (address, requests):
            assert "not valid for name" in list_topics(address.replace("localhost", "127.0.0.1"), pki).stderr
            assert not requests
            done = list_topics(address, pki)
            assert any(requests), done.stderr


@pytest.mark.parametrize("version", VERSIONS, ids=lambda version: version.name)
def test_broker_reaches_oauth_issuer(version, pki, start_broker, tmp_path):
    context = tls_context(ssl.PROTOCOL_TLS_SERVER, Chains(pki, VALID["all"]).leaf(), version)
    context.set_ecdh_curve("secp521r1")
    with contextlib.closing(Issuer(tmp_path, (pki.root.chain, pki.root.key), context)) as tokens:
        port, trusted = wait.free_ports(2), [{"secretName": "issuer", "certificate": "ca.crt"}]
        oauth = {"type": "oauth", "validIssuerUri": tokens.uri, "audience": "kafka"}
        secured = {"tls": True, "authentication": {**oauth, "tlsTrustedCertificates": trusted}}
        listeners = [{"name": "open", "port": port}, {"name": "oauth", "port": port + 1, **secured}]
        spec = {"storage": {"size": "1Gi"}, "listeners": listeners}
        cluster = {"apiVersion": GROUP, "kind": "KafkaCluster", "metadata": {"name": "test"}, "spec": spec}
        ca, manifest = secret("issuer", **{"ca.crt": pki.root.chain.read_text()}), tmp_path / "cluster.yaml"
        manifest.write_text(f"{json.dumps(ca)}\n---\n{json.dumps(cluster)}")
        broker = start_broker(arguments=["--apply", str(manifest)], port=port)
        tls = "-Xsecurity.protocol=SASL_SSL", f"-Xssl.ca.location={broker.data_dir}/ca.crt"
        sasl = "-Xsasl.mechanism=OAUTHBEARER", f"-Xsasl.oauthbearer.token={tokens.token()}"
        milena("topics", "-b", f"localhost:{port + 1}", *tls, *sasl)


def test_cli_reaches_kubernetes_api_server(pki, tmp_path):
    """Without a CA in the kubeconfig, kube verifies the server, as it does in a pod."""
    identity = Chains(pki, Kind("P-521", "P-521", "sha512")).leaf()
    with tls_server(identity, ssl.TLSVersion.TLSv1_3) as (address, requests):
        kubeconfig = {
            "clusters": [{"name": "test", "cluster": {"server": f"https://{address}"}}],
            "users": [{"name": "test", "user": {"token": "test"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (tmp_path / "config").write_text(json.dumps(kubeconfig))
        env = {"KUBECONFIG": str(tmp_path / "config"), "SSL_CERT_FILE": str(pki.truststore)}
        done = milena("topics", "--cluster", "test", env=env, check=False)
        assert any(requests), done.stderr


def test_broker_cli_and_mirror_use_their_own_p521_keys(pki, start_broker, name):
    chains = Chains(pki, VALID["all"])
    source, user = start_broker(**mtls_options(chains.leaf(), pki.truststore)), chains.leaf()
    address = f"localhost:{source.port + 1}"
    for version in VERSIONS:
        assert connect(source, pki, user, version) is None
    milena("topics", "create", name, "-b", source.bootstrap)
    milena("produce", name, "-b", source.bootstrap, stdin="one\n")
    keystore = f"-Xssl.certificate.location={user.chain}", f"-Xssl.key.location={user.key}"
    assert name in list_topics(address, pki, *keystore, check=True).stdout
    sec1_key = openssl("ec", "-in", user.key).decode()
    files = {"ca.crt": pki.root.chain.read_text(), "tls.crt": user.chain.read_text(), "tls.key": sec1_key}
    with Mirroring(address, secret=files, topics=[name]) as mirror:
        mirror.has(source, name)


@pytest.mark.parametrize("defect", DEFECTS)
@pytest.mark.parametrize("kind", [pytest.param(one, marks=[pytest.mark.long] * (one != "version-1")) for one in KINDS])
def test_invalid_chain_is_refused(kind, defect, pki, listener):
    build, reason = DEFECTS[defect]
    assert_refused(listener, pki, build(Chains(pki, KINDS[kind])), reason)


@pytest.mark.parametrize("curve", ["P-256", "P-384", "P-521"])
def test_wrong_sha512_signature_is_refused(curve, pki, listener):
    build, reason = DEFECTS["altered"]
    assert_refused(listener, pki, build(Chains(pki, Kind(issuer_key=curve, digest="sha512"))), reason)


def test_version_1_below_an_expired_root_is_refused(pki, listener):
    chains = Chains(pki, KINDS["version-1"])
    for ca in pki.expired_root, chains.ca(parent=pki.expired_root):
        assert_refused(listener, pki, chains.leaf(ca), "expired")


def test_version_1_needs_a_ca_that_may_sign_certificates(pki, listener):
    chains = Chains(pki, KINDS["version-1"])
    assert connect(listener, pki, chains.leaf(chains.ca(f"{CA}\nkeyUsage=keyCertSign")), VERSIONS[0]) is None
    assert_refused(listener, pki, chains.leaf(chains.ca(f"{CA}\nkeyUsage=digitalSignature")), "keyCertSign")


def test_listener_avoids_p521_key_exchange(pki, listener):
    user = pki.issue(pki.root, LEAF)
    options = "-connect", f"127.0.0.1:{listener.port + 1}", "-cert", user.chain, "-key", user.key
    assert b"Temp Key: X25519" in openssl("s_client", *options, "-groups", "P-521:X25519", stdin=b"")


def test_removing_a_ca_revokes_its_certificates(pki, start_broker, tmp_path):
    root, truststore = pki.issue(None, key="P-521"), tmp_path / "truststore.pem"
    users = [chains.leaf(chains.ca(parent=root)) for chains in (Chains(pki, kind) for kind in KINDS.values())]
    truststore.write_text(root.chain.read_text() + pki.root.chain.read_text())
    broker = start_broker(**mtls_options(pki.issue(pki.root, LEAF), truststore))
    assert not any(connect(broker, pki, user, version) for user in users for version in VERSIONS)
    truststore.write_text(pki.root.chain.read_text())
    broker.restart()
    for user in users:
        assert_refused(broker, pki, user, "UnknownIssuer")


@pytest.mark.parametrize("algorithm", UNSUPPORTED)
def test_unsupported_algorithm_is_named(algorithm, pki, listener):
    for extensions in LEAF, None:
        identity = Chains(pki, Kind(extensions=extensions, **UNSUPPORTED[algorithm])).leaf()
        assert_refused(listener, pki, identity, f"unsupported .*: {algorithm}.*; use ")


def test_short_rsa_key_is_named(pki, listener):
    assert_refused(listener, pki, Chains(pki, Kind(key="rsa:1024")).leaf(), "RSA with 1024 bits")


def test_unsupported_certificate_of_a_bucket_is_a_permanent_error(pki):
    with tls_server(Chains(pki, Kind(digest="sha1")).leaf(), VERSIONS[1]) as (address, _):
        env = {
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_ENDPOINT_URL": f"https://{address}",
            "AWS_CA_BUNDLE": str(pki.root.chain),
        }
        error = milena("backup", "list", "s3://backups", env=env, check=False).stderr
    assert "the server's certificate was rejected" in error and "SHA-1" in error
