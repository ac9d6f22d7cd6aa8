"""The librdkafka producer and consumer of everything.py. Each runs in its own process.

`python -m harness.applications produce CONFIG TOPIC PAYLOAD_FILE COUNT RATE`
`python -m harness.applications consume CONFIG TOPIC`

CONFIG is JSON. These clients use confluent-kafka, because the librdkafka that client.py builds has no zstd.
"""

import itertools
import json
import sys
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer


def produce(config: dict, topic: str, payloads: list[bytes], count: int, rate: int) -> None:
    """Produces `count` records at `rate` per second. The caller checks that the topic has all of them."""
    producer = Producer(config)
    began = time.monotonic()
    for number, payload in zip(range(count), itertools.cycle(payloads)):
        while number > (time.monotonic() - began) * rate:
            time.sleep(0.001)
        while True:
            try:
                producer.produce(topic, payload)
                break
            except BufferError:
                producer.poll(0.01)
        producer.poll(0)
    producer.flush()


def consume(config: dict, topic: str) -> None:
    """Prints the events of Kafka's VerifiableConsumer, and adds the number of records for each latency in ms."""
    consumer = Consumer(config)
    consumer.subscribe([topic], on_assign=lambda *_: print_event("partitions_assigned"))
    while True:
        first = consumer.poll(1)
        if first is None:
            continue
        messages, now = [first, *consumer.consume(10_000, 0)], int(time.time() * 1000)
        ranges = []
        for partition, run in itertools.groupby(messages, lambda message: message.partition()):
            offsets = []
            for message in run:
                if message.error():
                    raise KafkaException(message.error())
                offsets.append(message.offset())
            ranges.append(
                {"partition": partition, "count": len(offsets), "minOffset": offsets[0], "maxOffset": offsets[-1]}
            )
        latencies = Counter(now - message.timestamp()[1] for message in messages)
        print_event("records_consumed", partitions=ranges, latencies=list(latencies.items()))


def print_event(name: str, **fields: list) -> None:
    print(json.dumps({"name": name, **fields}), flush=True)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["produce", config, topic, payloads, count, rate]:
            produce(json.loads(config), topic, Path(payloads).read_bytes().splitlines(), int(count), int(rate))
        case ["consume", config, topic]:
            consume(json.loads(config), topic)
        case _:
            sys.exit(__doc__)
