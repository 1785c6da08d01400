"""Compression of writes and responses."""

import gzip
import os
import threading

import httpx
import pytest
from pilgrimage import Client
from pilgrimage._compression import compressed
from pilgrimage._transport import cluster_of
from support import TIMEOUT, serving, values

MIB = 2**20


def text(length):
    return os.urandom(length // 2).hex()


def test_a_client_compresses_unless_all_of_its_nodes_are_loopback():
    for urls, expected in [
        ("http://LOCALHOST:8080", False),
        ("http://127.0.0.2,http://[::1]:8080", False),
        ("http://node.example", True),
        ("http://localhost.example", True),
        ("http://localhost,http://192.0.2.1", True),
    ]:
        assert [cluster_of(urls, 1, 1, option).compress for option in (None, False, True)] == [expected, False, True], urls
    with pytest.raises(TypeError, match="compress"):
        Client("http://localhost", compress="off")


def test_a_body_is_compressed_if_it_is_large():
    zeros, mixed = bytes(MIB), text(MIB).encode()
    for body in (mixed[:4097], zeros + mixed):
        assert gzip.decompress(compressed(body)) == body
    assert [compressed(body) for body in (mixed[:4096], os.urandom(8192))] == [None] * 2


@pytest.mark.parametrize("compress", [None, True])
def test_large_writes_and_responses_are_compressed_only_on_request_on_loopback(node, name, compress):
    encodings = set()

    def forward(method, path, headers, body):
        kept = {header: value for header, value in headers.items() if header != "Host"}
        with httpx.stream(method, node.url + path, content=body, headers=kept, timeout=TIMEOUT) as response:
            route, encoding = path.partition("?")[0].rpartition("/")[2], response.headers.get("content-encoding")
            if headers["content-encoding"]:
                encodings.add(f"request to {route}")
            if encoding:
                encodings.add(f"response from {route}")
            return response.status_code, {"content-encoding": encoding} if encoding else {}, b"".join(response.iter_raw())

    stop, large = threading.Event(), text(8192)

    def copy(record, transaction):
        transaction.send(f"{name}-out", record.value)
        stop.set()

    with serving(forward) as url, Client(url, compress=compress) as tested:
        tested.publish(f"{name}-small", text(2048))
        assert not encodings
        tested.publish(name, large)
        tested.group(name, name).process(copy, stop=stop)
        assert values(tested, f"{name}-out") == [large]
    expected = {"request to records", "request to transactions", "response from records", "response from poll"}
    assert encodings == (expected if compress else set())


def test_a_node_takes_a_compressed_body_of_several_mebibytes(node, client, name):
    items = [text(MIB // 2) for _ in range(7)]
    with Client(node.url, compress=True) as tested, tested.producer(name, linger=60, batch_bytes=4 * MIB) as producer:
        for item in items:
            producer.send(item, key="key")
    assert values(client, name) == items
