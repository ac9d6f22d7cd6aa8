"""The confluent-kafka (librdkafka) driver (see lines.py), which is also the suite's admin client."""

import threading
import time

import confluent_kafka
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    ResourceType,
)
from lines import PATIENCE, Flood, Member, decode, encode, serve

# librdkafka configs for the server address and authentication.
SERVER = {}
PRODUCERS = {}
TRANSACTIONAL = {}
MEMBERS = {}
FLOODS = {}
TRANSACTIONS = {}
LONERS = {}
ADMIN = {}
TIMESTAMP_TYPES = {confluent_kafka.TIMESTAMP_CREATE_TIME: 0, confluent_kafka.TIMESTAMP_LOG_APPEND_TIME: 1}


def hello(bootstrap, settings=None):
    SERVER.update({"bootstrap.servers": bootstrap, **(settings or {})})
    return "%s/%s" % (confluent_kafka.version(), confluent_kafka.libversion()[0])


def producer(acks, codec, idempotent):
    key = (acks, codec, idempotent)
    if key not in PRODUCERS:
        config = {
            **SERVER,
            "compression.type": codec,
            # Keeps the records of one call in one batch, even on a slow machine. flush() ignores the linger.
            "linger.ms": 500,
            "message.timeout.ms": PATIENCE * 1000,
        }
        if acks is not None:
            config["acks"] = acks
        if idempotent is not None:
            config["enable.idempotence"] = idempotent
        PRODUCERS[key] = Producer(config)
    return PRODUCERS[key]


def produce(topic, records, acks=None, codec="none", idempotent=None):
    sender, done = producer(acks, codec, idempotent), [None] * len(records)
    # Fetch metadata first. Otherwise librdkafka sends the records one by one as it assigns them to partitions.
    sender.list_topics(topic, PATIENCE)
    for index, record in enumerate(records):

        def delivered(error, message, index=index):
            done[index] = error or [message.partition(), message.offset() if acks != 0 else None]

        more = {}
        if record.get("partition") is not None:
            more["partition"] = record["partition"]
        if record.get("timestamp") is not None:
            more["timestamp"] = record["timestamp"]
        if record.get("headers"):
            more["headers"] = [(name, decode(value)) for name, value in record["headers"]]
        sender.produce(topic, decode(record.get("value")), decode(record.get("key")), on_delivery=delivered, **more)
    sender.flush(PATIENCE)
    for outcome in done:
        if not isinstance(outcome, list):
            raise KafkaException(outcome) if outcome else TimeoutError("no delivery report")
    return done


def transaction(id, topic, records, offsets, commit=None):
    """Runs a transaction. Each offset is [group, topic, partition, offset]. It stays open if `commit` is None."""
    if id not in TRANSACTIONAL:
        TRANSACTIONAL[id] = Producer({**SERVER, "transactional.id": id, "linger.ms": 0})
        TRANSACTIONAL[id].init_transactions(PATIENCE)
    sender = TRANSACTIONAL[id]
    sender.begin_transaction()
    for record in records:
        more = {} if record["partition"] is None else {"partition": record["partition"]}
        sender.produce(topic, decode(record.get("value")), decode(record.get("key")), **more)
    for group, name, partition, offset in offsets:
        consumer = Consumer({**SERVER, "group.id": group})
        sender.send_offsets_to_transaction(
            [TopicPartition(name, partition, offset)], consumer.consumer_group_metadata(), PATIENCE
        )
        consumer.close()
    sender.flush(PATIENCE)
    if commit is not None:
        sender.commit_transaction(PATIENCE) if commit else sender.abort_transaction(PATIENCE)


def flood(name, topic, partitions, pause, settings=None):
    """Starts a producer. Unless `settings` say otherwise, it is idempotent and has acks=all."""
    sender = Producer(
        {
            **SERVER,
            "enable.idempotence": True,
            "linger.ms": 5,
            "message.timeout.ms": PATIENCE * 1000,
            "reconnect.backoff.max.ms": 500,
            **(settings or {}),
        }
    )

    def send(value, partition, done):
        sender.produce(
            topic, value, partition=partition, on_delivery=lambda error, message: done(error, message.offset())
        )
        sender.poll(0)

    FLOODS[name] = Flood(send, lambda: sender.flush(PATIENCE), name, partitions, pause)


def with_retries(step):
    """Runs a transaction step, retrying on retriable errors."""
    end = time.monotonic() + PATIENCE
    while True:
        try:
            # Use a short timeout and call again. If a batch fails during an abort, librdkafka queues it again
            # but never sends it, and only the next call purges it. One long call would wait until the
            # transaction has timed out.
            return step(3)
        except KafkaException as error:
            if not error.args[0].retriable() or time.monotonic() > end:
                raise


class Transactions:
    """Runs transactions for each ID until stopped. A third of them are aborted with records in flight."""

    def __init__(self, topic, partitions, ids):
        self.committed, self.aborted, self.dead = {}, [], []
        self._topic, self._partitions, self._going = topic, partitions, True
        self._threads = [threading.Thread(target=self._run, args=[id], daemon=True) for id in ids]
        for thread in self._threads:
            thread.start()

    def _begin(self, id):
        # Requests time out after 1 second and are retried 1 second later, so an abort can happen in between.
        impatient = {"socket.timeout.ms": 1000, "retry.backoff.ms": 1000, "retry.backoff.max.ms": 1000}
        sender = Producer({**SERVER, **impatient, "transactional.id": id, "linger.ms": 0})
        with_retries(sender.init_transactions)
        return sender

    def _run(self, id):
        sender, number = self._begin(id), 0
        while self._going:
            name, records = "%s-%d" % (id, number), number % 4 + 1
            commit = number % 3 != 2
            try:
                if self._transact(sender, name, records, commit):
                    self.committed[name] = records
                else:
                    self.aborted.append(name)
            except KafkaException as error:
                # As on Kafka, an abort is fatal if the coordinator has not accepted any of the partitions.
                if not commit and error.args[0].code() == confluent_kafka.KafkaError.INVALID_TXN_STATE:
                    self.aborted.append(name)
                else:
                    self.dead.append("%s: %s" % (name, error))
                sender = self._begin(id)
            number += 1

    def _transact(self, sender, name, records, commit):
        """Runs one transaction and returns whether it was committed."""
        sender.begin_transaction()
        try:
            for record in range(records * self._partitions):
                sender.produce(self._topic, name.encode(), partition=record % self._partitions)
            sender.poll(0.01)
            if commit:
                with_retries(sender.commit_transaction)
                return True
        except KafkaException as error:
            # `produce` raises _STATE in a transaction that has to be aborted.
            if not error.args[0].txn_requires_abort() and error.args[0].code() != confluent_kafka.KafkaError._STATE:
                raise
        with_retries(sender.abort_transaction)
        return False

    def stop(self):
        """Stops the threads and returns three values: the records per partition of each committed transaction, the
        aborted transactions, and the fatal errors.
        """
        self._going = False
        for thread in self._threads:
            thread.join()
        return [self.committed, self.aborted, self.dead]


def transact(name, topic, partitions, ids):
    TRANSACTIONS[name] = Transactions(topic, partitions, ids)


def shown(message):
    kind, timestamp = message.timestamp()
    return {
        "topic": message.topic(),
        "partition": message.partition(),
        "offset": message.offset(),
        "key": encode(message.key()),
        "value": encode(message.value()),
        "headers": [[name, encode(value)] for name, value in message.headers() or []],
        "timestamp": timestamp,
        "timestamp_type": TIMESTAMP_TYPES.get(kind, -1),
    }


def poll(consumer, timeout=0.1):
    records = []
    for message in consumer.consume(500, timeout):
        if message.error():
            raise KafkaException(message.error())
        records.append(shown(message))
    return records


def open_reader(topic, partitions, start, **config):
    """Returns a consumer of these partitions. Fetching metadata first avoids a 500 ms leader lookup delay."""
    common = {**SERVER, "group.id": "unused", "enable.auto.commit": False, "check.crcs": True}
    consumer = Consumer({**common, **config})
    consumer.list_topics(topic, PATIENCE)
    consumer.assign([TopicPartition(topic, partition, start) for partition in partitions])
    return consumer


def consume(topic, partitions, start, count, isolation="read_committed"):
    place = {"earliest": confluent_kafka.OFFSET_BEGINNING, "latest": confluent_kafka.OFFSET_END}.get(start, start)
    consumer = open_reader(topic, partitions, place, **{"isolation.level": isolation})
    try:
        seen, deadline = [], time.time() + PATIENCE
        while len(seen) < count and time.time() < deadline:
            seen.extend(poll(consumer))
        return seen
    finally:
        consumer.close()


# OFFSET_NOT_AVAILABLE, which old releases have no name for, and the errors while the leader is unknown.
END_UNKNOWN = (78, KafkaError.LEADER_NOT_AVAILABLE, KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError._TRANSPORT)


def is_leaderless(consumer, code, topic, partition):
    """Refreshes metadata, because librdkafka reports a leaderless partition as unknown until then."""
    if code != KafkaError._UNKNOWN_PARTITION:
        return False
    return partition in consumer.list_topics(topic, timeout=PATIENCE).topics[topic].partitions


def wait_for_ends(topic, partitions):
    """Waits until each partition's leader knows its end offset.

    Until its followers have fetched, a new leader may report too low an end offset in fetch responses. Only
    ListOffsets returns an error during that time.
    """
    consumer, deadline = open_reader(topic, [], None), time.time() + PATIENCE
    try:
        for partition in partitions:
            while time.time() < deadline:
                try:
                    consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=PATIENCE)
                    break
                except KafkaException as error:
                    # Stop waiting on any other error. The consumer that reads the records will report it.
                    code = error.args[0].code()
                    if code not in END_UNKNOWN and not is_leaderless(consumer, code, topic, partition):
                        break
                    time.sleep(0.05)
    finally:
        consumer.close()


def read_all(topic, partitions):
    """Returns all records, reading each partition until the consumer reports its end."""
    wait_for_ends(topic, partitions)
    ends = {"enable.partition.eof": True, "fetch.wait.max.ms": 10}
    consumer = open_reader(topic, partitions, confluent_kafka.OFFSET_BEGINNING, **ends)
    try:
        seen, open_ends, deadline = [], set(partitions), time.time() + PATIENCE
        while open_ends:
            if time.time() > deadline:
                raise TimeoutError("no end of partitions %s" % sorted(open_ends))
            for message in consumer.consume(500, 0.1):
                if message.error() is None:
                    seen.append(shown(message))
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    open_ends.discard(message.partition())
                else:
                    raise KafkaException(message.error())
        return seen
    finally:
        consumer.close()


def offsets(topic, partition, at):
    consumer = Consumer({**SERVER, "group.id": "unused"})
    try:
        if at in ("earliest", "latest"):
            low, high = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=PATIENCE)
            return low if at == "earliest" else high
        found = consumer.offsets_for_times([TopicPartition(topic, partition, at)], timeout=PATIENCE)[0]
        if found.error:
            raise KafkaException(found.error)
        return None if found.offset < 0 else found.offset
    finally:
        consumer.close()


def join(name, group, topics, session_ms=10000, auto_commit=True, protocol="classic", interval_ms=500, reset="earliest"):
    # With `group.protocol=consumer`, the session timeout and the heartbeat interval are broker configs.
    timeouts = {"session.timeout.ms": session_ms, "heartbeat.interval.ms": interval_ms} if protocol == "classic" else {}

    def opened():
        consumer = Consumer(
            {
                **SERVER,
                "group.id": group,
                "client.id": name,
                "auto.offset.reset": reset,
                "enable.auto.commit": auto_commit,
                "auto.commit.interval.ms": interval_ms,
                "group.protocol": protocol,
                **timeouts,
                "topic.metadata.refresh.interval.ms": 5000,
            }
        )
        consumer.subscribe(topics)
        return consumer

    MEMBERS[name] = Member(opened, poll, lambda consumer: consumer.close())


def join_stuck(name, group, topics, style):
    """Joins with default timeouts, and retries a record with the value `bad` forever."""
    config = {**SERVER, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.offset.store": False}
    if "cooperative" in style:
        config["partition.assignment.strategy"] = "cooperative-sticky"
    if "static" in style:
        config["group.instance.id"] = name
    if "consumer" in style:
        config["group.protocol"] = "consumer"

    def opened():
        consumer = Consumer(config)
        consumer.subscribe(topics)
        return consumer

    def process(consumer):
        message = consumer.poll(0.1)
        if message is None:
            return []
        if message.error():
            raise KafkaException(message.error())
        if message.value() == b"bad":
            consumer.seek(TopicPartition(message.topic(), message.partition(), message.offset()))
            time.sleep(0.1)
            return []
        consumer.store_offsets(message)
        return [shown(message)]

    MEMBERS[name] = Member(opened, process, lambda consumer: consumer.close())


def commit(name, offsets, metadata=""):
    def task(consumer):
        for answer in consumer.commit(
            offsets=[TopicPartition(topic, partition, offset, metadata) for topic, partition, offset in offsets],
            asynchronous=False,
        ):
            if answer.error:
                raise KafkaException(answer.error)

    MEMBERS[name].run(task)


def commit_alone(group, topic, partition, offset):
    """Commits an offset without joining the group, with generation -1."""
    if group not in LONERS:
        LONERS[group] = Consumer({**SERVER, "group.id": group})
    answer = LONERS[group].commit(offsets=[TopicPartition(topic, partition, offset)], asynchronous=False)[0]
    if answer.error:
        raise KafkaException(answer.error)


def committed(group, topic, partition):
    consumer = Consumer({**SERVER, "group.id": group})
    try:
        found = consumer.committed([TopicPartition(topic, partition)], timeout=PATIENCE)[0]
        if found.error:
            raise KafkaException(found.error)
        return [None, None] if found.offset < 0 else [found.offset, found.metadata]
    finally:
        consumer.close()


def admin():
    """Returns the shared admin client. Its futures fail if it is destroyed."""
    if "admin" not in ADMIN:
        ADMIN["admin"] = AdminClient({**SERVER})
    return ADMIN["admin"]


def results(futures):
    """Waits for every future; the first failure is raised."""
    return {key: future.result(PATIENCE) for key, future in futures.items()}


def create_topic(topic, partitions, replicas=None, assignment=None, config=None, validate_only=False):
    """Creates a topic with a replication factor or an explicit replica assignment."""
    where = {"replication_factor": replicas} if assignment is None else {"replica_assignment": assignment}
    new = NewTopic(topic, num_partitions=partitions, config=config or {}, **where)
    results(admin().create_topics([new], validate_only=validate_only))


def create_partitions(topic, total):
    results(admin().create_partitions([NewPartitions(topic, total)]))


def delete_topic(topic):
    results(admin().delete_topics([topic]))


def list_topics():
    found = admin().list_topics(timeout=PATIENCE).topics
    return {name: len(topic.partitions) for name, topic in found.items()}


def describe_topic(topic):
    """Returns [leader, replicas, ISR] of each partition."""
    found = admin().list_topics(topic, timeout=PATIENCE).topics[topic].partitions
    return [[one.leader, one.replicas, sorted(one.isrs)] for _, one in sorted(found.items())]


def alter_config(topic, changes):
    entries = [
        ConfigEntry(
            name,
            value if value is None else str(value),
            incremental_operation=AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET,
        )
        for name, value in changes.items()
    ]
    results(admin().incremental_alter_configs([ConfigResource(ResourceType.TOPIC, topic, incremental_configs=entries)]))


def describe_config(topic):
    found = results(admin().describe_configs([ConfigResource(ResourceType.TOPIC, topic)]))
    return {name: [entry.value, entry.is_default] for config in found.values() for name, entry in config.items()}


def describe_group(group):
    """Describes the group. Assignments are lists of [topic, partition]."""
    found = results(admin().describe_consumer_groups([group]))[group]
    return {
        "state": found.state.name,
        "members": [
            {
                "client": member.client_id,
                "id": member.member_id,
                "assignment": sorted([place.topic, place.partition] for place in member.assignment.topic_partitions),
            }
            for member in found.members
        ],
    }


serve(
    {
        "hello": hello,
        "produce": produce,
        "consume": consume,
        "read_all": read_all,
        "offsets": offsets,
        "join": join,
        "join_stuck": join_stuck,
        "commit": commit,
        "committed": committed,
        "drain": lambda name: MEMBERS[name].drain(),
        "leave": lambda name: MEMBERS.pop(name).leave(),
        "transaction": transaction,
        "transact": transact,
        "transact_stop": lambda name: TRANSACTIONS.pop(name).stop(),
        "flood": flood,
        "flood_stop": lambda name: FLOODS.pop(name).stop(),
        "commit_alone": commit_alone,
        "create_topic": create_topic,
        "create_partitions": create_partitions,
        "delete_topic": delete_topic,
        "list_topics": list_topics,
        "describe_topic": describe_topic,
        "alter_config": alter_config,
        "describe_config": describe_config,
        "describe_group": describe_group,
    },
    lambda error: error.args[0].code() if isinstance(error, KafkaException) else None,
)
