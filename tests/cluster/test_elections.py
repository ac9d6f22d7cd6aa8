"""Leader elections requested with Kafka's tool or with a KafkaTopic annotation."""
import contextlib
import os
import signal

import pytest
from harness import machine, operators, replicas, tools
from harness.kube import cluster, topic
from harness.wait import until

NAME = "demo"
PREFERRED, UNCLEAN = "preferred", "unclean"

pytestmark = pytest.mark.long


def by_tool(space, kind, name, partitions, brokers):
    servers = ",".join(f"{NAME}-{broker}.{NAME}.{space.name}.svc:9092" for broker in brokers)
    for partition in partitions:
        tools.run("org.apache.kafka.tools.LeaderElectionCommand", "--bootstrap-server", servers, "--election-type", kind,
                  "--topic", name, "--partition", partition)


def by_annotation(space, kind, name, partitions, _brokers):
    wanted = ",".join(f"{kind}:{partition}" for partition in partitions)
    space.run("annotate", "kafkatopic", name, f"milena.dev/elect-leaders={wanted}")
    until("the annotation is removed",
          lambda: "milena.dev/elect-leaders" not in space.get("kafkatopic", name)["metadata"].get("annotations", {}))


@pytest.fixture(params=[by_tool, by_annotation])
def ask(request):
    if request.param is by_tool and not tools.are_there():
        pytest.skip("MILENA_KAFKA_TOOLS is not set")
    return request.param


@pytest.fixture
def three(space):
    space.apply(cluster(NAME, 3, config={"auto.leader.rebalance.enable": False}))
    space.wait_ready("kafkacluster", NAME)
    return space


def make(space, name, partitions, copies, needed):
    space.apply(topic(name, NAME, partitions, replicas=copies, config={"min.insync.replicas": needed}))
    space.wait_ready("kafkatopic", name)
    replicas.await_in_sync(space, NAME)


def test_preferred(three, ask):
    make(three, "t", 6, 3, 2)
    away = [one for one, state in replicas.of_topic(three, "t").items() if state.replicas[0] == 1]
    assert away

    def led_by_first():
        states = replicas.of_topic(three, "t")
        return [states[one].leader == 1 for one in away]

    with paused(three, 1):
        until("other brokers lead", lambda: not any(led_by_first()))
    replicas.await_in_sync(three, NAME)
    operators.await_decisions(three, NAME)
    assert not any(led_by_first()), "automatic leader rebalancing is disabled"
    ask(three, PREFERRED, "t", away, (0, 1, 2))
    until("the first replicas lead", lambda: all(led_by_first()))


@contextlib.contextmanager
def paused(space, broker):
    process = machine.pid_of_pod(f"{NAME}-{broker}", space.name)
    os.kill(process, signal.SIGSTOP)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGCONT)


def test_unclean(three, ask):
    make(three, "u", 1, 2, 1)

    def state():
        return replicas.of_topic(three, "u")[0]

    leader, follower = state().leader, next(one for one in state().replicas if one != state().leader)
    others = sorted({0, 1, 2} - {leader})
    with contextlib.ExitStack() as lost:
        with paused(three, follower):
            until("the follower is out of sync", lambda: state().isr == {leader})
            address = f"{NAME}-{leader}.{NAME}.{three.name}.svc:9092"
            machine.inside(*machine.python("admin.py", address, "produce", "u", "only there"))
            lost.enter_context(paused(three, leader))
        until("there is no leader", lambda: state().leader is None)
        operators.await_decisions(three, NAME)
        assert state().leader is None, "an out-of-sync replica must be elected only on request"
        ask(three, UNCLEAN, "u", [0], others)
        until("the remaining replica leads", lambda: state().leader == follower)
    until("an UncleanElection Event is recorded", lambda: any(one["reason"] == "UncleanElection" for one in three.events("u")))
    replicas.await_in_sync(three, NAME)
    assert state().leader == follower
