"""Each step of SASL authentication gets the same response as from Apache Kafka, byte for byte."""

import contextlib
import functools
import json
import struct
import time

import pytest

from harness import issuer, wait, wire
from harness.broker import Broker
from harness.kafka import Kafka

METADATA, HANDSHAKE, API_VERSIONS, AUTHENTICATE = 3, 17, 18, 36
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
INVALID = "Authentication failed: Invalid username or password"
OTHER = "Authentication failed: Client requested an authorization id that is different from username"


class Client(wire.Connection):
    """A connection that returns responses as (error code, message, ...), or None if it was closed."""

    def try_ask(self, api, version, body):
        try:
            return self.ask(api, version, body)
        except OSError:
            return None

    def choose(self, mechanism, version=1):
        self.chosen_at = time.monotonic()
        answer = self.try_ask(HANDSHAKE, version, wire.string(mechanism))
        if answer is None:
            return None
        code, count = struct.unpack_from(">hi", answer)
        return code, count

    def prove(self, message):
        answer = self.try_ask(AUTHENTICATE, 1, struct.pack(">i", len(message)) + message)
        if answer is None:
            return None
        code, size = struct.unpack_from(">hh", answer)
        text = answer[4 : 4 + max(size, 0)].decode() if size >= 0 else None
        (lifetime,) = struct.unpack(">q", answer[-8:])
        return code, text, lifetime > 0

    def is_served(self):
        return self.try_ask(METADATA, 1, struct.pack(">i", 0)) is not None


class TooSlow(Exception):
    """The machine stalled, so the result is inconclusive."""


def play(port, steps):
    with contextlib.suppress(TooSlow), Client(f"127.0.0.1:{port}") as client:
        return [step(client) for step, _ in steps]
    return None


def later(client):
    """Sends a SaslHandshake within 1 second of the previous one, which must fail. Waits 1.1 s and sends another."""
    before, answer = client.chosen_at, client.choose("PLAIN")
    if time.monotonic() - before >= 1:
        raise TooSlow
    assert answer[0] == 34
    time.sleep(1.1)
    return client.choose("PLAIN")


# Scenarios, each a list of (step, Kafka's response). The broker may close the connection at the last step.
PLAIN_STEPS = {
    "a login": [
        (lambda one: one.choose("PLAIN"), (0, 1)),
        (lambda one: one.prove(b"\0alice\0secret"), (0, "", True)),
        (Client.is_served, True),
        (lambda one: one.choose("PLAIN"), (0, 1)),
        (lambda one: one.prove(b"\0alice\0secret"), (0, "", True)),
        (Client.is_served, True),
        (later, (0, 1)),
        (
            lambda one: one.prove(b"\0bob\0hidden"),
            (58, "Cannot change principals during re-authentication from User.alice: User.bob", False),
        ),
        (Client.is_served, False),
    ],
    "a wrong password": [
        (lambda one: one.choose("PLAIN"), (0, 1)),
        (lambda one: one.prove(b"\0alice\0guess"), (58, INVALID, False)),
        (Client.is_served, False),
    ],
    "an unknown user": [
        (lambda one: one.choose("PLAIN"), (0, 1)),
        (lambda one: one.prove(b"\0eve\0secret"), (58, INVALID, False)),
    ],
    "no user": [
        (lambda one: one.choose("PLAIN"), (0, 1)),
        (lambda one: one.prove(b"\0\0secret"), (58, "Authentication failed: username not specified", False)),
    ],
    "two tokens": [
        (lambda one: one.choose("PLAIN"), (0, 1)),
        (lambda one: one.prove(b"alice\0s"), (58, "Invalid SASL/PLAIN response: expected 3 tokens, got 2", False)),
    ],
    "another user": [
        (lambda one: one.choose("PLAIN"), (0, 1)),
        (lambda one: one.prove(b"bob\0alice\0secret"), (58, OTHER, False)),
    ],
    "another mechanism": [(lambda one: one.choose("SCRAM-SHA-256"), (33, 1)), (Client.is_served, False)],
    "a request first": [(Client.is_served, False)],
    # Kafka rejects an ordinary request during authentication with an error in that request's response format.
    "a request in between": [
        (lambda one: one.choose("PLAIN"), (0, 1)),
        (lambda one: (one.is_served(), one.is_served())[1], False),
    ],
    "a token first": [(lambda one: one.prove(b"\0alice\0secret"), None)],
}
SCRAM_FAILED = (
    "Authentication failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-512"
)
SCRAM_STEPS = {
    "no SCRAM": [
        (lambda one: one.choose("SCRAM-SHA-512"), (0, 1)),
        (lambda one: one.prove(b"n=alice"), (58, SCRAM_FAILED, False)),
        (Client.is_served, False),
    ],
}


def milena(folder):
    """Configures the same 2 listeners in Milena, with a KafkaCluster and 2 KafkaUsers."""
    first = wait.free_ports(3)
    ways = [{"type": "plain", "allowPlainText": True, "maxSecondsWithoutReauthentication": 3600}]
    ways.append({"type": "scram-sha-512"})
    listeners = [{"name": "open", "port": first}]
    listeners += [{"name": f"way{at}", "port": first + at, "authentication": way} for at, way in enumerate(ways, 1)]
    group = {"apiVersion": "milena.dev/v1alpha1"}
    spec = {"storage": {"size": "1Gi"}, "listeners": listeners}
    objects = [{**group, "kind": "KafkaCluster", "metadata": {"name": "test"}, "spec": spec}]
    for user, password in (("alice", "secret"), ("bob", "hidden")):
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": user}, "stringData": {"it": password}}
        source = {"valueFrom": {"secretKeyRef": {"name": user, "key": "it"}}}
        spec = {"cluster": "test", "authentication": {"type": "scram-sha-512", "password": source}}
        objects += [secret, {**group, "kind": "KafkaUser", "metadata": {"name": user}, "spec": spec}]
    manifest = folder / "cluster.yaml"
    manifest.write_text("\n---\n".join(map(json.dumps, objects)))
    return Broker(arguments=["--apply", str(manifest)], port=first), first + 1


def kafka(_):
    first = wait.free_ports(2)
    others = f"ONE://127.0.0.1:{first},TWO://127.0.0.1:{first + 1}"
    own = f"""
listeners=PLAINTEXT://127.0.0.1:{{port}},CONTROLLER://127.0.0.1:{{controller}},{others}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,ONE:SASL_PLAINTEXT,TWO:SASL_PLAINTEXT
advertised.listeners=PLAINTEXT://127.0.0.1:{{port}},{others}
listener.name.one.sasl.enabled.mechanisms=PLAIN
listener.name.one.plain.connections.max.reauth.ms=3600000
listener.name.one.plain.sasl.jaas.config={PLAIN} required user_alice="secret" user_bob="hidden";
listener.name.two.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.two.scram-sha-512.sasl.jaas.config={SCRAM} required;
"""
    return Kafka(more=own), first


@pytest.mark.own_broker
@pytest.mark.parametrize("server", [milena, pytest.param(kafka, marks=pytest.mark.long)])
def test_each_sasl_response_matches_kafka(server, tmp_path):
    running, first = server(tmp_path)
    try:
        running.start()
        for port, scripts in ((first, PLAIN_STEPS), (first + 1, SCRAM_STEPS)):
            answers = {what: wait.until(functools.partial(play, port, steps), what) for what, steps in scripts.items()}
            assert answers == {what: [expected for _, expected in steps] for what, steps in scripts.items()}
    finally:
        running.close()


def test_token_for_another_audience_is_rejected(start_broker, tmp_path):
    """A listener without a configured audience accepts tokens whose audience includes Milena or is missing."""
    signer = issuer.create_ca(tmp_path)
    tokens, first = issuer.Issuer(tmp_path, signer), wait.free_ports(2)
    ca = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "ca"}}
    trusted = [{"secretName": "ca", "certificate": "ca.crt"}]
    way = {"type": "oauth", "allowPlainText": True, "validIssuerUri": tokens.uri, "tlsTrustedCertificates": trusted}
    listeners = [{"name": "open", "port": first}, {"name": "tokens", "port": first + 1, "authentication": way}]
    spec = {"storage": {"size": "1Gi"}, "listeners": listeners}
    cluster = {"apiVersion": "milena.dev/v1alpha1", "kind": "KafkaCluster", "metadata": {"name": "test"}, "spec": spec}
    manifest = tmp_path / "cluster.yaml"
    manifest.write_text("\n---\n".join(map(json.dumps, [{**ca, "stringData": {"ca.crt": signer[0].read_text()}}, cluster])))
    broker = start_broker(arguments=["--apply", str(manifest)], port=first)
    taken = {}
    for audience in ("milena", None, "others", ["others", "milena"], ["others"]):
        with Client(f"127.0.0.1:{first + 1}") as client:
            assert client.choose("OAUTHBEARER") == (0, 1)
            client.prove(b"n,,\x01auth=Bearer " + tokens.token(aud=audience).encode() + b"\x01\x01")
            if audience == "others":
                # RFC 7628: the client acknowledges the error, and only then does authentication fail.
                client.prove(b"\x01")
            taken[str(audience)] = client.is_served()
    tokens.close()
    assert [audience for audience, is_taken in taken.items() if is_taken] == ["milena", "None", "['others', 'milena']"]
    broker.wait_for_output("the listener's authentication.audience is")
