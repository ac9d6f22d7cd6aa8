"""The schema registry with clients in 3 languages, with KafkaSchemas from files, and together with Karapace."""

import json
import subprocess

import pytest

from conftest import Admin
from harness import clients, karapace, venvs, wait
from harness.broker import Broker
from harness.driver import DRIVERS
from harness.karapace import Karapace, answer, ask

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("schema-clients")]

KINDS = ("avro", "json", "protobuf")
ORDERS = dict.fromkeys(KINDS, {"id": "o-1", "total": {"cents": 250}})
MONEY = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "int"}]}
NOTE, DUE = {"name": "note", "type": "string", "default": ""}, {"name": "due", "type": "long"}


def python():
    return [venvs.python("confluent-kafka-2.16.1-schemas"), DRIVERS / "serialisers/serialisers.py"]


def javascript():
    install = ("npm", "install", "--silent", "--no-fund", "--no-audit", "@confluentinc/schemaregistry@1.10.1")
    return ["node", clients.built("node", (DRIVERS / "serialisers/serialisers.js",), install) / "serialisers.js"]


def franz_go():
    return [clients.built("go", tuple(sorted((DRIVERS / "sr").iterdir())), ("go", "build", "-o", "sr", ".")) / "sr"]


def run(client, port, *arguments):
    command = [*client(), f"http://127.0.0.1:{port}", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * wait.PATIENCE, check=False)
    assert done.returncode == 0, done.stderr[-4000:]
    return json.loads(done.stdout)


def with_registry(*arguments):
    """Returns a broker that is not started yet, and its registry port."""
    port = wait.free_ports()
    return Broker(arguments=["--schemas-listen", f"127.0.0.1:{port}", *arguments]), port


@pytest.fixture(scope="module")
def shared():
    broker, port = with_registry()
    broker.start()
    yield broker, port
    clients.BY_NAME["confluent-kafka 2.16.1"].close(broker.bootstrap)
    broker.close()


def order(*more):
    fields = [{"name": "total", "type": "Money"}, *more]
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def test_records_of_three_serializers_pass_schema_validation(shared, name):
    broker, port = shared
    for kind in KINDS:
        Admin(broker.bootstrap).create(f"{name}-{kind}", confluent_value_schema_validation="true")
    assert run(python, port, "round_trip", name, broker.bootstrap) == ORDERS


@pytest.mark.parametrize(
    "client", [python, pytest.param(javascript, marks=pytest.mark.long), pytest.param(franz_go, marks=pytest.mark.long)]
)
def test_subject_lifecycle(shared, name, client):
    assert run(client, shared[1], "administer", name) == "done"


@pytest.mark.long
@pytest.mark.parametrize(("writer", "reader"), [(python, javascript), (javascript, python)])
def test_one_language_reads_what_another_wrote(shared, name, writer, reader):
    written = run(writer, shared[1], "write", name)
    assert run(reader, shared[1], "read", name, json.dumps(written)) == ORDERS


def test_kafkaschemas_of_a_file_are_registered_or_refused(tmp_path):
    file = tmp_path / "schemas.yaml"
    broker, port = with_registry("--apply", str(file))

    def write(*more, **spec):
        uses = [{"name": "Money", "subject": "money"}]
        orders = {"topic": "orders", "schema": order(*more), "references": uses, **spec}
        # The referenced schema comes last.
        specs = {"orders": orders, "money": {"schema": json.dumps(MONEY)}}
        kind = {"apiVersion": "milena.dev/v1alpha1", "kind": "KafkaSchema"}
        objects = [
            {**kind, "metadata": {"name": name}, "spec": {"cluster": "demo", **one}} for name, one in specs.items()
        ]
        file.write_text("\n---\n".join(map(json.dumps, objects)))

    def start_and_stop():
        """Starts and stops the broker. Returns its output lines about KafkaSchemas, and the subject's versions."""
        broker.log.write_text("")
        broker.start()
        said = [
            line for line in broker.wait_for_output("Stop with Ctrl-C").splitlines() if line.startswith("kafkaschema/")
        ]
        versions = answer(port, "GET", "/subjects/orders-value/versions")
        broker.stop()
        return said, versions

    def refusal():
        done = subprocess.run(broker.command(), capture_output=True, text=True, timeout=wait.PATIENCE, check=False)
        assert done.returncode != 0
        return done.stderr

    try:
        write()
        assert start_and_stop() == (["kafkaschema/money created", "kafkaschema/orders created"], [1])
        assert start_and_stop() == ([], [1])
        write(DUE)
        said = refusal()
        assert "KafkaSchema orders" in said and "due" in said and "spec.compatibility" in said
        write(type="PROTOBUF", references=[])
        assert "spec.type is PROTOBUF" in refusal()
        write(subject="other")
        assert "spec.subject" in refusal()
        write(DUE, compatibility="FORWARD")
        assert start_and_stop() == (["kafkaschema/orders configured"], [1, 2])
    finally:
        broker.close()


def contents(port):
    """Returns every subject with its compatibility level, and the ID, type, references and text of its versions."""

    def version(subject, number):
        found = answer(port, "GET", f"/subjects/{subject}/versions/{number}")
        kind, text = found.get("schemaType", "AVRO"), found["schema"]
        text = "".join(text.split()) if kind == "PROTOBUF" else json.loads(text)
        return number, found["id"], kind, found.get("references") or [], text

    return {
        subject: (
            answer(port, "GET", f"/config/{subject}?defaultToGlobal=true")["compatibilityLevel"],
            [version(subject, number) for number in answer(port, "GET", f"/subjects/{subject}/versions")],
        )
        for subject in answer(port, "GET", "/subjects")
    }


def fill(port, prefix):
    """Writes every kind of record that both registries support, and returns the assigned schema IDs."""

    def register(subject, text, kind="AVRO", **more):
        body = {"schema": text, "schemaType": kind, **more}
        return answer(port, "POST", f"/subjects/{prefix}-{subject}/versions", body)["id"]

    def uses(name, subject):
        return [{"name": name, "subject": f"{prefix}-{subject}", "version": 1}]

    head = f'syntax = "proto3"; package {prefix};'
    ids = [
        register("money", json.dumps({**MONEY, "doc": prefix})),
        register("orders", order(), references=uses("Money", "money")),
        register("orders", order(NOTE), references=uses("Money", "money")),
        register("json", json.dumps({"title": prefix, "type": "object"}), "JSON"),
        register("base", head + " message Money { int32 cents = 1; }", "PROTOBUF"),
        register(
            "proto",
            head + ' import "base.proto"; message Order { Money total = 1; }',
            "PROTOBUF",
            references=uses("base.proto", "base"),
        ),
        *(register(name, json.dumps({"type": "fixed", "name": prefix + name, "size": 1})) for name in ("hard", "soft")),
    ]
    answer(port, "PUT", f"/config/{prefix}-orders", {"compatibility": "FULL_TRANSITIVE"})
    for path in ("orders/versions/1", "soft", "hard", "hard?permanent=true"):
        answer(port, "DELETE", f"/subjects/{prefix}-{path}")
    return ids


@pytest.mark.long
@pytest.mark.skipif(not karapace.PROGRAM, reason="MILENA_KARAPACE is not set")
def test_karapace_hands_its_topic_over_and_takes_it_back(start_broker, tmp_path):
    port = wait.free_ports()
    broker = start_broker(arguments=["--schemas-listen", f"127.0.0.1:{port}"])
    with Karapace(broker.bootstrap, tmp_path / "karapace.log") as other:
        other.wait_until_it_writes()
        answer(other.port, "PUT", "/config", {"compatibility": "FULL"})
        theirs = fill(other.port, "theirs")
        written = contents(other.port)
    assert len(written) == 5
    assert contents(port) == written
    assert ask(port, "GET", f"/schemas/ids/{theirs[-1]}")[0] == 200, "soft-deleted schemas resolve"
    ours = fill(port, "ours")
    assert min(ours) > max(theirs)
    with Karapace(broker.bootstrap, tmp_path / "karapace.log") as other:
        other.wait_until_it_writes()
        assert contents(other.port) == contents(port)
        assert min(fill(other.port, "again")) > max(ours)
        assert contents(other.port) == contents(port)
