"""A beginner's Kafka tutorial, run verbatim and with --bootstrap-server instead of --zookeeper."""

import os
import re
import subprocess
import tempfile

import pytest

from harness import tools, venvs, wait
from harness.broker import Broker, External
from harness.outputs import text_of

TYPED = """\
bin/kafka-topics.sh --create --zookeeper localhost:2181 --replication-factor 1 --partitions 1 --topic sample
bin/kafka-topics.sh --list --zookeeper localhost:2181
bin/kafka-topics.sh --describe --zookeeper localhost:2181 --topic sample
"""
CONSUMER = """\
from kafka import KafkaConsumer
consumer = KafkaConsumer('sample')
for message in consumer:
    print (message)
"""
PRODUCER = """\
from kafka import KafkaProducer
producer = KafkaProducer(bootstrap_servers='localhost:9092')
producer.send('sample', b'Hello, World!')
producer.send('sample', key=b'message-two', value=b'This is Kafka-Python')
"""
# Runs a tutorial program with the library's log on stderr, which shows when the consumer is ready.
LISTENING = "import logging, sys; logging.basicConfig(level=logging.DEBUG); exec(compile(sys.argv[1], 'page', 'exec'))"
pytestmark = [pytest.mark.long, pytest.mark.xdist_group("port-9092")]


@pytest.fixture(scope="module")
def page():
    """The broker that the tutorial expects: on localhost:9092, with ZooKeeper, and otherwise default configs."""
    external = os.environ.get("MILENA_TEST_BOOTSTRAP", "")
    if external:
        if not external.endswith(":9092"):
            (pytest.fail if os.environ.get("CI") else pytest.skip)("the tutorial needs port 9092")
        yield External(external)
        return
    broker = Broker(port=9092)
    broker.config = {}
    arguments = ["--zookeeper-listen", "127.0.0.1:2181", "--data-dir", str(broker.data_dir)]
    broker.command = lambda: [*Broker.command(broker)[:1], *arguments]
    broker.start()
    yield broker
    broker.close()


def topics(*arguments):
    return tools.must("topics", *arguments, "--bootstrap-server", "localhost:9092")


def start(environment, program, **more):
    return subprocess.Popen([venvs.python(environment), "-u", "-c", LISTENING, program], text=True, **more)


def shell(library):
    """Starts the tutorial's interactive Python shell, which stays open after the last line."""
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    return subprocess.Popen([venvs.python(library), "-i"], stdin=subprocess.PIPE, text=True, **quiet)


@pytest.mark.parametrize("library", ["kafka-python-3.0.12", "kafka-python-1.3.5"])
def test_hello_world(page, library):
    if "sample" in topics("--list").split():
        topics("--delete", "--topic", "sample")
    topics("--create", "--replication-factor", "1", "--partitions", "1", "--topic", "sample")
    assert "sample" in topics("--list").split()
    assert "Topic: sample\tPartition: 0" in topics("--describe", "--topic", "sample")
    with tempfile.TemporaryFile("w+") as shown, tempfile.TemporaryFile("w+") as log:
        consumer = start(library, CONSUMER, stdout=shown, stderr=log)
        try:
            wait.until(lambda: "FetchRequest" in text_of(log), "the consumer listening")
            with shell(library) as producer:
                producer.stdin.write(PRODUCER)
                producer.stdin.flush()
                wait.until(lambda: len(text_of(shown).splitlines()) == 2, "two lines")
        finally:
            consumer.kill()
            consumer.wait()
        lines = text_of(shown).splitlines()
    assert re.match(r"ConsumerRecord\(topic='?sample'?, partition=0, ", lines[0])
    assert "offset=0" in lines[0] and "key=None" in lines[0] and "value=b'Hello, World!'" in lines[0]
    assert "offset=1" in lines[1] and "key=b'message-two'" in lines[1] and "value=b'This is Kafka-Python'" in lines[1]


def test_tutorial_commands_verbatim(page):
    """Uses the tools of the Kafka release that the tutorial names."""
    if isinstance(page, External):
        pytest.skip("needs Milena's ZooKeeper emulation")
    if "sample" in topics("--list").split():
        topics("--delete", "--topic", "sample")
    said = [tools.must("1.1.0", "kafka.admin.TopicCommand", *line.split()[1:]) for line in TYPED.splitlines()]
    assert said[0] == 'Created topic "sample".\n' and "sample" in said[1].split()
    assert "\tTopic: sample\tPartition: 0\tLeader: 0\tReplicas: 0\tIsr: 0" in said[2].splitlines()


def test_console_producer_and_consumer(page):
    if "console" not in topics("--list").split():
        topics("--create", "--replication-factor", "1", "--partitions", "1", "--topic", "console")
    server = ["--bootstrap-server", "localhost:9092", "--topic", "console"]
    tools.must("console-producer", *server, stdin="Hello, World!\nThis is Kafka\n")
    assert tools.must("console-consumer", *server, "--from-beginning", "--max-messages", "2").splitlines() == [
        "Hello, World!",
        "This is Kafka",
    ]
