"""Produces numbered records until stdin closes: `steady.py CONFIG TOPIC PARTITIONS PER_SECOND BYTES`.

Prints a line after the first delivery, and finally the number of records and the errors as JSON.
"""

import json
import select
import sys
import time

from confluent_kafka import Producer


def main(config, topic, partitions, per_second, size):
    producer, reports, sent = Producer(config), [], 0
    producer.list_topics(topic)

    def on_delivery(error, _):
        if not reports:
            print("delivering", flush=True)
        reports.append(error)

    began = time.monotonic()
    while not select.select([sys.stdin], [], [], max(0, began + sent / per_second - time.monotonic()))[0]:
        producer.produce(topic, (b"%d" % sent).ljust(size), partition=sent % partitions, on_delivery=on_delivery)
        producer.poll(0)
        sent += 1
    producer.flush()
    print(json.dumps([sent, [str(error) for error in reports if error]]))


if __name__ == "__main__":
    main(json.loads(sys.argv[1]), sys.argv[2], *map(int, sys.argv[3:]))
