"""Authenticates as a ServiceAccount using only librdkafka config: `identity.py BOOTSTRAP TOPIC FOLDER VALUE`.

Produces VALUE, consumes until it arrives, and prints all values as JSON. FOLDER holds the pod's token and ca.crt.
"""
import json
import os
import sys
import time

from confluent_kafka import Consumer, KafkaException, Producer

PATIENCE = int(os.environ["MILENA_TEST_PATIENCE"])
bootstrap, topic, folder, value = sys.argv[1:]
login = {
    "bootstrap.servers": bootstrap,
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": f"{folder}/ca.crt",
    "sasl.mechanism": "OAUTHBEARER",
    "sasl.oauthbearer.method": "oidc",
    "sasl.oauthbearer.grant.type": "urn:ietf:params:oauth:grant-type:jwt-bearer",
    "sasl.oauthbearer.assertion.file": f"{folder}/token",
    "sasl.oauthbearer.token.endpoint.url": f"https://{bootstrap}/token",
    "https.ca.location": f"{folder}/ca.crt",
}


def delivered(error, _):
    if error:
        raise KafkaException(error)


producer = Producer({**login, "message.timeout.ms": PATIENCE * 1000})
producer.produce(topic, value, on_delivery=delivered)
if producer.flush(PATIENCE):
    sys.exit("timed out: the record was not acknowledged")
consumer = Consumer({**login, "group.id": "orders", "auto.offset.reset": "earliest", "enable.auto.commit": False})
consumer.subscribe([topic])
seen, end = [], time.monotonic() + PATIENCE
while value not in seen:
    if time.monotonic() > end:
        sys.exit(f"timed out: consumed only {seen}")
    message = consumer.poll(1)
    if message and not message.error():
        seen.append(message.value().decode())
consumer.close()
print(json.dumps(seen))
