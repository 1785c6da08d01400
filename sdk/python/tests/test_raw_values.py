"""Large binary values travel as raw bytes, and mean the same as with Base64."""

import asyncio
import os
from array import array
from contextlib import contextmanager

import httpx
import pytest
from opentelemetry import trace
from pilgrimage import TOMBSTONE, AsyncClient, Client, InvalidError
from support import TIMEOUT, running, serving, values, wait_until

RAW_VALUES = "application/vnd.pilgrimage.raw-values"
# It has zero bytes, and is also valid UTF-8 and like JSON.
LARGE = b'{"value_base64":\0\0\0\0\0}' * 5000
PROBLEM = b'{"status":415,"code":"unsupported_media_type","detail":"no","outcome":"refused","retryable":false}'


@contextmanager
def watched(node, refusal=None, loses=lambda: False):
    """A proxy, and the routes with the bodies that had `LARGE` as it is. It can refuse those, or lose their responses."""
    seen = []
    with httpx.Client(base_url=node.url, timeout=TIMEOUT) as http:

        def forward(method, path, headers, body):
            route, is_raw = path.partition("?")[0].rpartition("/")[2], headers["content-type"] == RAW_VALUES
            if is_raw and LARGE in body:
                seen.append(f"to {route}")
            if is_raw and refusal:
                return refusal
            response = http.request(method, path, content=body, headers={name: value for name, value in headers.items() if name != "Host"})
            if LARGE in response.content:
                seen.append(f"from {route}")
            return None if is_raw and loses() else (response.status_code, {}, response.content)

        with serving(forward) as url:
            yield url, seen


def test_records_are_the_same_in_both_forms(node, name):
    context = trace.SpanContext(1, 2, is_remote=False)
    headers = [("B", "1"), ("a", b"\xff"), ("B", "\0")]
    sent = [LARGE, None, os.urandom(1_200_000), TOMBSTONE, b"", "\0" * 40_000, bytearray(LARGE), b"\0" * 2000, {"value_base64": 0}]
    with watched(node) as (url, seen), Client(url) as raw, Client(url, share=False) as plain:
        for client, topic in [(plain, f"{name}-plain"), (raw, name)]:
            assert seen == []
            with trace.use_span(trace.NonRecordingSpan(context)):
                client.publish(topic, LARGE, key=b"\xff\0", headers=headers, timestamp=17)
                with client.producer(topic, linger=TIMEOUT) as producer:
                    for value in sent:
                        producer.send(value, key="k", headers=headers, timestamp=17)
        assert set(seen) == {"to records"}
        read = [[(it.offset, it.timestamp, it.key, it.value, it.header_pairs) for it in client.read(topic)] for client in (plain, raw) for topic in (f"{name}-plain", name)]
    assert read == [read[0]] * 4
    assert [it[3] for it in read[3]] == [LARGE, *sent]
    assert (type(read[3][0][3]), [name for name, _ in read[3][0][4]]) == (bytes, ["B", "a", "B", "traceparent"])
    assert "from records" in seen


def test_groups_queues_and_jobs_have_raw_values(node, name):
    with watched(node) as (url, seen), Client(url) as client:
        jobs, polled = client.jobs(name), []
        ids = [jobs.submit(LARGE), *jobs.submit_many([b"small", LARGE])]
        with running(jobs.work, lambda job: job.value == LARGE):
            assert [jobs.get(id, wait=TIMEOUT).result for id in ids] == [True, False, True]
        with running(client.group(f"{name}-group", name).process, lambda record, transaction: (polled.append(record.value), transaction.send(f"{name}-out", record.value))):
            wait_until(lambda: len(polled) == 3)
        assert polled == values(client, f"{name}-out") == [LARGE, b"small", LARGE]
        assert [message.value for message in client.queue(f"{name}-out").acquire(wait=30)] == [LARGE]
    assert set(seen) == {"to jobs", "from acquire", "from poll", "from records"}


def test_any_buffer_is_sent_as_it_was_at_the_call(node, client, name):
    numbers = array("I", range(20_000))
    expected = numbers.tobytes()
    with client.producer(name, linger=TIMEOUT) as producer:
        producer.send(memoryview(numbers))
        numbers[0] = 1

    async def copy():
        async with AsyncClient(node.url, compress=True) as other:
            await other.publish(name, [record.value async for record in other.read(name)][0])

    asyncio.run(copy())
    with pytest.raises(InvalidError, match="record has at most"):
        client.schedules.set(name, name, expected, every="300d")
    assert values(client, name) == [expected] * 2


def test_a_retry_in_either_form_stores_nothing(node, client, name):
    losses = [False, True]
    with watched(node, loses=losses.pop) as (url, seen), Client(url) as raw, Client(url, share=False) as plain:
        first = raw.publish(name, LARGE * 12, idempotency_key=name)
        assert (plain.publish(name, LARGE * 12, idempotency_key=name), seen) == (first, ["to records"] * 2)
    assert values(client, name) == [LARGE * 12]


@pytest.mark.parametrize("refusal", [(415, {}, PROBLEM), (403, {}, b"<h1>Blocked</h1>")], ids=["earlier release", "firewall"])
def test_a_refusal_of_the_format_makes_the_client_use_base64(node, name, refusal):
    with watched(node, refusal) as (url, seen), Client(url, retry_for=0) as client:
        client.jobs(name).submit(LARGE)
        client.publish(name, LARGE)
        assert seen == ["to jobs"]
        assert values(client, name) == [LARGE] * 2


def test_a_value_that_is_too_large_fails_alone(client, name):
    client.topics.create(name, max_record_bytes=len(LARGE) + 1000)
    producer = client.producer(name, linger=TIMEOUT)
    before, bad, after = (producer.send(value) for value in (LARGE, LARGE * 2, LARGE))
    with pytest.raises(InvalidError) as refusal:
        producer.close()
    assert (refusal.value.code, before.result().offset, bad.done(), after.result().offset) == ("too_large", 0, True, 1)


@pytest.mark.parametrize("kind", ["text", "accept", "page", "reset"])
def test_a_gateway_that_spoils_raw_values_makes_the_client_use_base64(node, client, name, kind):
    # As UTF-8, it grows by two bytes, and those that it then has too many are white space.
    value = b"\xe9" + b"x" * 0x10101 + b"\r\n"
    client.publish(name, value)
    with httpx.Client(base_url=node.url, timeout=TIMEOUT) as http:

        def forward(method, path, headers, body):
            if kind == "accept" and RAW_VALUES in headers.get("accept", ""):
                return 406, {}, b"Not Acceptable"
            if kind in ("page", "reset") and headers["content-type"] == RAW_VALUES:
                return (200, {}, b"<html>Rejected</html>") if kind == "page" else None
            carried = (lambda data: data and data.decode(errors="replace").encode()) if kind == "text" else (lambda data: data)
            response = http.request(method, path, content=carried(body), headers={name: text for name, text in headers.items() if name.lower() not in ("host", "content-length")})
            return response.status_code, {}, carried(response.content)

        with serving(forward) as url, Client(url) as writer, Client(url) as reader:
            writer.publish(name, value)
            assert values(reader, name) == [value] * 2


def test_a_subclass_of_bytes_is_sent_as_its_contents(client, name):
    class Odd(bytes):
        def __bytes__(self):
            return b"other"

    client.publish(name, Odd(LARGE))
    assert values(client, name) == [LARGE]
