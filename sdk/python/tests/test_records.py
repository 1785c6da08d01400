"""Writing, reading and administering through one node."""

import asyncio
import json
import queue
from datetime import UTC, datetime, timedelta

import pytest
from pilgrimage import (
    TOMBSTONE,
    AsyncClient,
    ConflictError,
    InvalidError,
    NotFoundError,
    Record,
    SignatureError,
    verify_push,
)
from support import TIMEOUT, fill, running, serving, values, wait_until

VALUES = ["é\n", "", "null", '"a"', b"\0\xff", b"text", b"", None, TOMBSTONE, 2**64 + 1, 1.5, False, {"a": [None, -(2**63)]}]


def test_every_kind_of_value_survives_every_kind_of_read(client, name):
    client.topics.create(name, cleanup="compact", min_compaction_lag_ms="1h")
    with client.producer(name) as producer:
        for index, value in enumerate(VALUES):
            producer.send(value, key=str(index))
    assert values(client, name) == VALUES
    found = [client.lookup(name, str(index)) for index in range(len(VALUES))]
    assert [record.value if record else TOMBSTONE for record in found] == VALUES
    for consumer in (client.queue(name).work, client.group(f"{name}-group", name).consume):
        seen = []
        with running(consumer, seen.append):
            wait_until(lambda: len(seen) == len(VALUES))  # noqa: B023
        assert [record.value for record in seen] == VALUES


@pytest.mark.parametrize("key", ["a/b é+%41&", b"\xff\0", "", ".."])
def test_keys_headers_and_times_survive(client, name, key):
    client.topics.create(name, cleanup="compact", partitions=2)
    headers = [("a", "é %41"), ("a", "2"), ("raw", b"\xfe\xff"), ("ce-source", "a b")]
    position = client.publish(name, 1, key=key, headers=headers, partition=1, timestamp=datetime(2026, 1, 1, tzinfo=UTC))
    assert position == (1, 0, 1767225600000)
    assert list(client.read(name)) == [client.lookup(name, key, partition=1)] == [Record(name, *position, key, 1, headers)]


def test_an_integer_too_long_for_int_does_not_block_its_page(client, http, name):
    http.post(f"/v1/topics/{name}/publish", content="1" + "0" * 5000, headers={"content-type": "application/json"}).raise_for_status()
    assert values(client, name) == [10**5000]


def test_half_of_an_emoji_is_replaced_in_text(client, name):
    client.publish(name, {"text": "a\ud83d"}, key="a", headers={"preview": "\ud83d"})
    with client.producer(name) as producer:
        producer.send("b\ude00 \ud83d\udc80", key="a")
    assert [(record.value, record.headers) for record in client.read(name)] == [({"text": "a\ufffd"}, {"preview": "\ufffd"}), ("b\ufffd \U0001f480", {})]


def test_names_with_a_lone_surrogate_and_text_with_escaped_bytes_are_refused(client, name):
    client.topics.create(name)
    latin = "Müller".encode("latin-1").decode(errors="surrogateescape")
    names = [(1, options) for bad in (latin, "a\ud83d") for options in ({"key": bad}, {"headers": {bad: "v"}}, {"headers": {bad: b"v"}})]
    with client.producer(name) as producer:
        for value, options in [*names, (latin, {}), ({latin: 1}, {}), (1, {"headers": {"file": latin}})]:
            for write in (lambda value, **options: client.publish(name, value, **options), client.jobs(name).submit, producer.send):
                with pytest.raises(ValueError, match="surrogate|escaped byte"):
                    write(value, **options)
    for read in (client.lookup, client.trace, lambda topic, key: client.create_token(topic, key=key)):
        with pytest.raises(ValueError):
            read(name, latin)
    assert values(client, name) == []


def test_bad_arguments_are_refused_before_any_request(client, name):
    for value, options in [(float("nan"), {}), (1, {"delay": "soon"}), (1, {"delay": -1}), (1, {"idempotency_key": "é"})]:
        with pytest.raises(ValueError):
            client.publish(name, value, **options)
    for value, options in [({1}, {}), (1, {"key": 7}), (1, {"kye": "a"}), (1, {"headers": {"a": 1}})]:
        with pytest.raises(TypeError):
            client.publish(name, value, **options)
    with pytest.raises(ValueError):
        client.topics.delete("..")
    assert client.topics.list(name) == []


def test_an_own_idempotency_key_stores_a_record_once(client, name):
    assert client.publish(name, 1, idempotency_key="k") == client.publish(name, 1, idempotency_key="k")
    with pytest.raises(InvalidError, match="idempotency_key_reuse"):
        client.publish(name, 2, idempotency_key="k")


def test_a_read_starts_where_it_is_told(client, name):
    client.topics.create(name, partitions=2)
    now = datetime.now(UTC)
    for value in range(4):
        client.publish(name, value, partition=value % 2, timestamp=now - timedelta(hours=4 - value))
    starts = [1, {0: 2, 1: 1}, "latest", timedelta(minutes=150), now - timedelta(hours=3, seconds=1)]
    assert [sorted(values(client, name, start=start)) for start in starts] == [[2, 3], [3], [], [2, 3], [1, 2, 3]]
    assert [values(client, name, partition=1, start=start) for start in ("earliest", 1, {0: 0, 1: 1})] == [[1, 3], [3], [3]]


def test_a_read_ends_although_the_topic_keeps_growing(client, name):
    fill(client, name, range(2500))
    seen = []
    for record in client.read(name):
        seen.append(record.value)
        if record.offset % 1000 == 0:
            fill(client, name, range(1000))
    assert seen[:2500] == list(range(2500)) and len(seen) <= 3000


def test_encode_and_decode_use_the_topics_schema(client, http, name):
    schema = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
    http.post(f"/subjects/{name}/versions", json={"schema": json.dumps(schema)}).raise_for_status()
    client.topics.create(name)
    http.put(f"/v1/topics/{name}/schema", json={"value": {"subject": name}}).raise_for_status()
    client.publish(name, {"id": 2**62 + 1}, encode=True)
    with pytest.raises(InvalidError, match="expected long"), client.producer(name, encode=True) as producer:
        producer.send({"id": "x"})
        producer.send({"id": 2})
    assert [value[:1] for value in values(client, name)] == [b"\0", b"\0"]
    expected = [{"id": 2**62 + 1}, {"id": 2}]
    assert values(client, name, decode=True) == expected
    seen = []
    with running(client.queue(name).work, seen.append, decode=True), running(client.group(f"{name}-group", name, decode=True).consume, seen.append):
        wait_until(lambda: len(seen) == 4)
    assert sorted((record.value for record in seen), key=str) == sorted(expected * 2, key=str)


def test_encoding_keeps_strings_that_look_like_json(client, http, name):
    http.post(f"/subjects/{name}/versions", json={"schema": '"string"'}).raise_for_status()
    client.topics.create(name)
    http.put(f"/v1/topics/{name}/schema", json={"value": {"subject": name}}).raise_for_status()
    texts = ['"quoted"', '{"a":1}', "[1]", "é", ""]
    with client.producer(name, encode=True) as producer:
        for text in texts:
            client.publish(name, text, encode=True)
        for text in texts:
            producer.send(text)
    client.publish(f"{name}-input", texts)

    def copy(record, transaction):
        for text in record.value:
            transaction.send(name, text)

    with running(client.group(name, f"{name}-input").process, copy, encode=True):
        wait_until(lambda: len(values(client, name)) == 3 * len(texts))
    assert values(client, name, decode=True) == texts * 3


def test_topics_are_administered(client, name):
    created = client.topics.create(name, partitions=2, retention_ms="1h")
    assert (created["partitions"], created["retention_ms"]) == (2, 3_600_000)
    with pytest.raises(ConflictError):
        client.topics.create(name, partitions=3)
    assert client.topics.alter(name, retention_ms=None) == client.topics.describe(name) == {**created, "retention_ms": None}
    assert [topic["name"] for topic in client.topics.list(name)] == [name]
    client.topics.delete(name)
    for call in (client.topics.delete, lambda name: client.lookup(name, "k"), lambda name: values(client, name)):
        with pytest.raises(NotFoundError) as raised:
            call(name)
        error = raised.value
        assert (error.code, error.status, error.outcome, error.retryable) == ("topic_not_found", 404, "refused", False)


def test_the_list_of_topics_follows_its_pages():
    def respond(method, path, headers, body):
        page = {"topics": [{"name": "b"}]} if "page_token=a" in path else {"topics": [{"name": "a"}], "next_page_token": "a"}
        return 200, {}, json.dumps(page).encode()

    async def names(url):
        async with AsyncClient(url) as client:
            return [topic["name"] for topic in await client.topics.list()]

    with serving(respond) as url:
        assert asyncio.run(names(url)) == ["a", "b"]


def test_a_real_push_delivery_verifies_and_a_changed_one_does_not(client, http, name):
    deliveries = queue.Queue()

    def receive(method, path, headers, body):
        deliveries.put((headers, body))
        return 200, {}, b""

    with serving(receive) as url:
        secret = http.put(f"/v1/subscriptions/{name}", json={"topics": [name], "url": url}).json()["secret"]
        rotated = http.post(f"/v1/subscriptions/{name}/rotate-secret", json={}).json()["secret"]
        client.publish(name, b"\xff")
        headers, body = deliveries.get(timeout=TIMEOUT)
        http.delete(f"/v1/subscriptions/{name}").raise_for_status()
    assert verify_push(secret, headers, body) == verify_push(f"{rotated}\n", headers, body) == headers["webhook-id"]
    changes = [{"webhook-id": "other"}, {"webhook-timestamp": "soon"}, {"webhook-timestamp": "9" * 5000}, {"webhook-signature": "v1,é"}]
    for arguments in [(secret, headers, b"x"), ("whsec_AAAA", headers, body), (secret, {}, body), *((secret, dict(headers) | c, body) for c in changes)]:
        with pytest.raises(SignatureError):
            verify_push(*arguments)
    with pytest.raises(SignatureError, match="too far"):
        verify_push(secret, headers, body, tolerance=0)
    with pytest.raises(ValueError, match="the secret must be"):
        verify_push("", headers, body)
