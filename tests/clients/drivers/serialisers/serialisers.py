"""confluent-kafka's serializers and registry client. Takes `URL FUNCTION ARGUMENTS...` and prints JSON."""

import json
import os
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

PATIENCE = int(os.environ["MILENA_TEST_PATIENCE"])
ORDER = {"id": "o-1", "total": {"cents": 250}}
MONEY = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "int"}]}
JSON_ORDER = {"title": "Order", "type": "object", "properties": {"id": {"type": "string"}, "total": {"type": "object"}}}
# Descriptors of two files, one importing the other. Order is the second message, so records carry a message index.
FILES = [
    {
        "name": "shop/money.proto",
        "messageType": [{"name": "Money", "field": [{"name": "cents", "number": 1, "type": 5}]}],
    },
    {
        "name": "shop/order.proto",
        "dependency": ["shop/money.proto"],
        "messageType": [
            {"name": "Nothing"},
            {
                "name": "Order",
                "field": [
                    {"name": "id", "number": 1, "type": 9},
                    {"name": "total", "number": 2, "type": 11, "typeName": ".shop.Money"},
                ],
            },
        ],
    },
]


def connect():
    return SchemaRegistryClient({"url": sys.argv[1], "timeout": PATIENCE})


def avro_order(*more, money=MONEY):
    fields = [{"name": "id", "type": "string"}, {"name": "total", "type": money}, *more]
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def protobuf_order():
    pool = descriptor_pool.DescriptorPool()
    for file in FILES:
        described = json_format.ParseDict(
            {**file, "package": "shop", "syntax": "proto3"}, descriptor_pb2.FileDescriptorProto()
        )
        for message in described.message_type:
            for field in message.field:
                field.label = field.LABEL_OPTIONAL
        pool.Add(described)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def place(prefix, kind):
    return SerializationContext(f"{prefix}-{kind}", MessageField.VALUE)


def write(prefix, registers="yes"):
    """Serializes one order in each schema format, as hex."""
    registry, order, settings = connect(), protobuf_order(), {"auto.register.schemas": registers == "yes"}
    return {
        "avro": AvroSerializer(registry, avro_order(), conf=settings)(ORDER, place(prefix, "avro")).hex(),
        "json": JSONSerializer(json.dumps(JSON_ORDER), registry, conf=settings)(ORDER, place(prefix, "json")).hex(),
        "protobuf": ProtobufSerializer(order, registry, settings)(order(**ORDER), place(prefix, "protobuf")).hex(),
    }


def read(prefix, written):
    """Deserializes the records that `write` returned, with a client that has no cached schemas."""
    registry, records = connect(), {kind: bytes.fromhex(text) for kind, text in json.loads(written).items()}
    message = ProtobufDeserializer(protobuf_order(), {}, registry)(records["protobuf"], place(prefix, "protobuf"))
    return {
        "avro": AvroDeserializer(registry)(records["avro"], place(prefix, "avro")),
        "json": JSONDeserializer(None, schema_registry_client=registry)(records["json"], place(prefix, "json")),
        "protobuf": json_format.MessageToDict(message),
    }


def round_trip(prefix, bootstrap):
    """Produces one record per schema format, each to its own topic, and returns them consumed and deserialized."""
    written, producer, found = write(prefix), Producer({"bootstrap.servers": bootstrap}), {}
    assert write(prefix, "no") == written, "looking up the schemas gives the same IDs as registering them"
    consumer, errors = Consumer({"bootstrap.servers": bootstrap, "group.id": prefix}), []
    for kind, record in written.items():
        producer.produce(f"{prefix}-{kind}", bytes.fromhex(record), on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(PATIENCE) == 0 and not any(errors), errors
        consumer.assign([TopicPartition(f"{prefix}-{kind}", 0, 0)])
        found[kind] = consumer.poll(PATIENCE).value().hex()
    consumer.close()
    return read(prefix, json.dumps(found))


def refusal(attempt):
    try:
        attempt()
    except SchemaRegistryError as error:
        return error.http_status_code, error.error_code
    return None


def administer(subject):
    """Runs a subject's lifecycle. The client caches responses, so each check of the registry uses a new client."""
    registry = connect()
    registry.register_schema(f"{subject}.money", Schema(json.dumps(MONEY), "AVRO"))
    uses = [SchemaReference("Money", f"{subject}.money", 1)]
    first = Schema(avro_order(money="Money"), "AVRO", uses)
    second = Schema(avro_order({"name": "note", "type": "string", "default": ""}, money="Money"), "AVRO", uses)
    breaking = Schema(avro_order({"name": "due", "type": "long"}, money="Money"), "AVRO", uses)
    ids = [registry.register_schema(subject, one) for one in (first, second)]
    assert ids[0] < ids[1] and connect().register_schema(subject, first) == ids[0]
    assert registry.get_versions(subject) == [1, 2] and subject in registry.get_subjects()
    assert connect().get_schema(ids[0]).references[0].subject == f"{subject}.money"
    latest = connect().get_latest_version(subject)
    assert (latest.schema_id, latest.version) == (ids[1], 2)
    assert connect().get_schema_by_guid(latest.guid).schema_str == latest.schema.schema_str
    assert connect().lookup_schema(subject, first).version == 1
    assert sorted(registry.get_referenced_by(f"{subject}.money", 1)) == ids
    assert registry.test_compatibility(subject, first) and not registry.test_compatibility(subject, breaking)
    assert refusal(lambda: registry.register_schema(subject, breaking))[0] == 409
    assert refusal(lambda: registry.register_schema(subject, Schema("{", "AVRO"))) == (422, 42201)
    registry.set_compatibility(subject, "NONE")
    assert registry.get_compatibility(subject) == "NONE" and registry.get_compatibility() == "BACKWARD"
    registry.register_schema(subject, breaking)
    registry.update_mode(subject, "READONLY")
    assert refusal(lambda: registry.register_schema(subject, Schema('"int"', "AVRO"))) == (422, 42205)
    registry.delete_mode(subject)
    assert refusal(lambda: registry.delete_subject(f"{subject}.money")) == (422, 42206)
    assert registry.delete_version(subject, 3) == 3
    assert refusal(lambda: connect().get_version(subject, 3)) == (404, 40402)
    assert registry.delete_subject(subject) == [1, 2]
    assert connect().get_schema(ids[0]).schema_type == "AVRO", "a soft-deleted schema still resolves by ID"
    registry.delete_subject(subject, permanent=True)
    assert refusal(lambda: connect().get_schema(ids[0])) == (404, 40403)
    return "done"


print(json.dumps({one.__name__: one for one in (write, read, round_trip, administer)}[sys.argv[2]](*sys.argv[3:])))
