"""Behavior of Kafka's images and scripts that Compose files depend on."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from harness import image, wait

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("image")]
STARTED = "Kafka Server started"
SERIALIZATION = "org.apache.kafka.common.serialization"


@pytest.fixture(scope="module")
def image_id():
    if not (image.ARCHIVE.exists() and shutil.which("buildah")):
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"needs buildah, and {image.ARCHIVE} of .ci/images")
    return image.load()


@pytest.fixture
def container(image_id):
    created = []

    def create(environment, **options):
        created.append(image.Container(image_id, environment, **options))
        return created[-1]

    yield create
    for one in created:
        one.close()


def accepted_passwords(kafka, port, user, passwords):
    """Returns the combinations of SCRAM hash size and password with which the user can authenticate."""

    def is_accepted(bits, password):
        client = f"-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-{bits}"
        credentials = f"-X sasl.username={user} -X sasl.password={password}"
        return kafka.exec(f"milena -b localhost:{port} {client} {credentials} brokers").returncode == 0

    return [(bits, password) for bits in (256, 512) for password in passwords if is_accepted(bits, password)]


def test_api_versions_succeeds_if_only_the_advertised_address_is_unreachable(container):
    port = wait.free_ports(2)
    environment = {
        "KAFKA_LISTENERS": f"PLAINTEXT://:{port}",
        "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://localhost:{port + 1}",
    }
    kafka = container(environment).start().wait_for(STARTED)
    output = kafka.must(f"kafka-broker-api-versions --bootstrap-server localhost:{port}")
    assert output.startswith(f"localhost:{port + 1} (id: 1 rack: null isFenced: false) -> ERROR: ")
    unreachable = f"--bootstrap-server localhost:{port + 1} --command-property default.api.timeout.ms=1"
    assert kafka.exec(f"kafka-broker-api-versions {unreachable}").returncode == 1


def children(pid):
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def test_pid_1_reaps_orphans_and_forwards_signals_and_exit_codes(container, tmp_path):
    # A chroot has no PID namespace, so this test runs the image's programs in a namespace of its own.
    program = Path(image.buildah("mount", container({}).name)) / "usr/bin/milena-kafka"
    as_pid_1 = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child"]
    port, log = wait.free_ports(), tmp_path / "log"
    start = f"(sleep infinity &); exec {program} run KAFKA_LISTENERS=PLAINTEXT://localhost:{port}"
    environment = {"PATH": os.environ["PATH"], "TMPDIR": tmp_path, "KAFKA_LOG_DIRS": tmp_path / "data"}
    with log.open("w") as output:
        namespace = subprocess.Popen([*as_pid_1, "sh", "-c", start], env=environment, stdout=output)
    try:
        wait.until(lambda: STARTED in log.read_text() or namespace.poll() is not None, "the broker")
        (pid_1,) = children(namespace.pid)
        (orphan,) = [pid for pid in children(pid_1) if Path(f"/proc/{pid}/comm").read_text() == "sleep\n"]
        os.kill(orphan, signal.SIGKILL)
        wait.until(lambda: orphan not in children(pid_1), "the orphan to be reaped")
        assert wait.answers(f"127.0.0.1:{port}")
        os.kill(pid_1, signal.SIGTERM)
        assert namespace.wait(wait.PATIENCE) == 0
    finally:
        namespace.kill()
        namespace.wait()
    assert subprocess.run([*as_pid_1, program, "kafka-topics"], check=False).returncode == 1


def test_oauthbearer_listener_stays_closed_while_the_others_serve(container):
    port = wait.free_ports(3)
    tokens, controller = port + 1, port + 2
    listeners = f"TOKENS://kafka:{tokens},PLAINTEXT://kafka:{port}"
    environment = {
        "KAFKA_LISTENERS": f"{listeners},CONTROLLER://:{controller}",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "TOKENS:SASL_PLAINTEXT",
        "KAFKA_LISTENER_NAME_TOKENS_SASL_ENABLED_MECHANISMS": "OAUTHBEARER",
        "KAFKA_LISTENER_NAME_TOKENS_OAUTHBEARER_SASL_SERVER_CALLBACK_HANDLER_CLASS": "com.example.Validator",
    }
    kafka = container(environment).start().wait_for(STARTED)
    assert "WARNING: listener TOKENS enables OAUTHBEARER" in kafka.log()
    change = f"--alter --broker 1 --add-config advertised.listeners=[{listeners}]"
    kafka.must(f"kafka-configs --bootstrap-server kafka:{port} {change}")
    kafka.must(f"kafka-topics --bootstrap-server kafka:{port} --list")
    assert not wait.answers(f"127.0.0.1:{tokens}")


def test_console_consumer_applies_deserializers_and_commits_only_what_it_printed(container):
    port = wait.free_ports()
    kafka = container({"KAFKA_LISTENERS": f"PLAINTEXT://:{port}", "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": 1})
    kafka.start().wait_for(STARTED)
    topic = f"--bootstrap-server localhost:{port} --topic counts"
    lines = "\0\1\t\0\0\1\0\n\0\2\tbad\n\0\3\t\0\0\0\7\n"
    kafka.must(f"kafka-console-producer {topic} --property parse.key=true", lines)
    consume = (
        f"kafka-console-consumer {topic} --from-beginning --formatter kafka.tools.DefaultMessageFormatter"
        f" --property print.key=true --key-deserializer {SERIALIZATION}.ShortDeserializer"
        f" --property value.deserializer={SERIALIZATION}.IntegerDeserializer --group readers"
    )
    failed = kafka.exec(f"{consume} --max-messages 3")
    assert (failed.returncode, failed.stdout) == (1, "1\t256\n")
    assert "SerializationException: counts-0 at offset 1" in failed.stderr
    assert kafka.must(f"{consume} --max-messages 2 --skip-message-on-error") == "3\t7\n"
    unknown = kafka.exec(f"kafka-console-consumer {topic} --formatter com.example.Formatter")
    assert unknown.returncode == 1 and "com.example.Formatter cannot be loaded" in unknown.stderr


def test_replica_assignment_places_new_topics_and_partitions(container):
    first = wait.free_ports(4)
    for node, port in [(1, first), (2, first + 2)]:
        environment = {
            "KAFKA_NODE_ID": node,
            "KAFKA_PROCESS_ROLES": "broker,controller",
            "KAFKA_LISTENERS": f"PLAINTEXT://kafka:{port},CONTROLLER://kafka:{port + 1}",
            "KAFKA_CONTROLLER_QUORUM_VOTERS": f"1@kafka:{first + 1},2@kafka:{first + 3}",
        }
        kafka = container(environment).start()
    kafka.wait_for(STARTED)
    topics = f"kafka-topics --bootstrap-server kafka:{port} --topic"
    create = f"{topics} placed --create --if-not-exists --replica-assignment 2:1,2:1 --config retention.ms=1000000"
    assert kafka.must(f"{create} && {create}") == "Created topic placed.\n"
    kafka.must(f"{topics} placed --alter --partitions 4 --replica-assignment 1:2,1:2,2:1,1:2")
    summary, *partitions = kafka.must(f"{topics} placed --describe").splitlines()
    assert "retention.ms=1000000" in summary
    assert [line.split("Replicas: ")[1].split()[0] for line in partitions] == ["2,1", "2,1", "2,1", "1,2"]
    for options, error in [("9", "InvalidReplicaAssignment"), ("1 --partitions 1", "can't be used with")]:
        rejected = kafka.exec(f"{topics} other --create --replica-assignment {options}")
        assert rejected.returncode == 1 and error in rejected.stderr


@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SASL_PLAINTEXT", "SASL_SSL"])
def test_bitnami_client_files_work_with_the_client_listener(container, tmp_path, protocol):
    port = wait.free_ports()
    environment = {
        "KAFKA_CFG_LISTENERS": f"CLIENT://localhost:{port}",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": f"CLIENT:{protocol}",
        "KAFKA_CFG_OFFSETS_TOPIC_NUM_PARTITIONS": 1,
        "KAFKA_CLIENT_USERS": "ann",
        "KAFKA_CLIENT_PASSWORDS": "se=cret",
    }
    tmp_path.chmod(0o777)
    kafka = container(environment, user="1001", volumes={"/bitnami/kafka/config/certs": tmp_path})
    if protocol == "SASL_SSL":
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout kafka.keystore.key"
        names = "-subj /CN=localhost -addext subjectAltName=DNS:localhost"
        request = f"openssl req -config /dev/null -x509 {key} {names} -out kafka.keystore.pem"
        kafka.must(f"cd /bitnami/kafka/config/certs && {request} && cp kafka.keystore.pem kafka.truststore.pem")
    kafka.start().wait_for(STARTED)
    topic, config = f"--bootstrap-server localhost:{port} --topic greetings", "/opt/bitnami/kafka/config"
    kafka.must(f"kafka-console-producer.sh {topic} --producer.config {config}/producer.properties", "hello\n")
    consume = f"kafka-console-consumer.sh {topic} --consumer.config {config}/consumer.properties"
    assert kafka.must(f"{consume} --from-beginning --max-messages 1") == "hello\n"


def scram_listeners(port):
    return {
        "KAFKA_LISTENERS": f"PLAINTEXT://localhost:{port},SASL_PLAINTEXT://localhost:{port + 1}",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-256,SCRAM-SHA-512",
    }


def test_kafka_configs_changes_one_scram_mechanism_at_a_time(container):
    port = wait.free_ports(2)
    kafka = container(scram_listeners(port)).start().wait_for(STARTED)
    configs = f"kafka-configs --bootstrap-server localhost:{port} --user ann"
    kafka.must(f"{configs} --alter --add-config 'SCRAM-SHA-256=[password=one]'")
    assert accepted_passwords(kafka, port + 1, "ann", ["one"]) == [(256, "one")]
    kafka.must(f"{configs} --alter --add-config 'SCRAM-SHA-512=[iterations=5000,password=two]'")
    assert accepted_passwords(kafka, port + 1, "ann", ["one", "two"]) == [(256, "one"), (512, "two")]
    assert "SCRAM-SHA-256=iterations=4096, SCRAM-SHA-512=iterations=5000" in kafka.must(f"{configs} --describe")
    kafka.must(f"{configs} --alter --delete-config SCRAM-SHA-256")
    assert kafka.exec(f"{configs} --alter --delete-config SCRAM-SHA-256").returncode == 1
    assert accepted_passwords(kafka, port + 1, "ann", ["one", "two"]) == [(512, "two")]


def test_add_scram_sets_one_mechanism_at_a_time(container):
    port = wait.free_ports(2)
    kafka = container(scram_listeners(port))
    added = [(256, "ann", "one"), (512, "ann", "two"), (512, "bob", "three")]
    options = [f"--add-scram 'SCRAM-SHA-{bits}=[name={user},password={password}]'" for bits, user, password in added]
    kafka.must(f"kafka-storage format -t x -c x {' '.join(options)}")
    kafka.start().wait_for(STARTED)
    assert accepted_passwords(kafka, port + 1, "ann", ["one", "two"]) == [(256, "one"), (512, "two")]
    assert accepted_passwords(kafka, port + 1, "bob", ["three"]) == [(512, "three")]
