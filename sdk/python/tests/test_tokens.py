"""Browser tokens."""

import pytest
from pilgrimage import AuthError, Client
from pilgrimage.testing import Node
from support import values


def test_a_token_reads_its_key_or_its_topic_and_cannot_write(tmp_path):
    (tmp_path / "password").write_text("password of admin")
    with Node("--auth", f"--admin-password-file={tmp_path}/password") as node, Client(node.url, user="admin", password="password of admin") as client:
        client.topics.create("chats", partitions=1)
        for value, key in enumerate(["Łucja", b"\xff"]):
            client.publish("chats", value, key=key)
        for options, expected in [({"key": "Łucja"}, [0]), ({"key": b"\xff", "expires_in": 600}, [1]), ({}, [0, 1])]:
            with Client(node.url, token=client.create_token("chats", **options)["token"]) as page:
                assert values(page, "chats") == expected
                with pytest.raises(AuthError):
                    page.publish("chats", 2)
        with pytest.raises(TypeError, match="leave it out"):
            client.create_token("chats", key=None)
