"""kafka-python, 1.3.5 to 3.x, as a driver (see lines.py)."""

import importlib
import inspect
import time

import kafka
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.structs import OffsetAndMetadata
from lines import PATIENCE, Flood, Member, decode, encode, serve

BOOTSTRAP = None
# Authentication configs.
LOGIN = {}
PRODUCERS = {}
MEMBERS = {}
FLOODS = {}
# Bootstrap timeouts in old and new releases. Some default to only 2 seconds.
CONNECTING = ["api_version_auto_timeout_ms", "bootstrap_timeout_ms"]
# Kafka's error code.
REBALANCE_IN_PROGRESS = 27


def hello(bootstrap, login=None):
    global BOOTSTRAP
    BOOTSTRAP = bootstrap
    if login:
        LOGIN.update(login_options(**login))
    return kafka.__version__


def login_options(mechanism, ca, user=None, password=None, token=None, certificate=None, key=None):
    """Returns the constructor arguments for authentication."""
    found = {"security_protocol": ("SASL_" if mechanism else "") + ("SSL" if ca else "PLAINTEXT")}
    found.update({"ssl_cafile": ca, "ssl_certfile": certificate, "ssl_keyfile": key, "sasl_mechanism": mechanism})
    if token:
        found["sasl_oauth_token_provider"] = token_provider(token)
    else:
        found.update({"sasl_plain_username": user, "sasl_plain_password": password})
    return found


def token_provider(path):
    """Returns a provider that rereads the token file each time. Its base class has moved between releases."""
    for module in ("kafka.net.sasl.oauth", "kafka.sasl.oauth", "kafka.oauth.abstract"):
        try:
            base = importlib.import_module(module).AbstractTokenProvider
            break
        except ImportError:
            continue

    class TokenFile(base):
        def token(self):
            with open(path) as file:
                return file.read()

    return TokenFile()


def options(known, **wanted):
    """Returns only the options that the installed kafka-python release supports."""
    return {name: value for name, value in wanted.items() if name in known}


def open_producer(**config):
    """Returns a producer with timeouts long enough for a slow machine."""
    patient = dict.fromkeys(["max_block_ms", "delivery_timeout_ms", *CONNECTING], PATIENCE * 1000)
    return KafkaProducer(
        **options(KafkaProducer.DEFAULT_CONFIG, bootstrap_servers=BOOTSTRAP, **LOGIN, **patient, **config)
    )


def producer(acks, codec, idempotent):
    key = (acks, codec, idempotent)
    if key not in PRODUCERS:
        config = {"compression_type": None if codec == "none" else codec}
        if acks is not None:
            config["acks"] = acks
        if idempotent is not None:
            config["enable_idempotence"] = idempotent
        PRODUCERS[key] = open_producer(**config)
    return PRODUCERS[key]


def produce(topic, records, acks=None, codec="none", idempotent=None):
    done = send(producer(acks, codec, idempotent), topic, records)
    return [[meta.partition, meta.offset if acks != 0 else None] for meta in done]


def transaction(id, topic, records, offsets, commit):
    """Produces the records in a transaction. `offsets` is ignored. Needs kafka-python 3.x."""
    if id not in PRODUCERS:
        PRODUCERS[id] = open_producer(transactional_id=id)
        PRODUCERS[id].init_transactions()
    sender = PRODUCERS[id]
    sender.begin_transaction()
    send(sender, topic, records)
    sender.commit_transaction() if commit else sender.abort_transaction()


def send(sender, topic, records):
    """Sends the records, waits for all acknowledgments, and returns their partitions and offsets."""
    futures = []
    for record in records:
        more = {}
        if record.get("headers"):
            more["headers"] = [(name, decode(value)) for name, value in record["headers"]]
        futures.append(
            sender.send(
                topic,
                value=decode(record.get("value")),
                key=decode(record.get("key")),
                partition=record.get("partition"),
                timestamp_ms=record.get("timestamp"),
                **more,
            )
        )
    sender.flush(timeout=PATIENCE)
    return [future.get(timeout=PATIENCE) for future in futures]


def flood(name, topic, partitions, pause):
    """Starts an idempotent producer with acks=all, the default in 3.x."""
    sender = open_producer(linger_ms=5, reconnect_backoff_max_ms=500)

    def send(value, partition, done):
        sending = sender.send(topic, value=value, partition=partition)
        sending.add_callback(lambda meta: done(None, meta.offset))
        sending.add_errback(lambda error: done(error, None))

    FLOODS[name] = Flood(send, lambda: sender.flush(timeout=PATIENCE), name, partitions, pause)


def shown(message):
    return {
        "topic": message.topic,
        "partition": message.partition,
        "offset": message.offset,
        "key": encode(message.key),
        "value": encode(message.value),
        "headers": [[name, encode(value)] for name, value in getattr(message, "headers", None) or []],
        "timestamp": message.timestamp,
        "timestamp_type": message.timestamp_type,
    }


def poll(consumer, timeout_ms=100):
    batches = consumer.poll(timeout_ms=timeout_ms)
    return [shown(message) for batch in batches.values() for message in batch]


def open_consumer(**config):
    patient = dict.fromkeys(CONNECTING, PATIENCE * 1000)
    return KafkaConsumer(
        **options(KafkaConsumer.DEFAULT_CONFIG, bootstrap_servers=BOOTSTRAP, **LOGIN, **patient, **config)
    )


def consume(topic, partitions, start, count, isolation="read_uncommitted"):
    consumer = open_consumer(enable_auto_commit=False, auto_offset_reset="earliest", isolation_level=isolation)
    try:
        wanted = [TopicPartition(topic, partition) for partition in partitions]
        consumer.assign(wanted)
        if start == "earliest":
            consumer.seek_to_beginning(*wanted)
        elif start == "latest":
            consumer.seek_to_end(*wanted)
        else:
            for partition in wanted:
                consumer.seek(partition, start)
        seen, deadline = [], time.time() + PATIENCE
        while len(seen) < count and time.time() < deadline:
            seen.extend(poll(consumer))
        return seen
    finally:
        consumer.close()


def offsets(topic, partition, at):
    consumer = open_consumer()
    try:
        place = TopicPartition(topic, partition)
        if at == "earliest":
            return consumer.beginning_offsets([place])[place]
        if at == "latest":
            return consumer.end_offsets([place])[place]
        found = consumer.offsets_for_times({place: at})[place]
        return None if found is None else found.offset
    finally:
        consumer.close()


def join(name, group, topics, session_ms=10000, auto_commit=True, interval_ms=500):
    def opened():
        consumer = open_consumer(
            group_id=group,
            client_id=name,
            auto_offset_reset="earliest",
            enable_auto_commit=auto_commit,
            auto_commit_interval_ms=interval_ms,
            session_timeout_ms=session_ms,
            heartbeat_interval_ms=interval_ms,
            metadata_max_age_ms=5000,
        )
        for topic in topics:
            consumer.partitions_for_topic(topic)
        consumer.subscribe(topics)
        # Fetch metadata before joining the group. If it arrives later, kafka-python 3.0.12 treats it as a
        # change and rejoins, which can hang forever.
        consumer.topics()
        return consumer

    MEMBERS[name] = Member(opened, poll, lambda consumer: consumer.close())


def join_stuck(name, group, topics, style):
    """Joins with default timeouts, and retries a record with the value `bad` forever."""
    config = {"group_instance_id": name} if "static" in style else {}
    if "cooperative" in style:
        module = importlib.import_module("kafka.coordinator.assignors.cooperative_sticky")
        config["partition_assignment_strategy"] = [module.CooperativeStickyAssignor]

    def opened():
        consumer = open_consumer(group_id=group, auto_offset_reset="earliest", max_poll_records=1, **config)
        for topic in topics:
            consumer.partitions_for_topic(topic)
        consumer.subscribe(topics)
        consumer.topics()
        return consumer

    def process(consumer):
        for partition, (message,) in consumer.poll(timeout_ms=1000).items():
            if message.value != b"bad":
                return [shown(message)]
            consumer.seek(partition, message.offset)
            time.sleep(0.1)
        return []

    MEMBERS[name] = Member(opened, process, lambda consumer: consumer.close())


def commit(name, offsets, metadata=""):
    def task(consumer):
        fields = [metadata] if len(OffsetAndMetadata._fields) == 2 else [metadata, -1]
        consumer.commit(
            {
                TopicPartition(topic, partition): OffsetAndMetadata(offset, *fields)
                for topic, partition, offset in offsets
            }
        )

    deadline = time.time() + PATIENCE
    while True:
        try:
            return MEMBERS[name].run(task)
        except Exception as error:
            # During a rebalance, the client requires a poll before the next commit. The member polls continuously, so
            # retry.
            if getattr(error, "errno", None) != REBALANCE_IN_PROGRESS or time.time() > deadline:
                raise
            time.sleep(0.1)


def committed(group, topic, partition):
    consumer = open_consumer(group_id=group, enable_auto_commit=False)
    try:
        place = TopicPartition(topic, partition)
        if "metadata" in inspect.signature(consumer.committed).parameters:
            found = consumer.committed(place, metadata=True)
            return [None, None] if found is None else [found.offset, found.metadata]
        return [consumer.committed(place), None]
    finally:
        consumer.close()


def alter_config(topic, changes):
    # Old releases have no admin client.
    admin = importlib.import_module("kafka.admin")
    client = admin.KafkaAdminClient(bootstrap_servers=BOOTSTRAP, **LOGIN)
    try:
        client.alter_configs([admin.ConfigResource("TOPIC", topic, changes)])
    finally:
        client.close()


serve(
    {
        "hello": hello,
        "produce": produce,
        "transaction": transaction,
        "consume": consume,
        "offsets": offsets,
        "join": join,
        "join_stuck": join_stuck,
        "commit": commit,
        "committed": committed,
        "alter_config": alter_config,
        "flood": flood,
        "flood_stop": lambda name: FLOODS.pop(name).stop(),
        "drain": lambda name: MEMBERS[name].drain(),
        "leave": lambda name: MEMBERS.pop(name).leave(),
    },
    lambda error: getattr(error, "errno", None),
)
