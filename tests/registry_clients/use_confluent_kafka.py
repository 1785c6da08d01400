"""Uses the serializers and the registry client of confluent-kafka. See `run`."""

import json
import sys

import requests
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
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
    timestamp_pb2,
)

URL, LOGIN = sys.argv[1], tuple(sys.argv[2:])
BINARY = {"Content-Type": "application/octet-stream"}
ORDER = {"id": 7, "customer": {"name": "Łucja"}}


def connect(login=LOGIN):
    """A client with an empty cache, so that it must get every schema from the node."""
    return SchemaRegistryClient({"url": URL} | ({"basic.auth.user.info": ":".join(login)} if login else {}))


def http(method, path, **arguments):
    response = requests.request(method, f"{URL}/v1/topics/{path}", auth=LOGIN or None, timeout=60, **arguments)
    assert response.ok, f"{method} {path}: {response.text}"
    return response


def refusal(call, *arguments):
    try:
        result = call(*arguments)
    except SchemaRegistryError as error:
        return error
    raise AssertionError(f"{call} returned {result}")


def round_trip(topic, serializer, deserializer, value, as_json):
    """`serializer(conf)` and `deserializer()` agree with each other, and with the node's validation and codecs."""
    context = SerializationContext(topic, MessageField.VALUE)
    data = serializer({})(value, context)
    assert deserializer()(data, context) == value

    # The schema's GUID travels in a header instead.
    headers = SerializationContext(topic, MessageField.VALUE, [])
    bare = serializer({"schema.id.serializer": header_schema_id_serializer})(value, headers)
    assert data.endswith(bare) and len(bare) < len(data)
    assert deserializer()(bare, headers) == value

    for conf in ({}, {"use.latest.version": True}):
        assert serializer({"auto.register.schemas": False} | conf)(value, context) == data

    http("PUT", topic, json={"partitions": 1})
    http("PUT", f"{topic}/schema", json={"value": {"subject": f"{topic}-value"}})
    http("POST", f"{topic}/publish", data=data, headers=BINARY)
    (record,) = http("GET", f"{topic}/records?from=earliest&decode=true").json()["records"]
    assert (record["value"], record["schema_id"]) == (as_json, int.from_bytes(data[1:5], "big")), record
    http("POST", f"{topic}/publish?encode=true", json=as_json)
    assert deserializer()(http("GET", f"{topic}/partitions/0/records/1").content, context) == value
    return data


def record_schema(name, *fields):
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": fields})


def avro():
    registry = connect()
    registry.register_schema("shop/customer", Schema(record_schema("Customer", {"name": "name", "type": "string"}), "AVRO"))
    references = [SchemaReference("shop.Customer", "shop/customer", 1)]

    def order(*more):
        fields = [{"name": "id", "type": "int"}, {"name": "customer", "type": "shop.Customer"}, *more]
        return Schema(record_schema("Order", *fields), "AVRO", references)

    data = round_trip("shop-avro", lambda conf: AvroSerializer(connect(), order(), conf=conf), lambda: AvroDeserializer(connect()), ORDER, ORDER)

    subject = "shop-avro-value"
    required, optional = order({"name": "note", "type": "string"}), order({"name": "note", "type": "string", "default": "none"})
    assert not registry.test_compatibility(subject, required)
    error = refusal(registry.register_schema, subject, required)
    assert error.http_status_code == 409 and "note" in error.error_message, error
    assert registry.test_compatibility(subject, optional)
    registry.register_schema(subject, optional)
    assert registry.get_versions(subject) == [1, 2]
    reader = AvroDeserializer(connect(), optional)
    assert reader(data, SerializationContext("shop-avro", MessageField.VALUE)) == ORDER | {"note": "none"}

    registry.set_compatibility(subject, "FULL")
    assert registry.get_compatibility(subject) == "FULL"
    assert registry.delete_version(subject, 2) == 2
    assert refusal(registry.delete_subject, "shop/customer").error_code == 42206
    assert refusal(registry.get_latest_version, "shop-absent").error_code == 40401


def json_schema():
    customer = {"title": "Customer", "type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]}
    connect().register_schema("shop-customer.json", Schema(json.dumps(customer), "JSON"))
    order = {"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}, "customer": {"$ref": "customer.json"}}}
    schema = Schema(json.dumps(order), "JSON", [SchemaReference("customer.json", "shop-customer.json", 1)])
    round_trip(
        "shop-json",
        lambda conf: JSONSerializer(schema, connect(), conf=conf),
        lambda: JSONDeserializer(None, schema_registry_client=connect()),
        ORDER,
        ORDER,
    )


# Descriptors as protoc would generate them.
PROTO_FILES = [
    """name: "shop/customer.proto" package: "shop" syntax: "proto3"
    message_type { name: "Customer" field { name: "name" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING } }""",
    """name: "shop/order.proto" package: "shop" syntax: "proto3"
    dependency: "shop/customer.proto" dependency: "google/protobuf/timestamp.proto"
    message_type {
      name: "Order"
      field { name: "id" number: 1 label: LABEL_OPTIONAL type: TYPE_INT32 }
      field { name: "customer" number: 2 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".shop.Customer" }
      field { name: "time" number: 3 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" }
    }
    message_type { name: "Other" field { name: "flag" number: 1 label: LABEL_OPTIONAL type: TYPE_BOOL } }""",
]


def protobuf():
    pool = descriptor_pool.Default()
    for text in PROTO_FILES:
        pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    order_type, other_type = (message_factory.GetMessageClass(pool.FindMessageTypeByName(f"shop.{name}")) for name in ("Order", "Other"))
    round_trip(
        "shop-protobuf",
        lambda conf: ProtobufSerializer(order_type, connect(), conf),
        lambda: ProtobufDeserializer(order_type, schema_registry_client=connect()),
        order_type(**ORDER, time=timestamp_pb2.Timestamp(seconds=86400)),
        ORDER | {"time": "1970-01-02T00:00:00Z"},
    )

    # A record of any message but the first has that message's index.
    data = ProtobufSerializer(other_type, connect())(other_type(flag=True), SerializationContext("shop-protobuf", MessageField.VALUE))
    http("POST", "shop-protobuf/publish", data=data, headers=BINARY)
    assert http("GET", "shop-protobuf/records?from=earliest&decode=true").json()["records"][-1]["value"] == {"flag": True}

    latest = connect().get_latest_version("shop-protobuf-value").schema
    assert "message Order {" in latest.schema_str, latest
    assert latest.references == [SchemaReference("shop/customer.proto", "shop/customer.proto", 1)], latest


def access_control():
    registry = connect()
    context = SerializationContext("salaries", MessageField.VALUE)
    assert refusal(AvroSerializer(registry, '"long"'), 1, context).http_status_code == 403
    error = refusal(registry.get_latest_version, "salaries-value")
    assert error.http_status_code == 403 and "salaries-value" in error.error_message, error
    assert refusal(registry.get_schema, 1).http_status_code == 403
    assert {subject[:4] for subject in registry.get_subjects()} == {"shop"}
    for login in ((), (LOGIN[0], "not the password")):
        assert refusal(connect(login).get_subjects).http_status_code == 401


avro()
json_schema()
protobuf()
if LOGIN:
    access_control()
