"""The fault matrix: three brokers on three nodes, with 3 replicas and `min.insync.replicas=2`.

Injects each fault once, plus pairs of faults on two brokers. The printed seed decides order and timing. Clients
with default config produce and consume throughout and must see no errors. After each step all replicas are in sync
and byte-identical, and every acknowledged record was consumed once and in order.
"""
import contextlib
import itertools
import os
import random
import time

import pytest
from harness import machine, replicas
from harness.faults import FAULTS
from harness.load import Consumer
from harness.wait import until

SEED = int(os.environ.get("MILENA_TEST_SEED", random.randrange(1 << 32)))
PAIRS = int(os.environ.get("MILENA_TEST_FAULTS", "2"))

pytestmark = pytest.mark.long


def plan(chance):
    """Returns the steps of a run. Each step lists the faults to inject together."""
    pairs = list(itertools.combinations(FAULTS, 2))
    chance.shuffle(pairs)
    steps = [*([name] for name in FAULTS), *(list(pair) for pair in itertools.islice(itertools.cycle(pairs), PAIRS))]
    chance.shuffle(steps)
    return steps


def victims(scene, faults, chance):
    """Picks a different broker for each fault. Never stops the node of the only DNS pod."""
    busy = {pod["spec"].get("nodeName") for pod in scene.dns()}
    free = list(scene.disks)
    chance.shuffle(free)
    chosen = {}
    for name in sorted(faults, key=lambda name: name != "node stopped and started"):
        fit = [one for one in free if name != "node stopped and started" or scene.disks[one].node not in busy]
        chosen[name] = fit[0]
        free.remove(fit[0])
    return chosen


def break_and_heal(scene, load, faults, chance):
    """Injects the faults of one step and waits for recovery."""
    chosen = victims(scene, faults, chance)
    print(f"{time.strftime('%T')} {chosen}", flush=True)
    with contextlib.ExitStack() as held:
        for name, broker in chosen.items():
            held.enter_context(FAULTS[name](scene, broker))
            time.sleep(chance.uniform(0, 2))
    replicas.await_in_sync(scene.space, scene.name)
    load.flows()


def compare(scene, settled=False):
    """Compares the replicas of every partition on disk."""
    for partition in range(scene.partitions):
        replicas.compare([disk.path / f"{scene.topic}-{partition}" for disk in scene.disks.values()], settled)


def test_faults_of_every_kind_and_two_at_a_time(scene, load):
    print("MILENA_TEST_SEED =", SEED)
    chance = random.Random(SEED)
    # Shorten the faults in the default run to save time, although longer faults find more bugs.
    if PAIRS <= 2:
        scene.hold, scene.pause = 6, 8
    for faults in plan(chance):
        try:
            break_and_heal(scene, load, faults, chance)
            load.check()
            compare(scene)
        except AssertionError as error:
            lacking = replicas.lacking(scene.space, scene.name)
            raise AssertionError(f"{' + '.join(faults)} (MILENA_TEST_SEED={SEED}): {error}\n{lacking}") from error
    scene.space.wait_ready("kafkacluster", scene.name)
    load.end()
    check_new_consumer(scene, load)
    with contextlib.suppress(AssertionError):
        until("all replicas have the same end offset", lambda: is_settled(scene))
    compare(scene, settled=True)


def test_isolated_leader_gives_up_leadership(scene, load):
    """A leader cut off from followers still renews its Lease and serves clients, so it must step down itself."""
    scene.hold = 0
    for _ in range(2):
        replicas.lead_evenly(scene.space, scene.topic)
        with FAULTS["cut from the other brokers"](scene, 0):
            until("other brokers lead", lambda: all(
                state.leader not in (None, 0) for state in replicas.of_topic(scene.space, scene.topic).values()))
        replicas.await_in_sync(scene.space, scene.name)
        load.flows()
    load.check()
    compare(scene)
    load.end()


def is_settled(scene):
    try:
        compare(scene, settled=True)
    except AssertionError:
        return False
    return True


def check_new_consumer(scene, load):
    """Asserts that a new consumer sees the same records as the earlier ones."""
    def start(*arguments):
        return machine.start_inside(*machine.python("load.py", *arguments[:-1], "afterwards"))

    reader = Consumer(start, "librdkafka", scene.bootstrap, scene.topic)
    try:
        for consumer in load.consumers:
            until("the new consumer has caught up", lambda seen=consumer.seen: not seen.keys() - reader.seen.keys(), every=0.5)
            assert consumer.seen == {place: reader.seen[place] for place in consumer.seen}
    finally:
        reader.process.kill()
