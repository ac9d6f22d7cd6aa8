"""The history of a seed: a file of JSON events to which all clients and the campaign append.

Every event has a `type`, and a `time` on the machine's clock, which no fault changes. An operation is recorded before
it starts and again when it succeeds, so its outcome is unknown if the second event is missing. A burst counts as
one record: see bursts.py.

send         id, session, topic, partition, key, checksum (None for a tombstone), transaction, source
ack          id, client, offset (None if the library does not know it), count: the records of a burst
transaction  id, state: committing or committed
read         client, topic, partition, records: each is [offset, id, checksum], member, assigned: when it got the
             partition, if its group has several members
commit       client, topic, partition, member, offset: a consumer group's next offset
accept       client, ids: records whose acknowledgment a share group has confirmed
schema       client, id, text
access       broker, began, allowed: whether the guest user could see a topic
audit        cluster, began, as_of, restored, logs, counts, offsets, schemas: see clients/audit.py
progress     client: the Streams application has committed output
durability   topics: the lowest replica count and the min.insync.replicas of each
bystanders   steps, stalled: the last error of each client that made no progress during these steps
replicas     topic, partition, digests: what each broker has on its disk, see replica_logs.py
transitions  states, unclean, recovered, illegal: the findings for one version of a KafkaPartitions, see transitions.py
failover     seconds: from the API server's recovery until writes resumed without a broker
bucket       requests, seconds, features: the bucket's traffic during a round
step         name, broker, state: started, ended or skipped
retention    topic, ms: the user's intent, as are the next two; lag: the seconds that brokers may take to delete
deletion     topic
grant        allowed
hazard       broker, loses: what a fault took from the broker, which is "process", "unsynced" or "synced"
no_copy      topics: a fault destroys all their replicas, and restore points may lack them
clock        seconds: a clock jump
loss_report  topic, reason: an Event about lost records
settled      the cluster has recovered, has applied the user's intent, and its disks are synced
health       green, writable: see observations.probe_health
shortened_log  pod: a leader deleted local records so that a new replica skips them
usage        pod, memory, descriptors
stuck, panic, leak, note, hanging_transaction, takeover, client_error and harness_error have a message.
diverged_source has a topic and a message.
"""

import json
import time


class History:
    def __init__(self, path):
        self.path, self._events, self._position = path, [], 0

    def record(self, kind, **fields):
        # A single append is atomic, even across processes.
        with open(self.path, "ab", buffering=0) as file:
            file.write(json.dumps({"type": kind, "time": time.time(), **fields}).encode() + b"\n")

    def read(self):
        """Returns all events so far."""
        with open(self.path, "rb") as file:
            file.seek(self._position)
            for line in file:
                if not line.endswith(b"\n"):
                    break
                self._position += len(line)
                self._events.append(json.loads(line))
        return self._events

    def since(self, start, *kinds):
        return [event for event in self.read() if event["time"] > start and event["type"] in kinds]
