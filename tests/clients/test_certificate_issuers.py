"""Which certificates may issue others, and for which common names. Milena decides as Kafka does."""

import contextlib
import ssl
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from harness import tools
from harness.driver import DRIVERS
from harness.pki import CA, LEAF, Pki
from test_certificate_kinds import connect, list_topics, mtls_options, tls_server

pytestmark = [pytest.mark.own_broker]

TLS = ssl.TLSVersion.TLSv1_3
NO_CA = "basicConstraints=CA:false"
MAY_NOT_SIGN = f"{CA}\nkeyUsage=digitalSignature"


def constrained(subtree):
    return f"{CA}\nnameConstraints=critical,{subtree}"


@dataclass
class Chain:
    """The extensions of each certificate from the root down, and the reason for refusing the chain, if any."""

    extensions: list
    reason: str | None = None
    name: str = "localhost"
    trusted: int = 0

    def issue(self, pki):
        """Returns the peer's identity, and a truststore with the certificate at the index `trusted`."""
        path = [None]
        for extensions in self.extensions[:-1]:
            path.append(pki.issue(path[-1], extensions))
        path.append(pki.issue(path[-1], self.extensions[-1], name=self.name))
        truststore = path[-1].chain.with_suffix(".trusted")
        first, footer, _ = path[1 + self.trusted].chain.read_text().partition(ssl.PEM_FOOTER)
        truststore.write_text(f"{first}{footer}\n")
        return path[-1], truststore


ELSEWHERE = constrained("permitted;DNS:example.com")
NETWORK = constrained("permitted;IP:127.0.0.0/255.255.255.0")
ISSUERS = {
    "root-may-not-sign": Chain([MAY_NOT_SIGN, LEAF], "keyCertSign"),
    "root-may-not-sign-version-1": Chain([MAY_NOT_SIGN, None], "keyCertSign"),
    "intermediate-may-not-sign": Chain([CA, MAY_NOT_SIGN, LEAF], "keyCertSign"),
    "intermediate-may-sign": Chain([CA, f"{CA}\nkeyUsage=keyCertSign", LEAF]),
    "defect-above-the-trusted-ca": Chain([MAY_NOT_SIGN, CA, LEAF], trusted=1),
    "trusted-peer-signs": Chain([LEAF, LEAF], "not a CA"),
    "trusted-peer": Chain([f"{LEAF}\n{NO_CA}\nkeyUsage=digitalSignature"]),
    "trusted-peer-with-ca-flag": Chain([CA, f"{LEAF}\n{MAY_NOT_SIGN}"], trusted=1),
}
SERVERS = ISSUERS | {
    "name-permitted": Chain([CA, constrained("permitted;DNS:example.com,permitted;DNS:LocalHost"), NO_CA]),
    "name-not-permitted": Chain([CA, ELSEWHERE, CA, NO_CA], "name constraints"),
    "name-only-ends-alike": Chain([CA, constrained("permitted;DNS:host"), NO_CA], "name constraints"),
    "name-excluded": Chain([CA, constrained("excluded;DNS:localhost"), NO_CA], "name constraints"),
    "name-beside-an-address": Chain([CA, ELSEWHERE, "subjectAltName=IP:127.0.0.1"], "name constraints"),
    "second-name": Chain([CA, ELSEWHERE, NO_CA], "name constraints", "localhost/CN=a.example.com"),
    "name-unused": Chain([CA, constrained("permitted;DNS:localhost"), LEAF], name="other"),
    "name-below-a-constrained-root": Chain([ELSEWHERE, NO_CA]),
    "name-below-an-address-constraint": Chain([CA, NETWORK, NO_CA]),
    "address-permitted": Chain([CA, NETWORK, LEAF], name="127.0.0.1"),
    "address-not-permitted": Chain([CA, NETWORK, LEAF], "name constraints", "127.0.1.1"),
}
# Kafka accepts this chain.
CA_FLAG = {"ca-flag": Chain([CA, f"{LEAF}\n{CA}"], "own certificate has the basic constraint CA:TRUE")}


@pytest.mark.parametrize("kind", SERVERS | CA_FLAG)
def test_chain_of_a_server(kind, tmp_path):
    chain = (SERVERS | CA_FLAG)[kind]
    identity, truststore = chain.issue(Pki(tmp_path))
    with tls_server(identity, TLS) as (address, requests):
        error = list_topics(address, SimpleNamespace(truststore=truststore)).stderr
    assert chain.reason in error and not requests if chain.reason else any(requests), error


def test_chains_of_clients(start_broker, tmp_path):
    pki, chains = Pki(tmp_path), ISSUERS | CA_FLAG
    issued, server = {kind: chain.issue(pki) for kind, chain in chains.items()}, pki.issue(None, LEAF)
    truststore = tmp_path / "truststore.pem"
    truststore.write_text("".join(trusted.read_text() for _, trusted in issued.values()))
    broker = start_broker(**mtls_options(server, truststore))
    for kind, chain in chains.items():
        entry = connect(broker, SimpleNamespace(truststore=server.chain), issued[kind][0], TLS)
        assert (chain.reason or "accepted") in (entry or "accepted"), kind


@pytest.mark.long
def test_kafka_decides_the_same(tmp_path):
    pki, arguments = Pki(tmp_path), []
    with contextlib.ExitStack() as servers:
        for chain in SERVERS.values():
            identity, truststore = chain.issue(pki)
            address, _ = servers.enter_context(tls_server(identity, TLS))
            arguments += [truststore, address.partition(":")[2]]
        results = tools.must("java", DRIVERS / "tls/Handshake.java", *arguments, release=tools.NEWEST).split()
    expected = {kind: "refused" if chain.reason else "accepted" for kind, chain in SERVERS.items()}
    assert dict(zip(SERVERS, results, strict=True)) == expected
