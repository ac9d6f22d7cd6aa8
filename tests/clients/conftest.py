"""Fixtures for shared and per-test brokers, unique names, and the client matrix."""

import itertools
import os

import pytest

from harness import clients, matrix, tools, wait
from harness.broker import Broker, External
from harness.driver import RETRIABLE, ClientError
from harness.records import Seen

EXTERNAL = os.environ.get("MILENA_TEST_BOOTSTRAP")
COUNTER = itertools.count(1)
# These tests mostly wait, so they start first and overlap with the others.
FIRST = ("test_there_and_back", "test_members_share_join_leave_and_die[PyKafka")
# Brokers that a test has started.
STARTED = pytest.StashKey()


def pytest_addoption(parser):
    parser.addoption("--matrix", metavar="FILE", help="write the client matrix to FILE")
    parser.addoption("--write-protocol", action="store_true", help="regenerate docs/reference/protocol.md")
    parser.addoption("--client", metavar="TEXT", help="only clients whose name contains TEXT")


def pytest_configure(config):
    config.pluginmanager.register(matrix.Recorder(config.getoption("--matrix")), "matrix")


def pytest_sessionstart(session):
    # Build the JVM class archive now. It takes a minute, once per machine, so tokens and transactions would
    # expire if it were built during a test. Authentication tests against an external server skip it: they run
    # with the cluster tests and rarely use Java.
    is_needed = os.environ.get("MILENA_KAFKA_TOOLS") and not os.environ.get("MILENA_TEST_LOGINS")
    if is_needed and not session.config.option.collectonly:
        tools.options()


def pytest_generate_tests(metafunc):
    marker = metafunc.definition.get_closest_marker("feature")
    if marker and "client" in metafunc.fixturenames:
        wanted = metafunc.config.getoption("--client") or ""
        able = [client for client in clients.CLIENTS if marker.args[0] in client.can and wanted in client.name]
        metafunc.parametrize("client", clients.parameters(able))


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: not item.name.startswith(FIRST))
    for item in items:
        marker, params = item.get_closest_marker("feature"), getattr(item, "callspec", None)
        if marker and params and "client" in params.params:
            item.user_properties.append(("cell", (params.params["client"].name, marker.args[0])))
        if item.get_closest_marker("upgrade") and not os.environ.get("MILENA_RELEASED_BIN"):
            item.add_marker(pytest.mark.skip(reason="runs in `.ci/run all upgrades`"))
        if EXTERNAL and item.get_closest_marker("own_broker"):
            item.add_marker(pytest.mark.skip(reason="needs the broker binary; cannot run against an external server"))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """Adds the log tail of each broker that a failed test used to its report."""
    report = (yield).get_result()
    if report.failed:
        shared = [value for value in getattr(item, "funcargs", {}).values() if isinstance(value, Broker)]
        for broker in {*shared, *item.stash.get(STARTED, [])}:
            report.sections.append((f"broker {broker.bootstrap}", broker.output()[-6000:]))


@pytest.fixture(autouse=True)
def no_orphans():
    yield
    clients.close_orphans()


@pytest.fixture(scope="session")
def broker():
    """A broker shared by all tests that do not stop it."""
    shared = External(EXTERNAL) if EXTERNAL else Broker()
    if not EXTERNAL:
        shared.start()
    yield shared
    clients.close_all()
    shared.close()


@pytest.fixture
def start_broker(request):
    """A function that starts brokers. They are closed when the test ends."""
    started = request.node.stash[STARTED] = []

    def start(**options):
        one = Broker(**options)
        started.append(one)
        one.start()
        return one

    yield start
    for one in started:
        for client in clients.CLIENTS:
            client.close(one.bootstrap)
        one.close()


@pytest.fixture
def own_broker(start_broker):
    """A broker that the test may kill."""
    return start_broker()


@pytest.fixture
def three(start_broker):
    """Three brokers in one process."""
    return start_broker(arguments=["--brokers", "3"])


@pytest.fixture
def name(request):
    """A name that no other test uses, for topics and groups."""
    worker = os.environ.get("PYTEST_XDIST_WORKER", "main")
    return f"t{next(COUNTER)}-{worker}-{os.getpid()}"


class Admin:
    """An admin client for one server, backed by the confluent-kafka driver."""

    def __init__(self, bootstrap):
        self.client = clients.BY_NAME["confluent-kafka 2.16.1"]
        # Read committed offsets with kafka-python, because librdkafka may read past the end of their
        # metadata.
        self.reader = clients.BY_NAME["kafka-python 3.0.12"]
        self.bootstrap = bootstrap

    def call(self, op, **arguments):
        return self.client.driver(self.bootstrap).call(op, **arguments)

    def create(self, topic, partitions=1, **config):
        self.call(
            "create_topic",
            topic=topic,
            partitions=partitions,
            replicas=1,
            config={name.replace("_", "."): str(value) for name, value in config.items()},
        )
        return topic

    def partitions(self, topic):
        """Returns the leader, replicas and ISR of each partition."""
        return wait.until(lambda: self.call("describe_topic", topic=topic), f"{topic} to be known")

    def produce(self, topic, records, **options):
        return self.client.produce(self.bootstrap, topic, records, **options)

    def consume(self, topic, **options):
        return self.client.consume(self.bootstrap, topic, **options)

    def read_all(self, topic, partitions=(0,)):
        """Returns all records that currently exist, without waiting for a minimum number."""
        return [Seen.of(record) for record in self.call("read_all", topic=topic, partitions=list(partitions))]

    def group(self, group):
        """Describes a group. Retries while the coordinator is not ready."""
        return with_retries(lambda: self.call("describe_group", group=group), f"the description of {group}")

    def committed(self, group, topic, partition=0):
        """Returns the committed offset, or None. Retries while the coordinator is not ready."""
        place = (self.bootstrap, group, topic, partition)
        return with_retries(lambda: self.reader.committed(*place), "the committed offset")[0]

    def commit(self, group, topic, partition, offset):
        """Commits an offset without joining the group. Retries while the coordinator is not ready."""
        place = {"group": group, "topic": topic, "partition": partition, "offset": offset}
        with_retries(lambda: self.call("commit_alone", **place), "the commit")


def with_retries(attempt, what):
    """Returns the result of `attempt`, retrying on retriable errors."""

    def once():
        try:
            return (attempt(),)
        except ClientError as error:
            # A broker stays in metadata responses for a short time after it stops. If kafka-python picks that
            # broker to refresh its metadata, it raises the connection error instead of retrying.
            if error.code in RETRIABLE or error.kind == "KafkaConnectionError":
                raise AssertionError(error) from error
            raise

    return wait.until(once, what)[0]


@pytest.fixture
def admin(broker):
    return Admin(broker.bootstrap)


@pytest.fixture
def admin_of():
    """A function that returns an `Admin` for a broker that the test started."""
    return lambda server: Admin(server.bootstrap)
