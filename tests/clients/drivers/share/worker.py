"""A librdkafka share consumer that behaves as described for `Worker` in harness/shares.py."""

import select
import sys

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

bootstrap, group, topic = sys.argv[1:]
config = {"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}
with ShareConsumer(config) as consumer:
    consumer.subscribe([topic])
    while not select.select([sys.stdin], [], [], 0)[0]:
        try:
            for record in consumer.poll(0.2):
                value, deliveries = record.value().decode(), record.delivery_count()
                print(value, deliveries, flush=True)
                if value.startswith("reject"):
                    consumer.acknowledge(record, AcknowledgeType.REJECT)
                elif value.startswith("release") and deliveries == 1:
                    consumer.acknowledge(record, AcknowledgeType.RELEASE)
                else:
                    consumer.acknowledge(record, AcknowledgeType.ACCEPT)
            consumer.commit_sync()
        except KafkaException as error:
            print(error, file=sys.stderr)
