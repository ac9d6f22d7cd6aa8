"""The schema registry: its port, its topic under faults, authentication, ACLs, and broker-side schema validation."""

import base64
import http.client
import json
import socket
import ssl
import struct
import subprocess
import threading
import uuid

import pytest

from conftest import Admin
from harness import clients, issuer, wait, wire
from harness.broker import Broker
from harness.driver import ClientError
from harness.mirror import Mirroring, offset
from harness.records import Record
from harness.secured import GROUP, PASSWORD, Secured
from test_elections import order

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("schemas")]

NOT_ENOUGH_REPLICAS, INVALID_RECORD = 19, 87


class Registry:
    """A REST client that uses a new connection for each request."""

    def __init__(self, port=None, tls=None, **headers):
        self.port, self.tls, self.headers = port or wait.free_ports(), tls, headers

    @property
    def arguments(self):
        return ["--schemas-listen", f"127.0.0.1:{self.port}"]

    def ask(self, method, path, body=None):
        """Returns the status and the JSON body of the response."""
        if self.tls:
            connection = http.client.HTTPSConnection("localhost", self.port, timeout=wait.PATIENCE, context=self.tls)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=wait.PATIENCE)
        try:
            connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, self.headers)
            answer = connection.getresponse()
            assert answer.getheader("Content-Type") == "application/vnd.schemaregistry.v1+json"
            return answer.status, json.loads(answer.read() or "null")
        finally:
            connection.close()

    def must(self, method, path, body=None):
        """Returns the JSON body of a request that must succeed. Retries while the topic has no leader."""
        status, found = wait.until(lambda: (got := self.ask(method, path, body))[0] < 500 and got, path)
        assert status == 200, found
        return found

    def register(self, subject, schema):
        return self.must("POST", f"/subjects/{subject}/versions", schema)["id"]

    def refusal(self, method, path, body=None):
        status, found = self.ask(method, path, body)
        assert status >= 400, found
        return found["error_code"]


def avro(name, *fields):
    fields = [{"name": field, "type": "int"} for field in fields]
    return {"schema": json.dumps({"type": "record", "name": name, "fields": fields}, separators=(",", ":"))}


def framed(schema_id):
    return struct.pack(">bi", 0, schema_id)


@pytest.fixture(scope="module")
def shared():
    registry = Registry()
    broker = Broker(config={"transaction.state.log.num.partitions": 1}, arguments=registry.arguments)
    broker.start()
    yield broker, registry
    clients.BY_NAME["confluent-kafka 2.16.1"].close(broker.bootstrap)
    broker.close()


def test_first_write_creates_the_topic_and_a_kill_loses_nothing(start_broker):
    registry = Registry()
    broker = start_broker(arguments=registry.arguments)
    broker.wait_for_output(f"Schema registry: http://localhost:{registry.port}")
    assert registry.must("GET", "/subjects") == []
    assert registry.refusal("POST", "/subjects/a/versions", {"schema": "{"}) == 42201
    assert not broker.segments("_schemas")

    assert [registry.register(name, avro(name)) for name in "abc"] == [1, 2, 3]
    registry.must("PUT", "/config/a", {"compatibility": "FULL"})
    registry.must("DELETE", "/subjects/c")
    registry.must("DELETE", "/subjects/c?permanent=true")
    broker.restart(kill=True)
    assert registry.must("GET", "/subjects") == ["a", "b"]
    assert registry.must("GET", "/config/a") == {"compatibilityLevel": "FULL"}
    assert registry.register("d", avro("d")) == 4


def test_explicit_registry_port_in_use_stops_the_broker(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as busy:
        broker = Broker(arguments=Registry(busy.getsockname()[1]).arguments, data_dir=tmp_path)
        done = subprocess.run(broker.command(), capture_output=True, text=True, timeout=wait.PATIENCE, check=False)
        broker.close()
    assert done.returncode != 0 and "address already in use" in done.stderr and "--schemas-listen" in done.stderr


def test_invalid_requests_get_an_explanation(shared, name):
    _, registry = shared
    path = f"/subjects/{name}/versions"
    registry.register(name, avro("R"))
    status, refusal = registry.ask("POST", path, avro("R", "added"))
    assert status == 409 and "added" in refusal["message"]
    for body in (b"", b"{", b"[]", b"\xff", b"[" * 100_000):
        assert registry.refusal("POST", "/subjects/new/versions", body) in (400, 42201)
    large = {"schema": json.dumps({"type": "record", "name": "R", "doc": "x" * 1_100_000, "fields": []})}
    assert registry.refusal("POST", path, large) == 42209
    assert Registry(registry.port, Origin="http://example.com").refusal("DELETE", f"/subjects/{name}") == 40301
    assert registry.must("GET", path) == [1]


def test_schemas_produced_directly_to_the_topic_are_loaded(shared, name):
    broker, registry = shared
    highest = registry.register(f"{name}-first", avro(name.replace("-", "_")))
    key = {"keytype": "SCHEMA", "subject": name, "version": 4, "magic": 1}
    value = {"subject": name, "version": 4, "id": highest + 100, "deleted": False, **avro("Copied")}
    records = [Record(b"rubbish", key=b"rubbish"), Record(json.dumps(value).encode(), key=json.dumps(key).encode())]
    Admin(broker.bootstrap).produce("_schemas", records, codec="gzip")
    assert registry.must("POST", f"/subjects/{name}", avro("Copied"))["id"] == highest + 100
    assert registry.register(f"{name}-next", avro("Next")) == highest + 101


@pytest.mark.long
def test_no_id_is_assigned_twice_while_leaders_change(start_broker, admin_of):
    """Registers schemas while each broker restarts in turn.

    The first broker that is running serves the registry. It forwards writes if another broker leads `_schemas`.
    """
    registry = Registry()
    broker = start_broker(arguments=["--brokers", "3", *registry.arguments])
    settings = {"cleanup.policy": "compact"}
    admin_of(broker).call("create_topic", topic="_schemas", partitions=1, assignment=[[1, 2, 0]], config=settings)
    given, failures, done = {}, [], threading.Event()

    def write(writer):
        try:
            while not done.wait(0.02):
                subject = f"w{writer}_{len(given)}"
                given[subject] = registry.register(subject, avro(subject))
                assert registry.must("GET", f"/subjects/{subject}/versions/latest")["id"] == given[subject]
        except Exception as error:
            failures.append(error)

    def see_more_written():
        before = len(given)
        wait.until(lambda: failures or len(given) > before + 8, "more schemas")

    writers = [threading.Thread(target=write, args=(number,)) for number in range(3)]
    for writer in writers:
        writer.start()
    try:
        for number in (1, 2, 0):
            see_more_written()
            order(broker, "stop", number)
            see_more_written()
            order(broker, "start", number)
            wait.until(lambda: len(admin_of(broker).partitions("_schemas")[0][2]) == 3, "all in sync")
    finally:
        done.set()
        for writer in writers:
            writer.join()
    assert not failures and len(set(given.values())) == len(given)
    broker.restart(kill=True)
    assert {one["subject"]: one["id"] for one in registry.must("GET", "/schemas")} == given


def test_ids_resolve_while_the_topic_has_no_leader(start_broker, admin_of):
    registry = Registry()
    broker = start_broker(arguments=["--brokers", "2", *registry.arguments])
    settings = {"cleanup.policy": "compact"}
    admin_of(broker).call("create_topic", topic="_schemas", partitions=1, assignment=[[1]], config=settings)
    known = registry.register("a", avro("a"))
    assert registry.must("GET", "/subjects") == ["a"]
    order(broker, "stop", 1)
    status, found = registry.ask("GET", f"/schemas/ids/{known}")
    assert (status, found["schema"]) == (200, avro("a")["schema"])
    order(broker, "start", 1)
    assert registry.register("b", avro("b")) == known + 1


def test_mirrored_registry_is_read_only_until_the_cutover(start_broker):
    there, registry = Registry(), Registry()
    source = start_broker(arguments=there.arguments)
    first = there.register("a", avro("a"))
    mirror = Mirroring(source, config={"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1})
    mirror.arguments += registry.arguments
    with mirror as here:
        second = there.register("b", avro("b"))
        here.has(source, "_schemas")
        assert [registry.register(name, avro(name)) for name in "ab"] == [first, second]
        status, refusal = registry.ask("POST", "/subjects/c/versions", avro("c"))
        assert status == 422 and "KafkaMirror" in refusal["message"]
        here.cut()
        assert wait.until(lambda: registry.register("c", avro("c")), "a write here") == second + 1


def test_validation_requires_a_schema_of_the_topics_subject(start_broker, admin_of):
    """Schemas are registered on a broker other than the topic's leader, so the leader must refresh its schemas."""
    registry = Registry()
    broker = start_broker(arguments=["--brokers", "2", *registry.arguments])
    settings = {"confluent.value.schema.validation": "true"}
    admin_of(broker).call("create_topic", topic="orders", partitions=1, assignment=[[1]], config=settings)
    wait.until(lambda: offset(broker, "orders") == 0, "a leader")
    with wire.Connection(broker.addresses[1]) as connection:

        def produce(*values):
            """Produces, and retries as clients do if the broker could not read the registry in time."""

            def attempt():
                answer = connection.produce_once("orders", 0, wire.batch(values))
                return answer[0] != NOT_ENOUGH_REPLICAS and answer

            return wait.until(attempt, "a registry lookup")[0]

        assert produce(framed(1)) == INVALID_RECORD
        own, other = registry.register("orders-value", avro("Order")), registry.register("other-value", avro("Other"))
        assert produce(framed(own), framed(own)) == 0
        for wrong in (b"", b"plain text", framed(other), framed(999)):
            assert produce(framed(own), wrong) == INVALID_RECORD
        assert offset(broker, "orders") == 2
        registry.must("DELETE", "/subjects/orders-value")
        wait.until(lambda: produce(framed(own)) == INVALID_RECORD, "a deleted schema to be refused")


def test_validation_of_keys_headers_tombstones_and_compressed_batches(shared, name):
    broker, registry = shared
    admin = Admin(broker.bootstrap)
    admin.create(name, confluent_key_schema_validation="true", confluent_value_schema_validation="true")
    key = framed(registry.register(f"{name}-key", {"schema": '"string"'}))
    value = registry.must("POST", f"/subjects/{name}-value/versions", avro("Order"))
    header = ("__value_schema_id", b"\1" + uuid.UUID(value["guid"]).bytes)
    good = [Record(framed(value["id"]) * 100, key=key), Record(None, key=key), Record(b"bare", headers=(header,))]
    admin.produce(name, good, codec="zstd")
    with pytest.raises(ClientError) as refused:
        admin.produce(name, [Record(framed(value["id"]) * 100, key=framed(value["id"]))], codec="zstd")
    assert refused.value.code == INVALID_RECORD and offset(broker, name) == len(good)


def test_transaction_passes_validation(shared, name):
    """The first batch must wait twice: for the coordinator to verify the transaction, and for a schema lookup."""
    broker, registry = shared
    admin = Admin(broker.bootstrap)
    admin.create(name, confluent_value_schema_validation="true")
    value = framed(registry.register(f"{name}-value", avro("Order")))
    written = [Record(value + bytes([number])) for number in range(20)]
    admin.call("transaction", id=name, topic=name, records=[one.wire() for one in written], offsets=[], commit=True)
    assert [one.value for one in admin.consume(name, count=20)] == [one.value for one in written]


class Guarded(Secured):
    """Adds authorization: alice may write to topics that start with `orders`."""

    def objects(self, open_port):
        self.registry = wait.free_ports()
        for one in super().objects(open_port):
            if one["kind"] == "KafkaCluster":
                one["spec"] |= {"schemaRegistry": {"port": self.registry}, "authorization": {"superUsers": ["admin"]}}
            if one["kind"] == "KafkaUser":
                orders = {"type": "topic", "name": "orders", "patternType": "prefix"}
                one["spec"]["authorization"] = {"acls": [{"resource": orders, "operations": ["Write"]}]}
                admin = {"cluster": "test", "authentication": one["spec"]["authentication"]}
                yield {"apiVersion": GROUP, "kind": "KafkaUser", "metadata": {"name": "admin"}, "spec": admin}
            yield one

    def client(self, authorization=None, certificate=None):
        tls = ssl.create_default_context(cafile=self.ca[0])
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if certificate:
            tls.load_cert_chain(*certificate)
        return Registry(self.registry, tls, **({"Authorization": authorization} if authorization else {}))


def basic(user, password):
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    scene = Guarded(tmp_path_factory.mktemp("guarded"))
    scene.broker.wait_for_output("Schema registry")
    yield scene
    scene.close()


@pytest.mark.parametrize("way", ["password", "token", "token-as-password", "certificate"])
def test_registry_uses_listener_authentication_and_topic_acls(guarded, way):
    token = guarded.tokens.token()
    alice = {
        "password": guarded.client(basic("alice", PASSWORD)),
        "token": guarded.client(f"Bearer {token}"),
        "token-as-password": guarded.client(basic("any", token)),
        "certificate": guarded.client(certificate=guarded.alice),
    }[way]
    secret = guarded.client(basic("admin", PASSWORD)).register("salaries-value", avro("Salary"))
    own = alice.register(f"orders-{way}-value", avro("Order"))
    assert alice.must("GET", f"/schemas/ids/{own}")["schema"] == avro("Order")["schema"]
    assert all(subject.startswith("orders") for subject in alice.must("GET", "/subjects"))
    assert alice.refusal("GET", f"/schemas/ids/{secret}") == 40301
    assert alice.refusal("POST", "/subjects/salaries-value/versions", avro("Salary", "more")) == 40301
    assert alice.refusal("DELETE", f"/subjects/orders-{way}-value") == 40301
    assert alice.refusal("PUT", "/config", {"compatibility": "NONE"}) == 40301
    guarded.broker.wait_for_output(f"registry/subjects/orders-{way}-value/versions", 'refused principal="User:alice"')


def test_wrong_credentials_are_rejected_and_missing_ones_are_anonymous(guarded, tmp_path):
    for authorization in (basic("alice", "guess"), f"Bearer {guarded.tokens.token(aud='others')}"):
        assert guarded.client(authorization).refusal("GET", "/subjects") == 401
    assert "guess" not in guarded.broker.wait_for_output("audit: login refused")
    stranger = issuer.certificate(tmp_path, "alice", issuer.create_ca(tmp_path), "/O=Shop/CN=alice")
    with pytest.raises(OSError):
        guarded.client(certificate=stranger).ask("GET", "/subjects")
    # Without TLS, the registry ignores credentials and treats the client as anonymous.
    for anonymous in (guarded.client(), Registry(guarded.registry, Authorization=basic("admin", PASSWORD))):
        assert anonymous.refusal("POST", "/subjects/orders-value/versions", avro("Order")) == 40301


def test_only_the_configured_listener_authenticates(guarded):
    guarded.broker.env["MILENA_SCHEMAS_LISTENER"] = "scramsha512"
    guarded.broker.restart()
    try:
        assert guarded.client(basic("alice", PASSWORD)).must("GET", "/schemas/types")
        others = [guarded.client(), guarded.client(f"Bearer {guarded.tokens.token()}"), Registry(guarded.registry)]
        for other in [*others, guarded.client(certificate=guarded.alice)]:
            assert other.refusal("GET", "/subjects") == 401
        assert Registry(guarded.registry).must("GET", "/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"]
    finally:
        guarded.broker.env.clear()
        guarded.broker.restart()
