"""Retries, failover and credentials."""

import asyncio
import gc
import json
import os
import socket
import ssl
import subprocess
import time
import weakref

import httpx
import pytest
from pilgrimage import AsyncClient, AuthError, Client, PilgrimageError, UnavailableError
from pilgrimage.testing import Node
from support import TIMEOUT, fill, first_of_each, proxy, serving, values


@pytest.fixture
def port():
    """A socket that refuses connections, or after `listen` accepts them and never responds."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held, f"http://127.0.0.1:{held.getsockname()[1]}"


def problem(status, code, outcome, retryable, **headers):
    return status, headers, json.dumps({"status": status, "code": code, "detail": code, "outcome": outcome, "retryable": retryable}).encode()


def test_the_bodies_of_a_request_are_freed_without_a_garbage_collection(node):
    seen = []

    async def request(client):
        await client._transport.request("GET", "/v1/topics", observe=lambda response: seen.append(weakref.ref(response)))

    gc.disable()
    try:
        with Client(node.url) as client:
            asyncio.run(request(client))
        asyncio.run(request(AsyncClient(node.url)))
        assert [seen[0](), seen[-1]()] == [None, None]
    finally:
        gc.enable()


def test_a_lost_response_doubles_and_skips_nothing(node, client, name):
    with proxy(node.url, first_of_each("/v1/topics")) as url, Client(url) as flaky:
        assert flaky.publish(name, "first").offset == 0
        fill(flaky, name, range(1500))
        assert values(flaky, name) == ["first", *range(1500)]
        flaky.topics.delete(name)
    assert client.topics.list(name) == []


@pytest.mark.parametrize("hangs", [False, True])
def test_a_dead_node_is_passed_over(node, name, port, hangs):
    held, url = port
    if hangs:
        held.listen()
    with Client([url, node.url], timeout=1) as client:
        client.publish(name, 1)
        assert values(client, name) == [1]


def test_a_request_chooses_its_node_when_its_turn_comes(node, name, monkeypatch):
    monkeypatch.setattr("pilgrimage._async_http._MAX_QUEUED_REQUESTS", 1)
    lost = []

    async def main(url):
        async with AsyncClient([url, node.url]) as client:
            await asyncio.gather(*(client.topics.list(name) for _ in range(5)))

    with serving(lambda *request: lost.append(request)) as url:
        asyncio.run(main(url))
    assert len(lost) == 1


def test_without_a_connection_a_write_is_refused(port):
    with Client(port[1], retry_for=0.2) as client, pytest.raises(UnavailableError) as raised:
        client.publish("topic", 1)
    assert (raised.value.code, raised.value.outcome) == ("connection_failed", "refused")


def test_retries_wait_as_told_and_a_refusal_does_not_hide_an_unknown_outcome():
    responses = [problem(429, "overloaded", "refused", True, **{"retry-after": "1"}), (502, {}, b"<html>"), problem(403, "forbidden", "refused", False)]
    times, requests = [], set()

    def respond(method, path, headers, body):
        times.append(time.monotonic())
        requests.add((headers["idempotency-key"], body))
        return responses.pop(0)

    with serving(respond) as url, Client(url) as client, pytest.raises(AuthError) as raised:
        client.publish("topic", 1)
    assert (raised.value.outcome, len(times), len(requests)) == ("unknown", 3, 1)
    assert times[1] - times[0] >= 1


def test_a_redrive_with_an_unknown_outcome_is_not_repeated():
    requests = []
    with serving(lambda *request: requests.append(request)) as url, Client(url) as client, pytest.raises(UnavailableError) as raised:
        client.queue("queue").redrive()
    assert (raised.value.outcome, len(requests)) == ("unknown", 1)


def test_a_large_redrive_takes_several_requests():
    requests, responses = [], [{"redriven": 2, "more": True, "until": "9.4"}, {"redriven": 1}]

    def respond(method, path, headers, body):
        requests.append((headers["pilgrimage-until"], json.loads(body)))
        return 200, {}, json.dumps(responses.pop(0)).encode()

    with serving(respond) as url, Client(url) as client:
        assert client.queue("queue").redrive(limit=5) == 3
    assert requests == [("now", {"max": 5}), ("9.4", {"max": 3})]


def test_a_server_that_is_no_node_gives_a_typed_error():
    with serving(lambda *_: (200, {}, b"<html>")) as url, Client(url) as client, pytest.raises(PilgrimageError, match="<html>"):
        client.topics.list()


def test_bad_settings_are_refused():
    for urls, options in [([], {}), ("node:8080", {}), ("http://a:b@node", {}), ("http://node", {"user": "a"}), ("http://node", {"token": "a\n"})]:
        with pytest.raises(ValueError):
            Client(urls, **options)


def test_credentials_and_tls(tmp_path):
    environment = {"PILGRIMAGE_CONFIG_DIR": str(tmp_path), "PILGRIMAGE_STATE_DIR": str(tmp_path)}
    subprocess.run([os.environ["PILGRIMAGE_BINARY"], "tls", "init"], cwd=tmp_path, env=environment, check=True)
    password = "pässword of admin"
    (tmp_path / "password").write_text(password, encoding="utf-8")
    tls = ssl.create_default_context(cafile=tmp_path / "tls/ca.pem")
    flags = [f"--tls-cert={tmp_path}/tls/server.pem", f"--tls-key={tmp_path}/tls/server-key.pem", f"--admin-password-file={tmp_path}/password"]
    with Node("--auth", *flags) as node:
        with Client(node.url, user="admin", password=password, tls=tls) as client:
            client.publish("topic", 1)
        login = httpx.post(f"{node.url}/v1/login", json={"username": "admin", "password": password}, verify=tls, timeout=TIMEOUT)
        with Client(node.url, token=login.json()["token"], tls=tls) as client:
            assert values(client, "topic") == [1]
        with Client(node.url, tls=tls) as client:
            for consumer in (client.queue("topic").work, client.group("group", "topic").consume):
                with pytest.raises(AuthError) as raised:
                    consumer(print)
                assert raised.value.status == 401
        with Client(node.url) as client, pytest.raises(PilgrimageError) as raised:
            client.topics.list()
        assert (raised.value.code, raised.value.retryable) == ("tls_failed", False)
