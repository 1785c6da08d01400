"""Schedules."""

import pytest
from pilgrimage import InvalidError, NotFoundError


def test_a_schedule_is_set_paused_run_and_deleted(client, name):
    with pytest.raises(InvalidError, match="never due"):
        client.schedules.set(name, name, "tick", cron="0 0 30 2 *")
    assert client.schedules.set(name, name, "tick", every="366d")["every_ms"] == 366 * 86_400_000
    replaced = client.schedules.set(name, name, {"a_b": 1}, cron="@yearly", timezone="Asia/Tokyo", missed="all", key="k")
    assert replaced["next_time"].endswith("-12-31T15:00:00Z")
    assert client.schedules.describe(name) == replaced and replaced in client.schedules.list()
    assert client.schedules.pause(name)["state"] == "paused"
    assert client.schedules.run(name).offset == 0
    [record] = client.read(name)
    assert (record.key, record.value, record.headers["schedule-name"]) == ("k", {"a_b": 1}, name)
    assert client.schedules.resume(name)["state"] == "active"
    client.schedules.delete(name)
    with pytest.raises(NotFoundError):
        client.schedules.describe(name)
