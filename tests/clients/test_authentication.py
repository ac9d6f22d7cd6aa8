"""Every client with every authentication method that it supports, token expiry, and authentication errors."""

import re

import pytest

from harness import clients, tools, wait
from harness.cli import milena
from harness.driver import ClientError
from harness.records import contents, numbered
from harness.secured import WAYS, Elsewhere, Secured

# Methods that each client does not support.
WITHOUT = {
    "kafka-go 0.4.49": {"oauth"},
    "kafka-python 1.4.7": {"scram-sha-256", "scram-sha-512"},
    "kafka-python 1.3.5": {"scram-sha-256", "scram-sha-512", "oauth"},
    "PyKafka 2.8.0": WAYS.keys() - {"tls"},
    "PyKafka 2.8.0 (2.0.0)": WAYS.keys() - {"tls"},
}
pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("logins")]


def pairs():
    """Returns every supported pair of client and authentication method."""
    libraries = [one for one in clients.CLIENTS if isinstance(one, clients.Library) and not one.protocol]
    return [
        pytest.param(client, way, id=f"{client.name.replace(' ', '-')}-{way}", marks=[pytest.mark.long] * client.long)
        for client in libraries
        for way in (Elsewhere().ways if Elsewhere.FILE else WAYS)
        if way not in WITHOUT.get(client.name, ())
    ]


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A broker with one listener per authentication method, and the user alice."""
    scene = Elsewhere() if Elsewhere.FILE else Secured(tmp_path_factory.mktemp("logins"))
    yield scene
    scene.close()


@pytest.fixture
def open_client():
    """A function that returns an authenticated client. It is closed when the test ends."""
    opened = []

    def open_client(client, login):
        opened.append(client.logged_in(login))
        return opened[-1]

    yield open_client
    for client in opened:
        client.close()


@pytest.mark.parametrize(("client", "way"), pairs())
def test_a_client_logs_in(secured, open_client, name, client, way):
    """The client both produces and consumes, so it authenticates more than once."""
    user, written = open_client(client, secured.login(way)), numbered(5)
    user.produce(secured.address(way), name, written)
    assert contents(user.consume(secured.address(way), name, count=5), "value") == contents(written, "value")


@pytest.mark.parametrize("way", ["plain", "scram-sha-512", "oauth"])
def test_wrong_credentials_cause_an_authentication_error(secured, open_client, name, tmp_path, way):
    """The Java client reports the error instead of retrying forever."""
    token = tmp_path / "token"
    token.write_text(secured.tokens.token(aud="others"))
    wrong = {"token": str(token)} if way == "oauth" else {"password": "guess"}
    user = open_client(clients.BY_NAME["Java client 4.3"], secured.login(way, **wrong))
    with pytest.raises(ClientError) as refused:
        user.produce(secured.address(way), name, numbered(1))
    assert refused.value.kind == "SaslAuthenticationException"
    said = secured.broker.wait_for_output("audit: login refused")
    assert "guess" not in said and (way == "oauth" or 'login refused principal="User:alice"' in said)


def test_authentication_is_audited(secured, open_client, name):
    """The audit log has the principal and the client address."""
    user = open_client(clients.BY_NAME["franz-go 1.22.3"], secured.login("tls"))
    user.produce(secured.address("tls"), name, numbered(1))
    said = secured.broker.wait_for_output('object="listener/tls" mechanism="TLS"')
    assert re.search(r'audit: login principal="User:alice" address=127\.0\.0\.1:\d+ object="listener/tls"', said)


MORE = [
    pytest.param(name, marks=pytest.mark.long)
    for name in ("franz-go 1.22.3", "Sarama 1.50.3", "KafkaJS 2.2.4", "kafka-python 3.0.12")
]


@pytest.mark.parametrize("client", ["Java client 4.3", "confluent-kafka 2.16.1", *MORE])
def test_a_consumer_outlives_its_token(secured, open_client, name, tmp_path, client):
    """The consumer reauthenticates with the next token, which the kubelet would provide, and misses no record."""
    token = tmp_path / "token"
    token.write_text(secured.tokens.token())
    address, login = secured.address("oauth"), secured.login("oauth", token=str(token))
    user = open_client(clients.BY_NAME[client], login)
    writer = open_client(clients.BY_NAME["kafka-python 3.0.12"], secured.login("scram-sha-512"))
    writer.produce(secured.address("scram-sha-512"), name, numbered(1, "before"))
    # Issued last, so that the clients' startup does not use up its lifetime.
    token.write_text(secured.tokens.token(lifetime=60))
    member, seen = user.member(address, "reader", name, name), []

    def reads(wanted):
        seen.extend(record.value.decode() for record in member.drain())
        return wanted in seen

    wait.until(lambda: reads("before0"), "the first record")
    before = secured.metric("milena_successful_authentication_total")
    ended = secured.metric("milena_expired_connections_killed_total")
    (tmp_path / "next").write_text(secured.tokens.token(lifetime=600))
    (tmp_path / "next").replace(token)
    wait.until(lambda: secured.metric("milena_successful_authentication_total") > before, "reauthentication")
    writer.produce(secured.address("scram-sha-512"), name, numbered(1, "after"))
    wait.until(lambda: reads("after0"), "the record after the token's end")
    assert seen == ["before0", "after0"]
    member.leave()
    assert secured.metric("milena_expired_connections_killed_total") == ended, "the session did not expire"


def test_issuer_key_rotation(secured, open_client, name):
    secured.tokens.rotate()
    secured.token.write_text(secured.tokens.token())
    user = open_client(clients.BY_NAME["franz-go 1.22.3"], secured.login("oauth"))
    user.produce(secured.address("oauth"), name, numbered(1))


def test_token_file_can_have_a_byte_order_mark(secured, tmp_path):
    token = tmp_path / "token"
    token.write_text(secured.tokens.token(), encoding="utf-8-sig")
    options = [f"-X{key}={value}" for key, value in secured.login("oauth", token=str(token)).java().items()]
    milena("-b", secured.address("oauth"), *options, "topics")


def test_scram_credentials_from_kafka_configs(secured, open_client, name):
    """kafka-configs.sh creates a user with a custom iteration count, and deletes it again."""

    def alter(*change):
        user = ["--alter", "--entity-type", "users", "--entity-name", name]
        tools.must("configs", "--bootstrap-server", secured.broker.bootstrap, *user, *change)

    login, address = secured.login("scram-sha-512", user=name, password="other"), secured.address("scram-sha-512")
    alter("--add-config", "SCRAM-SHA-512=[iterations=8192,password=other]")
    open_client(clients.BY_NAME["franz-go 1.22.3"], login).produce(address, name, numbered(1))
    alter("--delete-config", "SCRAM-SHA-512")
    with pytest.raises(ClientError):
        open_client(clients.BY_NAME["Java client 4.3"], login).produce(address, name, numbered(1))


def test_console_tools_authenticate(secured, name, tmp_path):
    """The credentials are in the --command-config file."""
    settings = tmp_path / "client.properties"
    login = secured.login("scram-sha-512").java()
    settings.write_text("".join(f"{key}={value}\n" for key, value in login.items()))
    where = ["--bootstrap-server", secured.address("scram-sha-512"), "--command-config", settings]
    tools.must("topics", *where, "--create", "--topic", name)
    assert name in tools.must("topics", *where, "--list").split()
