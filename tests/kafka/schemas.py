"""Uses Confluent's serializers with the node's registry, on topics that enforce their schema."""

import json
from collections.abc import Callable
from typing import Any

from common import (
    URL,
    Record,
    Settings,
    client,
    equal,
    fetch,
    http,
    main,
    new_topic,
    page,
    produce,
    send,
    values,
)
from confluent_kafka import KafkaError, Producer
from confluent_kafka.schema_registry import (
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    message_factory,
    text_format,
)

ORDER = {"id": 7, "city": "Łódź"}
# The descriptor that protoc would generate.
ORDER_PROTO = """name: "order.proto" package: "shop" syntax: "proto3"
message_type {
  name: "Order"
  field { name: "id" number: 1 label: LABEL_OPTIONAL type: TYPE_INT32 }
  field { name: "city" number: 2 label: LABEL_OPTIONAL type: TYPE_STRING }
}"""


def registry() -> SchemaRegistryClient:
    """A client with an empty cache, so that it must get every schema from the node."""
    return SchemaRegistryClient({"url": URL})


def check(serializer: Callable[[Settings], Any], deserializer: Any, order: object) -> None:
    topic = new_topic("orders")

    def context(headers: Any) -> SerializationContext:
        return SerializationContext(topic, MessageField.VALUE, headers)

    framed = serializer({})(order, context(None))
    headers: list[tuple[str, bytes]] = []
    bare = serializer({"schema.id.serializer": header_schema_id_serializer})(order, context(headers))
    http("PUT", f"/v1/topics/{topic}/schema", json={"value": {"subject": f"{topic}-value"}})

    produce(topic, [Record(None, framed), Record(None, bare, tuple(headers))])
    producer = Producer(client())
    for invalid in (b"not an order", framed[:-1], b"\x00\x7f\xff\xff\xff" + framed[5:]):
        (report,) = send(producer, topic, values([invalid]))
        equal(report.error() and report.error().code(), KafkaError.INVALID_RECORD)
    http("POST", f"/v1/topics/{topic}/publish?encode=true", json=ORDER)

    equal([record["value"] for record in page(topic, "decode=true")], [ORDER] * 3)
    equal([deserializer(message.value(), context(message.headers())) for message in fetch(topic, 3)], [order] * 3)


def avro() -> None:
    schema = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}, {"name": "city", "type": "string"}]}
    check(lambda conf: AvroSerializer(registry(), json.dumps(schema), conf=conf), AvroDeserializer(registry()), ORDER)


def json_schema() -> None:
    schema = {"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}, "city": {"type": "string"}}}
    deserializer = JSONDeserializer(None, schema_registry_client=registry())
    check(lambda conf: JSONSerializer(json.dumps(schema), registry(), conf=conf), deserializer, ORDER)


def protobuf() -> None:
    pool = descriptor_pool.Default()
    pool.AddSerializedFile(text_format.Parse(ORDER_PROTO, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    order_type = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))
    deserializer = ProtobufDeserializer(order_type, schema_registry_client=registry())
    check(lambda conf: ProtobufSerializer(order_type, registry(), conf), deserializer, order_type(**ORDER))


main(avro, json_schema, protobuf)
