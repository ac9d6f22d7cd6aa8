"""Kafka Connect with file, MirrorMaker, and Debezium connectors: worker failures, Secrets, restarts, and offsets."""

import json

import pytest
from harness import connect, machine, tools
from harness.kube import cluster, namespace, topic
from harness.wait import until

pytestmark = pytest.mark.long

LISTENERS = [
    {"name": "open", "port": 9092},
    {
        "name": "words",
        "port": 9093,
        "tls": True,
        "authentication": {"type": "scram-sha-512"},
    },
    {"name": "certs", "port": 9094, "tls": True, "authentication": {"type": "tls"}},
    {
        "name": "pods",
        "port": 9095,
        "tls": True,
        "authentication": {"type": "serviceaccount"},
    },
]
STRINGS = "org.apache.kafka.connect.storage.StringConverter"
BYTES = "org.apache.kafka.connect.converters.ByteArrayConverter"
CONFIG = {
    "key.converter": STRINGS,
    "value.converter": STRINGS,
    "plugin.discovery": "service_load",
    "offset.storage.partitions": 2,
    "status.storage.partitions": 1,
    "offset.flush.interval.ms": 1000,
    "scheduled.rebalance.max.delay.ms": 1000,
}
FILES = {
    "volumes": [{"name": "files", "persistentVolumeClaim": {"claimName": "files"}}],
    "volumeMounts": [{"name": "files", "mountPath": "/files"}],
}
# A shell script that keeps appending consecutive numbers to /files/in while the file /files/feed exists.
FEED = "seq 1 50 >/files/in; n=50; while sleep 0.3; do if test -e /files/feed; then seq $((n + 1)) $((n + 50)) >>/files/in; n=$((n + 50)); fi; done"


@pytest.fixture(scope="module")
def space(operator):
    """A namespace with a cluster whose only super user is the test's client, and a volume with an input file."""
    if not tools.are_there():
        pytest.skip("MILENA_KAFKA_TOOLS is not set")
    connect.load_images(connect.WORKER, connect.PLUGINS)
    with namespace("connect") as space:
        few = {
            "offsets.topic.num.partitions": 2,
            "transaction.state.log.num.partitions": 2,
        }
        claim = {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        }
        security = {
            "runAsNonRoot": True,
            "runAsUser": 1000,
            "seccompProfile": {"type": "RuntimeDefault"},
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
        }
        shell = {
            "name": "shell",
            "image": connect.PLUGINS,
            "command": ["sh", "-c", FEED],
            "securityContext": security,
            "volumeMounts": FILES["volumeMounts"],
        }
        space.apply(
            cluster(
                "demo",
                1,
                listeners=LISTENERS,
                authorization={"superUsers": ["ANONYMOUS"]},
                config=few,
            ),
            topic("lines"),
            {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {"name": "files"},
                "spec": claim,
            },
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": "shell"},
                "spec": {
                    "containers": [shell],
                    "volumes": FILES["volumes"],
                    "terminationGracePeriodSeconds": 0,
                },
            },
        )
        space.wait_ready("kafkacluster", "demo")
        yield space


@pytest.fixture(scope="module")
def work(space):
    """Two workers, on which the connector `source` writes the file to the topic `lines`."""
    config = {"topic": "lines", "file": "/files/in", "exactly.once.support": "required"}
    space.apply(
        connect.connect("work", cluster="demo", replicas=2, config=CONFIG, pod=FILES),
        connect.connector("source", "work", "FileStreamSource", config),
    )
    space.wait_ready("kafkaconnect", "work")
    space.wait_ready("kafkaconnector", "source")


def shell(space, script):
    return space.run("exec", "shell", "--", "sh", "-c", script)


def lines(space, file):
    return shell(space, f"if test -e /files/{file}; then cat /files/{file}; fi").split()


def records(space, name):
    return machine.inside(
        *machine.python(
            "reader.py", f"demo-bootstrap.{space.name}:9092", name, "read_committed"
        )
    ).split()


def status(space, name):
    return space.get("kafkaconnector", name)["status"]


def rest(space, path):
    address = space.get("service", "work-connect-api")["spec"]["clusterIP"]
    return json.loads(machine.http_get(address, 8083, path))


def workers(space):
    return {
        pod["metadata"]["name"]: (
            pod["metadata"]["uid"],
            pod["status"]["containerStatuses"][0]["restartCount"],
        )
        for pod in space.list("pods", "milena.dev/connect=work")
    }


def sink(name, file, **spec):
    return connect.connector(
        name, "work", "FileStreamSink", {"topics": ["lines"], "file": file}, **spec
    )


def carry_out(space, name, annotation, text):
    space.run("annotate", "kafkaconnector", name, f"milena.dev/{annotation}={text}")
    until(
        f"{annotation} is carried out",
        lambda: text in status(space, name)["carriedOut"][f"milena.dev/{annotation}"],
    )


def test_each_line_arrives_once_although_workers_are_killed(space, work):
    assert (
        space.get("kafkauser", "work-connect")["spec"]["authentication"]["type"]
        == "scram-sha-512"
    )
    shell(space, "touch /files/feed")
    servers = "demo-bootstrap:9092"
    mirror = {
        "source.cluster.alias": "old",
        "source.cluster.bootstrap.servers": servers,
        "target.cluster.bootstrap.servers": servers,
        "topics": "lines",
        "replication.factor": 1,
        "offset-syncs.topic.replication.factor": 1,
        "sync.topic.acls.enabled": False,
        "source.consumer.isolation.level": "read_committed",
        "exactly.once.support": "required",
        "key.converter": BYTES,
        "value.converter": BYTES,
    }
    space.apply(
        connect.connector(
            "mirror",
            "work",
            "org.apache.kafka.connect.mirror.MirrorSourceConnector",
            mirror,
        ),
        sink("sink", "/files/out"),
    )
    for name in ("source", "mirror", "sink"):
        space.wait_ready("kafkaconnector", name)

    def flows():
        before = len(records(space, "old.lines"))
        until(
            "records are mirrored",
            lambda: len(records(space, "old.lines")) > before,
            every=2,
        )

    for name in ("source", "mirror"):
        flows()
        pod = until(
            "its task has a pod",
            lambda name=name: (
                (one := status(space, name)["tasks"][0]["worker"]) in workers(space)
                and one
            ),
        )
        before = workers(space)[pod]
        machine.kill_pod_process(pod, space.name)
        until(
            "the worker is back",
            lambda pod=pod, before=before: workers(space)[pod] != before,
        )
        until(
            "the worker is ready",
            lambda pod=pod: space.get("pod", pod)["status"]["containerStatuses"][0][
                "ready"
            ],
        )
    flows()
    shell(space, "busybox rm /files/feed; sleep 2")
    written = lines(space, "in")
    for name in ("lines", "old.lines"):
        assert (
            until(
                f"{name} has the last line",
                lambda name=name: (
                    written[-1] in (found := records(space, name)) and found
                ),
                every=2,
            )
            == written
        )
    # Compare sets, because the file sink is not transactional and may write a line twice.
    until(
        "the sink has each line",
        lambda: set(lines(space, "out")) == set(written),
        every=2,
    )
    size = sum(len(line) + 1 for line in written)
    until(
        "the status has the source's offset",
        lambda: status(space, "source")["offsets"][0]["offset"] == {"position": size},
    )
    assert status(space, "source")["topics"] == ["lines"]
    space.run("delete", "kafkaconnector", "mirror", "sink")


def test_connector_pause_stop_and_offset_changes(space, work):
    written = lines(space, "in")
    space.apply(sink("again", "/files/again"))
    until(
        "all is committed",
        lambda: status(space, "again")["offsets"] and lines(space, "again") == written,
        every=1,
    )
    space.patch("kafkaconnector", "again", {"spec": {"state": "paused"}})
    space.wait_reason("kafkaconnector", "again", "Paused")
    shell(space, "seq 1000001 1000100 >>/files/in")
    until("the status has its lag", lambda: status(space, "again")["lag"] >= 100)
    assert lines(space, "again") == written
    space.patch("kafkaconnector", "again", {"spec": {"state": "stopped"}})
    space.wait_reason("kafkaconnector", "again", "Stopped")
    assert "tasks" not in status(space, "again")
    space.patch("kafkaconnector", "again", {"spec": {"state": "running"}})
    written = lines(space, "in")
    until("the sink resumes from its offset", lambda: lines(space, "again") == written, every=1)
    carry_out(space, "again", "reset-offsets", "true")
    until("the sink restarts from the beginning", lambda: lines(space, "again") == written * 2, every=1)
    # Rewind the source connector to the last line of its input file.
    offsets = [
        {
            "partition": {"filename": "/files/in"},
            "offset": {
                "position": sum(len(line) + 1 for line in written) - len("1000100\n")
            },
        }
    ]
    carry_out(space, "source", "alter-offsets", json.dumps(offsets))
    until(
        "the source reads it again",
        lambda: lines(space, "again") == [*written, *written, "1000100"],
        every=1,
    )
    carry_out(space, "again", "restart-task", "0")
    carry_out(space, "again", "restart", "true")
    space.delete("kafkaconnector", "again")


def test_secrets_failures_and_deletions_leave_others_alone(space, work):
    def secret(path):
        space.apply(
            {
                "apiVersion": "v1",
                "kind": "Secret",
                "metadata": {"name": "place"},
                "stringData": {"file": f"{path}\n"},
            }
        )

    def starts_of_source():
        """Counts the task's entries in Connect's status topic. Pod logs can be truncated at any time."""
        reader = machine.python("keys.py", f"demo-bootstrap.{space.name}:9092", "work-connect-status")
        return machine.inside(*reader).split().count("status-task-source-0")

    space.wait_ready("kafkaconnector", "source")
    before = workers(space)
    space.apply(
        sink("hidden", "${secrets:place:file}"),
        connect.connector("wrong", "work", "com.example.Missing", {}),
    )
    assert (
        "no Secret place"
        in space.wait_reason("kafkaconnector", "hidden", "SecretNotUsable")["message"]
    )
    assert (
        "no class com.example.Missing"
        in space.wait_reason("kafkaconnector", "wrong", "ConfigRefused")["message"]
    )
    secret("/files/later/hidden")
    message = space.wait_reason("kafkaconnector", "hidden", "TaskFailed")["message"]
    assert "NoSuchFileException: [hidden]" in message and "later" not in json.dumps(
        [status(space, "hidden"), rest(space, "connectors/hidden")]
    )
    until(
        "the task is restarted repeatedly",
        lambda: status(space, "hidden")["restarts"] >= 2,
    )
    shell(space, "busybox mkdir /files/later")
    space.wait_ready("kafkaconnector", "hidden")
    # Count the source task's starts only now, because adding a connector can rebalance the tasks.
    starts = starts_of_source()
    assert starts > 0
    secret("/files/elsewhere")
    until(
        "the connector uses the updated Secret",
        lambda: shell(space, "test -e /files/elsewhere && echo yes"),
        every=1,
    )
    space.patch("kafkaconnector", "hidden", {"spec": {"config": {"topics": None}}})
    assert (
        "keeps its previous config"
        in space.wait_reason("kafkaconnector", "hidden", "ConfigRefused")["message"]
    )
    assert starts_of_source() == starts
    space.run("delete", "kafkaconnector", "hidden", "wrong")
    until("the connectors are deleted", lambda: rest(space, "connectors") == ["source"], every=1)
    until(
        "the Secret's key is gone",
        lambda: "place_file" not in space.get("secret", "work-connect-secrets")["data"],
    )
    assert workers(space) == before


def test_add_the_plugin_of_a_missing_class(space):
    spec = {"cluster": "demo", "config": CONFIG, "pod": FILES}
    space.apply(
        connect.connect("bare", plugins=[], **spec),
        connect.connector("bare", "bare", "FileStreamSource", {"topic": "bare", "file": "/files/in"}),
    )
    assert "add plugins with spec.plugins" in space.wait_reason("kafkaconnector", "bare", "ConfigRefused")["message"]
    space.apply(connect.connect("bare", **spec))
    space.wait_ready("kafkaconnector", "bare")
    until(
        "the class is listed",
        lambda: "FileStreamSource" in str(space.get("kafkaconnect", "bare")["status"].get("connectorPlugins")),
    )
    space.delete("kafkaconnect", "bare")


@pytest.mark.parametrize("listener", ["certs", "pods"])
def test_workers_authenticate_on_each_listener(space, listener):
    space.apply(
        connect.connect(
            listener, cluster="demo", listener=listener, config=CONFIG, pod=FILES
        ),
        connect.connector(
            listener,
            listener,
            "FileStreamSource",
            {"topic": listener, "file": "/files/in"},
        ),
    )
    space.wait_ready("kafkaconnector", listener)
    written = lines(space, "in")
    until(
        "the lines arrive",
        lambda: (
            status(space, listener)["offsets"] and records(space, listener) == written
        ),
        every=2,
    )
    space.delete("kafkaconnect", listener)
    space.wait_reason("kafkaconnector", listener, "ConnectNotFound")


@pytest.mark.skipif(not connect.POSTGRES, reason="PostgreSQL is not installed")
def test_debezium_brings_each_row_once_although_its_worker_is_killed(space):
    connect.load_images(connect.DEBEZIUM)
    plugins = [
        {
            "name": "postgres",
            "artifacts": [
                {"type": "copy", "reference": connect.DEBEZIUM, "path": "/jars"}
            ],
        }
    ]
    space.apply(
        connect.connect("changes", cluster="demo", plugins=plugins, config=CONFIG)
    )
    with connect.postgres("open sesame") as (address, sql):
        sql(
            "create table orders (id serial primary key); insert into orders default values"
        )
        config = {
            "database.hostname": address,
            "database.dbname": "postgres",
            "database.user": "postgres",
            "database.password": "${secrets:postgres:password}",
            "plugin.name": "pgoutput",
            "topic.prefix": "shop",
            "exactly.once.support": "required",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter.schemas.enable": False,
            "transforms": "row",
            "transforms.row.type": "org.apache.kafka.connect.transforms.ExtractField$Value",
            "transforms.row.field": "after",
        }
        secret = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "postgres"},
            "stringData": {"password": "mistaken"},
        }
        space.apply(
            secret,
            connect.connector(
                "orders",
                "changes",
                "io.debezium.connector.postgresql.PostgresConnector",
                config,
            ),
        )
        assert (
            "password authentication failed"
            in space.wait_reason("kafkaconnector", "orders", "ConfigRefused")["message"]
        )
        space.apply({**secret, "stringData": {"password": "open sesame"}})
        space.wait_ready("kafkaconnector", "orders")

        def insert():
            return int(
                sql(
                    "with new as (insert into orders select from generate_series(1, 50) returning id) select max(id) from new"
                )
            )

        def rows_up_to(last):
            return until(
                "the rows arrive",
                lambda: (
                    (
                        found := [
                            json.loads(one)["id"]
                            for one in records(space, "shop.public.orders")
                        ]
                    )
                    and last in found
                    and found
                ),
                every=2,
            )

        # An interrupted snapshot restarts and repeats its rows, so let it finish first.
        rows_up_to(1)
        rows_up_to(insert())
        for _ in range(10):
            insert()
        machine.kill_pod_process("changes-connect-0", space.name)
        last = insert()
        assert rows_up_to(last) == list(range(1, last + 1))
        space.delete("kafkaconnect", "changes")
