"""Administration of subscriptions, sources and API keys."""

import asyncio
import json
from base64 import b64encode
from datetime import timedelta

import pytest
from pilgrimage import (
    AsyncClient,
    AuthError,
    Client,
    NotFoundError,
    PilgrimageError,
    SignatureError,
    UnavailableError,
    verify_push,
)
from pilgrimage.testing import Node
from support import first_of_each, proxy, serving, wait_until

SECRETS = ["whsec_" + b64encode(bytes([byte]) * 32).decode() for byte in (1, 2)]


@pytest.fixture
def endpoint():
    """A URL, and the headers and bodies that it has received."""
    received = []
    with serving(lambda _method, _path, *request: received.append(request) or (204, {}, b"")) as url:
        yield url, received


def test_a_subscription_is_tested_rotated_and_deleted(node, client, name, endpoint):
    (url, received), hook = endpoint, client.subscription(name)
    first = hook.configure(topics=[name], url=url)["secret"]
    assert name in [it["name"] for it in client.subscriptions.list()]
    second = hook.rotate_secret()
    assert hook.test()["id"] == verify_push(first, *received[0]) == verify_push(second, *received[0])
    third = hook.rotate_secret(overlap=0)
    assert hook.test()["id"] == verify_push(third, *received[1])
    with pytest.raises(SignatureError):
        verify_push(second, *received[1])

    with proxy(node.url, first_of_each(name)) as lossy, Client(lossy) as other:
        with pytest.raises(UnavailableError):
            other.subscription(name).rotate_secret()
        other.subscription(name).delete()
    with pytest.raises(NotFoundError):
        hook.delete()


def test_a_list_continues_after_an_empty_page():
    pages = {
        "/v1/subscriptions?state=paused": {"subscriptions": [], "next_page_token": "a"},
        "/v1/subscriptions?state=paused&page_token=a": {"subscriptions": [{"name": "b"}]},
    }

    async def paused(url):
        async with AsyncClient(url) as client:
            return await client.subscriptions.list(state="paused")

    with serving(lambda _method, path, *_: (200, {}, json.dumps(pages[path]).encode())) as url:
        assert asyncio.run(paused(url)) == [{"name": "b"}]


def test_a_customers_subscription_has_its_own_secret_and_event_types(client, name, endpoint, caplog):
    (url, received), hook = endpoint, client.subscription(name)
    hook.configure(topics=[name], url=url, filter={"key": "ada"}, event_types=["sent"], secret=SECRETS[0])
    changed = hook.configure(event_types=["paid"])
    assert (changed["filter"]["key"], changed["event_types"]) == ("ada", ["paid"])
    sent, _ = (client.publish(name, kind, key="ada", headers={"event-type": kind}) for kind in ("sent", "paid"))
    [attempt] = wait_until(hook.attempts)
    assert (attempt["key"], attempt["id"]) == ("ada", verify_push(SECRETS[0], *received[0]))
    assert [(len(it.consumers), it.excluded) for it in client.trace(name, "ada", fold=True).records] == [(0, 1), (1, 0)]
    assert client.trace_record(name, sent.partition, sent.offset, fold=True).records[0].excluded == 1

    assert hook.rotate_secret(secret=SECRETS[1]) == SECRETS[1]
    assert hook.test()["id"] == verify_push(SECRETS[1], *received[-1])
    hook.pause()
    assert [name in [it["name"] for it in client.subscriptions.list(state=state)] for state in ("active", "paused")] == [False, True]
    with pytest.raises(PilgrimageError, match="key ada"):
        hook.configure(filter={"text": "paid"})
    assert hook.configure(filter={"text": "paid"}, force=True)["filter"] == {"text": "paid"}
    hook.configure(start="earliest")
    assert "start has no effect" in caplog.text
    hook.delete()


def test_a_source_is_set_changed_described_and_deleted(client, http, name):
    client.sources.set(name, topic=name, verify="token", header="x-token", secrets=SECRETS[:1])
    path = client.sources.set(name, key_from="/customer")["path"]
    assert [http.post(path, json={"customer": "ada"}, headers={"x-token": token}).status_code for token in SECRETS] == [200, 401]
    assert [record.key for record in client.read(name)] == ["ada"]
    source = client.sources.describe(name)
    assert (source["accepted"], source["refused"], len(source["recent_refusals"])) == (1, 1, 1)
    assert [it["name"] for it in client.sources.list()] == [name]
    client.sources.delete(name)
    with pytest.raises(NotFoundError):
        client.sources.describe(name)


def test_an_api_key_is_created_rotated_and_revoked(tmp_path):
    def works(key):
        with Client(node.url, token=key["key"]) as holder:
            try:
                return [it["id"] for it in holder.api_keys.list()] == [key["id"]]
            except AuthError:
                return False

    (tmp_path / "password").write_text("password of admin")
    with Node("--auth", f"--admin-password-file={tmp_path}/password") as node, Client(node.url, user="admin", password="password of admin") as admin:
        first = admin.api_keys.create("deploy", user="admin", expires_in=timedelta(days=2))
        assert first["expires_at"] and works(first)
        second = admin.api_keys.rotate(first["id"], expires_in="90d")
        assert second["expires_at"] > first["expires_at"] and works(first) and works(second)
        third = admin.api_keys.rotate(first["id"], overlap=0)
        assert works(third) and not works(second)
        admin.api_keys.delete(first["id"])
        assert not works(third)
