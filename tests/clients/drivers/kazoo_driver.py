"""The Kazoo 2.11 driver (see lines.py). Each scenario returns results that must be equal on every server."""

import threading
import time
from contextlib import contextmanager

import kazoo
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException
from kazoo.recipe.barrier import DoubleBarrier
from kazoo.recipe.partitioner import SetPartitioner
from kazoo.security import make_acl, make_digest_acl
from lines import PATIENCE, serve

HOSTS = []


def hello(bootstrap):
    HOSTS[:] = [bootstrap]
    return kazoo.__version__


@contextmanager
def client(**options):
    """Yields a client whose session ends with the `with` block."""
    one = KazooClient(hosts=HOSTS[0], timeout=PATIENCE, **options)
    one.start(timeout=PATIENCE)
    try:
        yield one
    finally:
        one.stop()
        one.close()


def until(check):
    end = time.monotonic() + PATIENCE
    while not check():
        if time.monotonic() > end:
            raise TimeoutError("never")
        time.sleep(0.01)


def outcome(call, *arguments, **more):
    """Returns the result of a call, or the name of its exception."""
    try:
        return call(*arguments, **more)
    except KazooException as error:
        return type(error).__name__


def numbers(stat):
    """Returns the stat fields that do not depend on the server."""
    return [stat.version, stat.cversion, stat.aversion, stat.dataLength, stat.numChildren, stat.ephemeralOwner != 0]


def nodes():
    """Tests creating, reading, writing and deleting nodes, including errors."""
    told = []
    with client() as one, client() as other:

        def record(call, *arguments, **more):
            told.append(outcome(call, *arguments, **more))

        record(one.create, "/n/a", b"1")
        record(one.create, "/n")
        record(one.create, "/n")
        record(one.create, "/n/a", b"1")
        for _ in range(2):
            record(one.create, "/n/s-", b"", sequence=True)
        record(one.create, "/n/e", b"x", ephemeral=True)
        record(one.create, "/n/e/f")
        record(one.delete, "/n")
        record(one.delete, "/n/missing")
        record(one.delete, "/n/a", version=4)
        record(one.set, "/n/a", b"22", version=7)
        told.append(numbers(one.set("/n/a", b"22", version=0)))
        record(one.set, "/missing", b"")
        data, stat = one.get("/n/a")
        told += [data.decode(), numbers(stat), stat.mzxid > stat.czxid, stat.last_modified >= stat.created]
        told += [numbers(other.exists("/n/e")), other.exists("/missing"), sorted(other.get_children("/n"))]
        children, stat = other.get_children("/n", include_data=True)
        told += [sorted(children), numbers(stat)]
        record(one.get_children, "/missing")
        record(one.get_children, "/n/a/")
        record(one.sync, "/n")
        record(one.create, "/n/bad\x01name")
        record(one.ensure_path, "/n/deep/er/still")
        one.delete("/n", recursive=True)
        record(one.exists, "/n")
    return told


def access_control():
    """Tests ACLs with an anonymous and an authenticated client."""
    told = []
    with client() as anybody, client(auth_data=[("digest", "me:secret")]) as me:
        told.append(outcome(me.create, "/r", b"1", acl=[make_digest_acl("me", "secret", all=True)]))
        told += [outcome(anybody.get, "/r"), outcome(anybody.set, "/r", b""), outcome(anybody.create, "/r/a")]
        told += [outcome(anybody.get_children, "/r"), numbers(anybody.exists("/r"))]
        lists = [make_acl("world", "anyone", read=True), make_acl("auth", "", all=True)]
        told.append(numbers(me.set_acls("/r", lists)))
        acls, stat = me.get_acls("/r")
        told += [sorted([acl.perms, acl.id.scheme, acl.id.id] for acl in acls), numbers(stat)]
        told += [anybody.get("/r")[0].decode(), outcome(anybody.set, "/r", b""), numbers(me.set("/r", b""))]
        told.append(outcome(anybody.create, "/bad", acl=[make_acl("auth", "", all=True)]))
        told.append(outcome(anybody.create, "/bad", acl=[make_acl("nonsense", "x", all=True)]))
        told.append(outcome(anybody.delete, "/r"))
    return told


def transactions():
    """Tests that multi-operation transactions are atomic."""
    told = []

    def result(all_of_them):
        return [one if isinstance(one, (str, bool)) else type(one).__name__ for one in all_of_them]

    with client() as one:
        one.create("/t", b"")
        good = one.transaction()
        good.create("/t/a", b"1")
        good.create("/t/s-", b"", sequence=True)
        good.set_data("/t/a", b"2")
        good.check("/t/a", 1)
        good.delete("/t/s-0000000001")
        told += [result(good.commit()), one.get_children("/t"), numbers(one.exists("/t"))]
        bad = one.transaction()
        bad.create("/t/b")
        bad.delete("/t/a")
        bad.check("/t/a", 5)
        bad.create("/t/c")
        told += [result(bad.commit()), one.get_children("/t"), numbers(one.exists("/t"))]
        told.append(result(one.transaction().commit()))
        one.delete("/t", recursive=True)
    return told


def watches():
    """Returns the watch events, in order."""
    told = []

    def record(event):
        told.append([event.type, event.path])

    with client() as one, client() as other:
        one.create("/w", b"")

        def await_events(change, count=1):
            before = len(told)
            change()
            until(lambda: len(told) == before + count)

        one.exists("/w/a", watch=record)
        one.get_children("/w", watch=record)
        await_events(lambda: other.create("/w/a", b"1"), 2)
        one.get("/w/a", watch=record)
        one.get("/w/a", watch=record)
        await_events(lambda: other.set("/w/a", b"2"))
        one.get("/w/a", watch=record)
        one.get_children("/w/a", watch=record)
        one.get_children("/w", watch=record)
        await_events(lambda: other.delete("/w/a"), 3)
        seen = []
        one.DataWatch("/w", lambda data, stat: seen.append(data.decode() if data else None))
        one.ChildrenWatch("/w", lambda children: seen.append(sorted(children)))
        for change in [
            lambda: other.set("/w", b"new"),
            lambda: other.create("/w/b"),
            lambda: other.create("/w/c"),
            lambda: other.delete("/w/b"),
        ]:
            before = len(seen)
            change()
            until(lambda before=before: len(seen) > before)
        told.append(list(seen))
        other.delete("/w", recursive=True)
    return told


def locks():
    """Tests mutual exclusion with the lock, semaphore and election recipes."""
    inside, order = [], []

    def work(number, enter):
        with client() as one, enter(one):
            inside.append(number)
            order.append(len(inside))
            time.sleep(0.01)
            inside.remove(number)

    def run_all(enter):
        threads = [threading.Thread(target=work, args=(number, enter)) for number in range(5)]
        [thread.start() for thread in threads]
        [thread.join(PATIENCE) for thread in threads]
        return [order.pop() for _ in range(len(order))]

    told = [run_all(lambda one: one.Lock("/l/lock")), max(run_all(lambda one: one.Semaphore("/l/few", 2))) <= 2]
    led = []

    def lead(number):
        with client() as one:
            one.Election("/l/election", str(number)).run(led.append, number)

    threads = [threading.Thread(target=lead, args=(number,)) for number in range(3)]
    [thread.start() for thread in threads]
    [thread.join(PATIENCE) for thread in threads]
    with client() as one:
        told += [sorted(led), one.Lock("/l/lock").contenders()]
        one.delete("/l", recursive=True)
    return told


def recipes():
    """Tests the barrier, party, queue, counter and partitioner recipes."""
    with client() as one, client() as other:
        told, passed, inside = [], [], threading.Barrier(2)

        def meet(member):
            barrier = DoubleBarrier(member, "/g/double", 2)
            barrier.enter()
            passed.append("in")
            # Wait until both members are inside, because leaving deletes nodes that the other may not have
            # seen yet.
            inside.wait(PATIENCE)
            barrier.leave()

        threads = [threading.Thread(target=meet, args=(member,)) for member in (one, other)]
        [thread.start() for thread in threads]
        [thread.join(PATIENCE) for thread in threads]
        barrier = one.Barrier("/g/barrier")
        barrier.create()
        waiting = threading.Thread(target=lambda: passed.append(other.Barrier("/g/barrier").wait(PATIENCE)))
        waiting.start()
        barrier.remove()
        waiting.join(PATIENCE)
        party = other.Party("/g/party", "me")
        party.join()
        told += [passed, list(one.Party("/g/party"))]
        party.leave()
        queue = one.LockingQueue("/g/queue")
        queue.put_all([b"a", b"b"])
        queue.put(b"first", priority=1)
        told.append(other.LockingQueue("/g/queue").get(PATIENCE).decode())
        counter = one.Counter("/g/counter")
        counter += 3
        counter -= 1
        told.append(other.Counter("/g/counter").value)
        parts = [
            SetPartitioner(member, "/g/parts", (1, 2, 3), identifier=name, time_boundary=0.2)
            for member, name in ((one, "one"), (other, "other"))
        ]
        until(lambda: all(part.acquired or (part.release and part.release_set()) for part in parts))
        told.append(sorted(number for part in parts for number in part))
        [part.finish() for part in parts]
    with client() as one:
        one.delete("/g", recursive=True)
    return told


def sessions():
    """Tests that a session survives its connection, and that ephemeral nodes end with the session."""
    told = []
    with client() as one, client() as other:
        states = []
        one.add_listener(states.append)
        one.create("/s", b"", ephemeral=True)
        gone = threading.Event()
        other.exists("/s", watch=lambda event: gone.set())
        before = one.client_id
        one._connection._socket.shutdown(2)
        until(lambda: states[-2:] == [KazooState.SUSPENDED, KazooState.CONNECTED])
        told += [one.client_id == before, one.exists("/s").ephemeralOwner == before[0], gone.is_set()]
        # Block the first client's reconnect, or it would reclaim its session before `twin` has closed that
        # session.
        one.add_listener(lambda _: gone.wait(PATIENCE))
        twin = KazooClient(hosts=HOSTS[0], timeout=PATIENCE, client_id=before)
        twin.start(timeout=PATIENCE)
        told.append(twin.client_id == before)
        twin.stop()
        gone.wait(PATIENCE)
        told.append(outcome(other.exists, "/s"))
        wrong = KazooClient(hosts=HOSTS[0], timeout=PATIENCE, client_id=(before[0], b"x" * 16))
        wrong.start(timeout=PATIENCE)
        told.append(wrong.client_id == before)
        wrong.stop()
    return told


KEPT, STATES = [], []


def begin():
    """Starts a long-lived session and records its state changes."""
    KEPT.append(KazooClient(hosts=HOSTS[0], timeout=10))
    KEPT[0].add_listener(lambda state: STATES.append(str(state)))
    KEPT[0].start(timeout=PATIENCE)


def data_below(path):
    """Returns the data of a node's children."""
    with client() as one:
        children = one.get_children(path) if one.exists(path) else []
        found = [outcome(one.get, f"{path}/{child}") for child in children]
        return [data[0].decode() for data in found if not isinstance(data, str)]


serve(
    {
        "hello": hello,
        "begin": begin,
        "states": lambda: STATES,
        "data": lambda path: KEPT[0].get(path)[0].decode(),
        "data_below": data_below,
        "nodes": nodes,
        "acls": access_control,
        "transactions": transactions,
        "watches": watches,
        "locks": locks,
        "recipes": recipes,
        "sessions": sessions,
    },
    lambda error: getattr(error, "code", None),
)
