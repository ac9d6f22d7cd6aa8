"""examples/iceberg, with Apache Iceberg's sink connector and REST catalog, MinIO and PyIceberg."""
import json
import subprocess
from pathlib import Path

import pytest
import yaml
from harness import connect, machine, programs
from harness.kube import NO_REBALANCE_DELAY, cluster, kubectl, namespace, topic
from harness.people import REPOSITORY, page
from harness.wait import Refused, until

pytestmark = pytest.mark.long
DRIVERS = Path(__file__).parent / "drivers"
KEYS = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "only-for-tests", "AWS_EC2_METADATA_DISABLED": "true"}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}, {"name": "city", "type": "string"}]}
CONNECTOR, WORKER = "orders-table", "lake-connect-0"


def with_env(env, *command):
    return ["env", *(f"{name}={value}" for name, value in {**KEYS, **env}.items()), *command]


@pytest.fixture(scope="module")
def catalog(operator, tmp_path_factory):
    """Runs the catalog and its bucket where pods can reach them, and yields the catalog's client properties."""
    folder = tmp_path_factory.mktemp("iceberg")
    (folder / "data/warehouse").mkdir(parents=True)
    programs.copy_jars(DRIVERS / "iceberg-catalog/pom.xml", folder / "jars")
    minio = programs.from_conda_forge("minio-server=2025.01.20.14.49.07", "minio")
    node = kubectl("get", "nodes", "-o", "jsonpath={.items[0].status.addresses[0].address}")
    env = {
        "MINIO_ROOT_USER": KEYS["AWS_ACCESS_KEY_ID"], "MINIO_ROOT_PASSWORD": KEYS["AWS_SECRET_ACCESS_KEY"],
        "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "AWS_REGION": "us-east-1",
        "CATALOG_URI": f"jdbc:sqlite:{folder}/catalog.db", "CATALOG_WAREHOUSE": "s3://warehouse/",
        "CATALOG_IO__IMPL": "org.apache.iceberg.aws.s3.S3FileIO", "CATALOG_S3_ENDPOINT": f"http://{node}:19000",
    }
    servers = [machine.start_inside(*with_env(env, *command)) for command in (
        [minio, "server", "--quiet", "--address", f"{node}:19000", folder / "data"],
        ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{folder}/jars/*", "org.apache.iceberg.rest.RESTCatalogServer"],
    )]
    try:
        until("the catalog responds", lambda: machine.http_get(node, 8181, "v1/config"), every=1)
        yield {"uri": f"http://{node}:8181", "s3.endpoint": f"http://{node}:19000", "s3.region": "us-east-1"}
    finally:
        for server in servers:
            server.kill()
            print(server.communicate()[1])


@pytest.fixture(scope="module")
def space(catalog):
    connect.load_images(connect.WORKER, connect.ICEBERG)
    control, workers, connector = yaml.safe_load_all((REPOSITORY / "examples/iceberg/connect.yaml").read_text())
    plugin = workers["spec"]["plugins"][0]
    plugin["artifacts"][0]["reference"] = connect.ICEBERG
    workers["spec"] |= connect.connect("lake", plugins=[plugin], config={"scheduled.rebalance.max.delay.ms": 1000})["spec"]
    connector["spec"]["autoRestart"] = {"enabled": False}
    connector["spec"]["config"] |= {
        "value.converter": "FlatAvroConverter",
        "consumer.override.session.timeout.ms": 10000,
        "iceberg.kafka.session.timeout.ms": 10000,
        "iceberg.control.commit.interval-ms": 3000,
        **{f"iceberg.catalog.{name}": value for name, value in catalog.items()},
    }
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "warehouse"}, "stringData": KEYS}
    with namespace("iceberg") as space:
        brokers = cluster(brokers=1, schemaRegistry={}, config={**NO_REBALANCE_DELAY, "milena.page.changes": True})
        space.apply(brokers, topic("orders", partitions=3), secret, control, workers, connector)
        space.wait_ready("kafkaconnector", CONNECTOR)
        cli(space, json.dumps(ORDER), "schemas", "register", "orders-value")
        yield space


def cli(space, stdin, *words):
    return space.run("exec", "-i", "demo-0", "--", "milena", *words, input=stdin)


def test_table_has_each_record_once_after_a_worker_is_killed(space, catalog):
    python = programs.python("pyiceberg", "pyiceberg[pyarrow]==0.10.0")
    read_table, sent = with_env({}, python, DRIVERS / "iceberg_table.py", json.dumps(catalog)), []

    def produce():
        ids = range(len(sent), len(sent) + 500)
        cli(space, "\n".join(json.dumps({"key": str(id), "value": {"id": id, "city": "Köln"}}) for id in ids),
            "produce", "orders", "--json")
        sent.extend(ids)

    def has_each_record_once():
        ids = json.loads(machine.inside(*read_table, check=False) or "[]")
        assert len(ids) == len(set(ids)), "the table has duplicates"
        return sorted(ids) == sent

    produce()
    until("the first records are in the table", has_each_record_once, every=3)
    for _ in range(5):
        produce()
    machine.kill_pod_process(WORKER, space.name)
    produce()
    until("all records are in the table", has_each_record_once, every=5)


def test_console_shows_the_error_and_restarts_the_connector(space):
    """The task fails on a record whose schema is not registered yet."""
    cli(space, "\0\0\0\0\x02\x01\0", "produce", "orders", "--raw")
    until("the task fails", lambda: space.get("kafkaconnector", CONNECTOR)["status"]["tasks"][0]["state"] == "FAILED")
    cli(space, json.dumps({**ORDER, "name": "Refund"}), "schemas", "register", "refunds-value")
    python = programs.python("playwright", "playwright==1.66.1")
    with page(space, "demo") as console:
        subprocess.run([python, DRIVERS / "console_restart.py", console.origin, CONNECTOR, "Exception"], check=True)
    # kubectl reads an object before it patches it, which brokers do not need to do.
    space.run("create", "role", "get-connectors", "--verb=get", "--resource=kafkaconnectors")
    space.run("create", "rolebinding", "get-connectors", "--role=get-connectors", f"--serviceaccount={space.name}:demo-broker")
    with pytest.raises(Refused, match="may restart a KafkaConnector, and nothing else"):
        broker = f"--as=system:serviceaccount:{space.name}:demo-broker"
        space.run("annotate", "kafkaconnector", CONNECTOR, "milena.dev/reset-offsets=true", broker)
