"""Runs steps on Kafka and Milena in lockstep, including requests that wait for a later step."""

import contextlib
import re
import secrets
from concurrent import futures

from harness import wait

from compare import differences
from session import Session

MAX_CALLS = 64
# These requests wait for the other members of a classic group.
BLOCKING = ("JoinGroup", "SyncGroup")
# Such a request counts as blocked if neither server responds in this time.
BLOCKED_SECONDS = 1
# Time after each step in which a server may respond to a blocked request.
RELEASE_SECONDS = 0.1
STALL_SECONDS = 15
NO_RESPONSE = {"Outcome": "no response"}
READ_ONLY = re.compile(
    r"\w*Describe|List|Metadata|OffsetFetch|OffsetForLeaderEpoch|FindCoordinator|ApiVersions|Sasl|UpdateFeatures"
)
# Fields that say nothing about how later requests are handled.
HINTS = re.compile(
    r"\(failed\)|IntervalMs|AbortedTransactions|Topics\.Configs|AuthorizedOperations|Waited|Status"
    r"|ActiveTasks\.Partitions|ShareGroupHeartbeat\.Assignment|Share\w+\.Responses$|LogAppendTimeMs|Required|Content"
)


def has_diverged(step, responses, found):
    """Returns whether the servers' states may differ now, which would make further differences meaningless."""
    if NO_RESPONSE in responses:
        return True
    # Kafka stores these values, which breaks the group's later requests.
    if step.boundary == "BatchSize=-1" or (step.api == "AlterShareGroupOffsets" and "PartitionIndex=" in step.boundary):
        return True
    # Only Kafka creates the group.
    if step.api == "AlterShareGroupOffsets" and step.boundary in ("Topics=[]", "Partitions=[]"):
        return True
    # Only Kafka adds the partitions to the transaction.
    if step.fields.get("Acks", 0) not in (-1, 0, 1) and step.fields["TransactionalId"]:
        return True
    # Kafka drops a repeated partition's first batch, even if the responses are equal.
    if step.api == "Produce" and step.boundary in ("Index=repeated", "Name=repeated", "TopicId=repeated"):
        return True
    # Metadata may create topics.
    if step.api == "Metadata" and step.boundary:
        return bool(found)
    if READ_ONLY.match(step.api) or (step.api == "Fetch" and step.fields.get("SessionEpoch", -1) < 0):
        return False
    # Kafka may have locked records that it left out of a throttled response.
    if step.api == "ShareFetch" and responses[0].get("ThrottleTimeMs") and not responses[0]["Responses"]:
        return True
    # Only one server has acquired records.
    if any(one.path == "ShareFetch.Responses" and "FirstOffset" in str(one) for one in found):
        return True
    # Different errors count too, because a request that fails later may already have had an effect.
    return not all(HINTS.search(one.path) for one in found)


def has_response(calls, seconds):
    return bool(futures.wait(calls, seconds, futures.FIRST_COMPLETED).done)


def finish(sessions, step, calls, seconds):
    done = futures.wait(calls, seconds).done
    return [one.finish(step, call.result()) if call in done else NO_RESPONSE for one, call in zip(sessions, calls)]


def exchange(sessions, pool, steps, timed):
    """Yields each step with both responses. A blocked step is yielded again when the servers respond to it."""
    blocked = []
    for step in steps:
        calls = [pool.submit(session.call, step) for session in sessions]
        if not timed:
            # Without Kafka's response there is nothing to compare with, and a slow machine must not fail the run.
            if not has_response(calls[:1], STALL_SECONDS):
                return
            yield step, finish(sessions, step, calls, wait.PATIENCE)
        elif step.api in BLOCKING and not has_response(calls, BLOCKED_SECONDS):
            blocked.append((step, calls))
            yield step, [session.describe_blocked(step) for session in sessions]
        else:
            yield step, finish(sessions, step, calls, STALL_SECONDS)
        for released in [entry for entry in blocked if has_response(entry[1], RELEASE_SECONDS)]:
            blocked.remove(released)
            yield released[0], finish(sessions, *released, STALL_SECONDS)


def execute(servers, steps, timed):
    """Yields each step with both responses and their differences, until the states diverge."""
    prefix = f"run{secrets.token_hex(4)}-"
    # The sessions close first, which ends the calls that the pool would wait for.
    with futures.ThreadPoolExecutor(MAX_CALLS) as pool, contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(Session(server, prefix, timed)) for server in servers]
        for step, responses in exchange(sessions, pool, steps, timed):
            found = differences(step, *responses)
            yield step, responses, found
            if has_diverged(step, responses, found):
                return
