"""Neighbors that fill the broker's budgets."""

import asyncio
import contextlib
import socket
import time
import uuid
from collections.abc import Callable

from ..machine import touch_memory
from .protocol import PASSWORD, USER, Client, committing, fetching, frame, keyed_batch, producing, retry
from .scene import Row, Scene

# Bytes that a slow link transfers in 100 ms.
SLOW_LINK_BYTES = 15_000


def slow_clients(scene: Scene, count: int, request: Callable[[int], bytes]) -> None:
    """Starts clients that send a request again and again, over links of 150 kB/s."""
    host, port = scene.address.split(":")

    def run() -> None:
        links, unsent, unread = {}, {}, {}
        with contextlib.ExitStack() as stack:
            for number in range(count):
                link = links[number] = stack.enter_context(socket.socket())
                link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
                link.setblocking(False)
                link.connect_ex((host, int(port)))
                unsent[number], unread[number] = memoryview(request(number)), 0
            while not scene.stopped.wait(0.1):
                for number, link in list(links.items()):
                    try:
                        if unsent[number]:
                            moved = link.send(unsent[number][:SLOW_LINK_BYTES])
                            unsent[number] = unsent[number][moved:]
                        elif moved := len(data := link.recv(SLOW_LINK_BYTES)):
                            unread[number] = (unread[number] or 4 + int.from_bytes(data[:4])) - moved
                            if not unread[number]:
                                unsent[number] = memoryview(request(number))
                        else:
                            raise ConnectionError
                        scene.work["MB"] += moved / 1e6
                    except BlockingIOError:
                        pass
                    except OSError:
                        scene.work["disconnected"] += 1
                        del links[number]

    scene.spawn(run)


def measure_slow_clients(scene: Scene, count: int, request: bytes) -> None:
    with scene.measure():
        slow_clients(scene, count, lambda _: request)


def create_backlog(scene: Scene, megabytes: int) -> None:
    scene.create("backlog", 32)
    scene.fill("backlog", keyed_batch([(b"", bytes(1000))] * 16), megabytes, 32)


def nobody(scene: Scene) -> None:
    """No neighbor."""
    with scene.measure():
        scene.work["s"] = scene.seconds


def slow_producers(scene: Scene) -> None:
    """400 slow producers of 1 MB requests."""
    scene.create("bulk", 10)
    batch = keyed_batch([(b"", bytes(100_000))])
    touch_memory(scene.volumes[0], 1500 << 20)
    measure_slow_clients(scene, 400, frame("Produce", 8, **producing("bulk", batch, range(10))))


def slow_consumers(scene: Scene) -> None:
    """450 slow consumers."""
    create_backlog(scene, 5)
    measure_slow_clients(scene, 450, frame("Fetch", 11, **fetching("backlog", range(32), 65536)))


def slow_old_consumers(scene: Scene) -> None:
    """30 slow consumers on Fetch v3."""
    create_backlog(scene, 40)
    measure_slow_clients(scene, 30, frame("Fetch", 3, **fetching("backlog", range(32), 1 << 20)))


def slow_share_consumers(scene: Scene) -> None:
    """100 slow share consumers."""
    scene.create("__share_group_state", 4, cleanup_policy="delete", retention_ms=-1)
    create_backlog(scene, 80)
    earliest = {"Name": "share.auto.offset.reset", "Value": "earliest"}
    groups = [f"queue-{number}" for number in range(5)]
    resources = [{"ResourceType": 32, "ResourceName": group, "Configs": [earliest]} for group in groups]
    scene.client.call("IncrementalAlterConfigs", 1, Resources=resources)
    (topic,) = scene.client.call("Metadata", 12, Topics=[{"Name": "backlog"}])["Topics"]
    members = [{"GroupId": group, "MemberId": uuid.uuid4().hex[:21] + "A"} for group in groups * 20]
    for member in members:
        retry(lambda own=member: scene.client.call("ShareGroupHeartbeat", 1, SubscribedTopicNames=["backlog"], **own))
    partitions = {"TopicId": topic["TopicId"], "Partitions": [{"PartitionIndex": index} for index in range(32)]}
    limits = {"MaxWaitMs": 500, "MinBytes": 1, "MaxBytes": 50 << 20, "MaxRecords": 5000, "BatchSize": 500}
    requests = [frame("ShareFetch", 1, Topics=[partitions], **limits, **member) for member in members]
    with scene.measure():
        slow_clients(scene, len(requests), requests.__getitem__)


def slow_tools(scene: Scene) -> None:
    """100 slow readers of 2 MB of offsets."""
    scene.create("wide", 500)
    scene.client.call("OffsetCommit", 7, **committing("large", "wide", 250, "x" * 4000))
    second = committing("large", "wide", 500, "x" * 4000)
    del second["Topics"][0]["Partitions"][:250]
    scene.client.call("OffsetCommit", 7, **second)
    measure_slow_clients(scene, 100, frame("OffsetFetch", 5, GroupId="large", Topics=None))


def fetch_sessions(scene: Scene) -> None:
    """10,000 fetch sessions of 100 partitions."""
    scene.create("wide", 100)
    request = frame("Fetch", 11, SessionEpoch=0, **fetching("wide", range(100), 1 << 20))
    with scene.measure(until=lambda: scene.work["sessions"] >= 10_000):
        scene.repeat(lambda client, _: scene.work.update(sessions=len(client.exchange(request))), 2, 1000)


def login_storm(scene: Scene) -> None:
    """3,000 distant clients authenticate at once."""
    steps = [
        frame("ApiVersions", 0),
        frame("SaslHandshake", 1, Mechanism="PLAIN"),
        frame("SaslAuthenticate", 1, AuthBytes=f"\0{USER}\0{PASSWORD}"),
    ]

    async def log_in(delay: float) -> None:
        await asyncio.sleep(delay)
        reader, writer = await asyncio.open_connection(*scene.sasl_address.split(":"))
        with contextlib.closing(writer):
            for step in steps:
                await asyncio.sleep(0.4)
                writer.write(step)
                await reader.readexactly(int.from_bytes(await reader.readexactly(4)))

    async def storms() -> None:
        while not scene.stopped.is_set():
            logins = (asyncio.wait_for(log_in(number / 3000), 30) for number in range(3000))
            errors = await asyncio.gather(*logins, return_exceptions=True)
            scene.work.update("disconnected" if error else "authenticated" for error in errors)

    with scene.measure(until=lambda: scene.work):
        scene.spawn(lambda: asyncio.run(storms()))


def producer_state(scene: Scene) -> None:
    """6,000 transactional IDs write to 100 partitions."""
    scene.create("sink", 100)

    def checkpoint(client: Client, number: int) -> None:
        client.commit_transaction(f"sink-{number}", client, "sink", 100)
        scene.work["IDs"] += 1

    with scene.measure(until=lambda: scene.work.total() >= 6000):
        scene.repeat(checkpoint, 4, 600)


def add_state(scene: Scene, unit: str, request: bytes, error_at: int, total: int) -> None:
    """Repeats a request `total` times in 10 seconds, with a number in place of its 8 question marks."""

    def add(client: Client, number: int) -> None:
        if number * 20 >= total:
            time.sleep(0.1)
            return
        responses = client.exchange(*(request.replace(b"?" * 8, b"%08d" % (number * 20 + n)) for n in range(20)))
        scene.work.update("refused" if any(response[error_at:][:2]) else unit for response in responses)

    scene.repeat(add, 8, total / 200)


def transaction_state(scene: Scene) -> None:
    """100,000 transactional IDs."""
    request = frame("InitProducerId", 1, TransactionalId="????????".rjust(500, "x"), TransactionTimeoutMs=60_000)
    with scene.measure(until=lambda: scene.work.total() >= 100_000):
        add_state(scene, "IDs", request, 8, 100_000)


def group_state(scene: Scene) -> None:
    """10,000 groups of 100 offsets, listed and scraped."""
    scene.create("wide", 100)
    request, listing = frame("OffsetCommit", 7, **committing("job-????????", "wide", 100)), frame("ListGroups", 4)
    with scene.measure(until=lambda: scene.work["groups"] + scene.work["refused"] >= 10_000):
        add_state(scene, "groups", request, -2, 10_000)
        scene.repeat(lambda client, _: scene.work.update(lists=len(client.exchange(listing))), 2, 10)
        if scene.metrics_url:
            scene.repeat(lambda *_: scene.work.update(scrapes=bool(scene.scrape())), 1, 1)


ROWS = [
    Row(nobody),
    Row(slow_producers),
    Row(slow_consumers),
    Row(slow_old_consumers, only_milena=True),
    Row(slow_share_consumers, {"share.coordinator.state.topic.num.partitions": 4}),
    Row(slow_tools),
    Row(fetch_sessions),
    Row(login_storm),
    Row(producer_state),
    Row(transaction_state),
    Row(group_state),
]
