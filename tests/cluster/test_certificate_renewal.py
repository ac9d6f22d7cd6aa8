"""Certificate renewal under load closes no connection and restarts no broker."""
import contextlib

import pytest
from harness import certificates, machine
from harness.kube import cluster, namespace, topic
from harness.load import Load
from harness.wait import until

SIGNED, BROUGHT = 9093, 9094
# Check each broker directly: they reload independently, and the bootstrap Service routes to either.
BROKERS = [f"renewal-broker-{broker}.renewal.svc" for broker in range(2)]
LISTENERS = [
    {"name": "signed", "port": SIGNED, "tls": True},
    {"name": "brought", "port": BROUGHT, "tls": True, "configuration": {"brokerCertChainAndKey": {"secretName": "kafka-tls"}}},
]


class Company:
    """A company's current CA, its next CA, and two server certificates from the current one. Clients trust both
    CAs.
    """

    def __init__(self, folder):
        self.ca, self.next = (certificates.create_ca(folder, name) for name in ("company", "next"))
        hosts = ("renewal-bootstrap.renewal.svc", "*.renewal.svc")
        self.first, self.second = (certificates.server(folder, name, self.ca, *hosts) for name in ("first", "second"))
        trusted = folder / "ca.crt"
        trusted.write_text(self.ca.certificate.read_text() + self.next.certificate.read_text())
        self.security = {"security_protocol": "SSL", "ssl_cafile": str(trusted)}


@pytest.fixture(scope="module")
def company(tmp_path_factory):
    return Company(tmp_path_factory.mktemp("company"))


@pytest.fixture(scope="module")
def renewal(operator, company):
    """Two brokers whose CA and one listener certificate come from user-provided Secrets."""
    with namespace("renewal") as space:
        space.apply(company.ca.secret("renewal-ca"), company.first.secret("kafka-tls"))
        topics = [topic(name, "renewal", 2, replicas=2) for name in ("signed", "brought")]
        space.apply(cluster("renewal", 2, listeners=LISTENERS), *topics)
        space.wait_ready("kafkacluster", "renewal")
        for one in topics:
            space.wait_ready("kafkatopic", one["metadata"]["name"])
        yield space


@contextlib.contextmanager
def undisturbed(space, port, name, company):
    """Runs clients from two libraries during the block, and asserts that they keep their connections."""
    def brokers():
        pods = space.list("pods", "milena.dev/cluster=renewal")
        return {(pod["metadata"]["uid"], one["restartCount"]) for pod in pods for one in pod["status"]["containerStatuses"]}

    def connections():
        return {client.name: machine.connections(client.process.pid, port) for client in load.clients}

    # A low rate is enough: most of the time is spent waiting for the operator to poll the Secret.
    load = Load(f"renewal-bootstrap.renewal.svc:{port}", name, 2, security=company.security, pause=0.02)
    try:
        load.flows()
        before, started = connections(), brokers()
        assert all(before.values())
        yield
        load.flows()
        now = connections()
        lost = {client: sockets - now[client] for client, sockets in before.items() if sockets - now[client]}
        assert not lost, f"connections were lost: {lost}"
        assert brokers() == started
        load.end()
    finally:
        load.kill()


def renewed(port, change):
    """Makes a change and waits until every broker presents a new certificate."""
    before = certificates.shown(BROKERS, port)
    change()
    until("brokers present a new certificate", lambda: not certificates.shown(BROKERS, port) & before, every=0.5)


def test_operator_issued_certificate(renewal, company):
    with undisturbed(renewal, SIGNED, "signed", company):
        renewed(SIGNED, lambda: renewal.delete("secret", "renewal-listeners"))
        named = {"configuration": {"bootstrap": {"alternativeNames": ["kafka.example"]}}}
        listeners = [{**LISTENERS[0], **named}, *LISTENERS[1:]]
        renewed(SIGNED, lambda: renewal.patch("kafkacluster", "renewal", {"spec": {"listeners": listeners}}))
        # Rotate the CA with a new key, as cert-manager does.
        renewed(SIGNED, lambda: renewal.apply(company.next.secret("renewal-ca")))
        both = company.next.certificate.read_text() + company.ca.certificate.read_text()
        until("the ConfigMap has both CAs", lambda: renewal.get("configmap", "renewal-ca")["data"]["ca.crt"] == both)


def test_user_provided_certificate(renewal, company):
    def refusal():
        conditions = renewal.get("kafkacluster", "renewal")["status"]["conditions"]
        return next((one["message"] for one in conditions if one["reason"] == "CertificateRefused"), None)

    with undisturbed(renewal, BROUGHT, "brought", company):
        renewed(BROUGHT, lambda: renewal.apply(company.second.secret("kafka-tls")))
        second = {company.second.certificate.read_text().strip()}
        assert certificates.shown(BROKERS, BROUGHT) == second
        # A certificate with a mismatched key is rejected.
        renewal.apply(company.first.secret("kafka-tls", key=company.second.key))
        message = until("the KafkaCluster reports CertificateRefused", refusal)
        assert "kafka-tls" in message and "stays in use" in message
        assert renewal.ready("kafkacluster", "renewal")["status"] == "True"
        assert certificates.shown(BROKERS, BROUGHT) == second
        renewal.apply(company.first.secret("kafka-tls"))
        until("CertificateRefused is cleared", lambda: not refusal())
