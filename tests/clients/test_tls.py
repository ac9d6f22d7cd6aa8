"""TLS with every client, certificate renewal under load, and errors for clients that use the wrong protocol."""

import json
import shutil
import socket
import ssl
import subprocess
from pathlib import Path

import pytest

from harness import clients, issuer, tools, wait
from harness.broker import Broker
from harness.logins import Login
from harness.records import contents, numbered

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("tls")]

LIBRARIES = [one for one in clients.CLIENTS if isinstance(one, clients.Library) and not one.protocol]


def encrypted(broker: Broker) -> str:
    """Returns the address of the TLS listener."""
    return f"localhost:{broker.port + 1}"


def broker_with_ca(**options) -> Broker:
    """Returns a broker with a self-generated CA, and reserves the next port for TLS."""
    return Broker(arguments=["--tls"], port=wait.free_ports(2), **options)


@pytest.fixture(scope="module")
def shared():
    broker = broker_with_ca()
    broker.start()
    yield broker
    broker.close()


def trusting(client: clients.Library, broker: Broker) -> clients.Library:
    return client.logged_in(Login(ca=str(broker.data_dir / "ca.crt")))


@pytest.mark.parametrize("client", clients.parameters(LIBRARIES))
def test_client_produces_and_consumes_over_tls(client, shared, name):
    one = trusting(client, shared)
    records = numbered(200)
    try:
        one.produce(encrypted(shared), name, records)
        seen = one.consume(encrypted(shared), name, count=len(records))
        assert contents(seen, "value") == contents(records, "value")
    finally:
        one.close()


@pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])
def test_kafka_tools_connect_over_tls(version, shared, name, tmp_path):
    settings = tmp_path / "client.properties"
    settings.write_text(
        f"security.protocol=SSL\nssl.enabled.protocols={version}\nssl.truststore.type=PEM\n"
        f"ssl.truststore.location={shared.data_dir / 'ca.crt'}\n"
    )
    server = ["--bootstrap-server", encrypted(shared), "--command-config", settings]
    tools.must("topics", *server, "--create", "--topic", name, "--partitions", 1)
    tools.must("console-producer", *server, "--topic", name, stdin="one\ntwo\n")
    read = ["--topic", name, "--from-beginning", "--max-messages", 2]
    assert tools.must("console-consumer", *server, *read).split() == ["one", "two"]


def test_protocol_mismatch_fails_immediately(start_broker):
    broker = start_broker(arguments=["--tls"], port=wait.free_ports(2))
    with socket.create_connection(("127.0.0.1", broker.port + 1)) as plain:
        plain.settimeout(wait.PATIENCE)
        plain.sendall(bytes([0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255]))
        assert plain.recv(1) == b""
    context = ssl.create_default_context()
    with pytest.raises(ssl.SSLError), socket.create_connection(("127.0.0.1", broker.port)) as tcp:
        context.wrap_socket(tcp, server_hostname="localhost")
    broker.wait_for_output("sent plaintext, but this port expects TLS", "looks like a TLS hello")


def test_client_that_distrusts_the_certificate_is_logged(start_broker):
    broker = start_broker(arguments=["--tls"], port=wait.free_ports(2))
    context = ssl.create_default_context()
    address = "127.0.0.1", broker.port + 1
    with pytest.raises(ssl.SSLCertVerificationError), socket.create_connection(address) as tcp:
        context.wrap_socket(tcp, server_hostname="localhost")
    broker.wait_for_output("does not trust the certificate")


def shown(broker: Broker) -> bytes:
    """Returns the certificate that the broker presents to new connections."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with (
        socket.create_connection(("127.0.0.1", broker.port + 1)) as tcp,
        context.wrap_socket(tcp) as connection,
    ):
        return connection.getpeercert(binary_form=True)


def test_a_certificate_is_renewed_under_load(start_broker, name, tmp_path):
    """A producer and a consumer are unaffected by the renewal, and an invalid file is ignored."""
    ca = issuer.create_ca(tmp_path)
    served = tmp_path / "served.crt", tmp_path / "served.key"

    def put(made: tuple[Path, Path]) -> None:
        for new, place in zip(made, served, strict=True):
            shutil.copy(new, f"{place}.new")
            Path(f"{place}.new").rename(place)

    put(issuer.certificate(tmp_path, "first", ca, "/CN=broker"))
    arguments = ["--tls-cert", str(served[0]), "--tls-key", str(served[1])]
    broker = start_broker(arguments=arguments, port=wait.free_ports(2))
    client = clients.BY_NAME["confluent-kafka 2.16.1"].logged_in(Login(ca=str(ca[0])))
    driver = client.open(encrypted(broker))
    try:
        driver.call("create_topic", topic=name, partitions=1, replicas=1, config={})
        driver.call("flood", name="load", topic=name, partitions=1, pause=0.001)
        before = shown(broker)
        served[0].write_text("no certificate")
        broker.wait_for_output("the new certificates are invalid")
        assert shown(broker) == before
        put(issuer.certificate(tmp_path, "second", ca, "/CN=broker"))
        wait.until(lambda: shown(broker) != before, "the new certificate")
        outcome = driver.call("flood_stop", name="load")
        assert not outcome["failed"] and outcome["acked"], outcome["failed"][:3]
        seen = client.consume(encrypted(broker), name, count=len(outcome["acked"]))
        assert len(seen) == len(outcome["acked"])
        # No client had to reconnect.
        assert "SSL" not in driver.errors(), driver.errors()
    finally:
        driver.close()
        client.close()


@pytest.mark.parametrize("names", ["DNS:localhost", None], ids=["version-3", "version-1"])
def test_kafka_ssl_configs_enable_tls(names, start_broker, tmp_path, name):
    ca = issuer.create_ca(tmp_path)
    server = issuer.certificate(tmp_path, "server", ca, "/CN=localhost", names)
    alice = issuer.certificate(tmp_path, "alice", ca, "/CN=alice", names)
    both = tmp_path / "both.pem"
    both.write_text(server[1].read_text() + server[0].read_text())
    first = wait.free_ports(2)
    config = {
        "listeners": f"PLAINTEXT://localhost:{first},SSL://localhost:{first + 1}",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": both,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": ca[0],
        "ssl.client.auth": "required",
    }
    broker = start_broker(config=config, port=first)
    login = Login(ca=str(ca[0]), certificate=str(alice[0]), key=str(alice[1]))
    client = clients.BY_NAME["confluent-kafka 2.16.1"].logged_in(login)
    try:
        records = numbered(10)
        client.produce(encrypted(broker), name, records)
        assert contents(client.consume(encrypted(broker), name, count=10), "value") == contents(records, "value")
    finally:
        client.close()
    asked = ["openssl", "s_client", "-connect", encrypted(broker), "-CAfile", str(ca[0])]
    subprocess.run(asked, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    broker.wait_for_output("requires a client certificate")


def test_three_brokers_have_ports_of_their_own(start_broker, name, tmp_path):
    """The listeners come from the same KafkaCluster resource as in Kubernetes."""
    first = wait.free_ports(6)
    cluster = tmp_path / "cluster.yaml"
    cluster.write_text(
        json.dumps(
            {
                "apiVersion": "milena.dev/v1alpha1",
                "kind": "KafkaCluster",
                "metadata": {"name": "demo"},
                "spec": {
                    "brokers": 3,
                    "storage": {"size": "1Gi"},
                    "listeners": [
                        {"name": "plain", "port": first},
                        {"name": "secure", "port": first + 1, "tls": True},
                    ],
                },
            }
        )
    )
    broker = start_broker(arguments=["--brokers", "3", "--apply", str(cluster)], port=first)
    client = clients.BY_NAME["confluent-kafka 2.16.1"].logged_in(Login(ca=str(broker.data_dir / "ca.crt")))
    secure = f"localhost:{first + 3}"
    try:
        client.driver(secure).call("create_topic", topic=name, partitions=3, replicas=3, config={})
        records = numbered(30)
        client.produce(secure, name, records)
        seen = client.consume(secure, name, partitions=(0, 1, 2), count=30)
        assert sorted(contents(seen, "value")) == sorted(contents(records, "value"))
    finally:
        client.close()
