"""A `datetime` is accepted for every time, and a `timedelta` for every duration."""

import asyncio
import time
from datetime import UTC, datetime, timedelta, timezone

import pytest
from pilgrimage import AsyncClient, Client, InvalidError, Retry, TopicPatch
from support import TIMEOUT, running, values, wait_until

HOUR = timedelta(hours=1)


def in_an_hour():
    """A whole second, in a zone that is not UTC."""
    return datetime.now(timezone(timedelta(hours=5, minutes=45))).replace(microsecond=0) + HOUR


def ms(moment):
    return int(moment.timestamp()) * 1000


@pytest.fixture
def in_tokyo():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "JST-9")
        time.tzset()
        yield
    time.tzset()


def test_every_kind_of_write_takes_a_datetime_as_its_delay(node, client, name):
    due, queue = in_an_hour(), client.queue(name)
    queue.configure()

    async def write():
        async with AsyncClient(node.url) as other, other.producer(name) as producer:
            await other.publish(name, "async publish", delay=due)
            await producer.send("async send", delay=due)

    client.publish(name, "publish", delay=due)
    with client.producer(name) as producer:
        producer.send("send", delay=due)
    asyncio.run(write())
    client.publish(f"{name}-input", "transaction")
    with running(client.group(f"{name}-group", f"{name}-input").process, lambda record, transaction: transaction.send(name, record.value, delay=due)):
        wait_until(lambda: len(queue.delayed()) == 5)
    expected = [(value, ms(due)) for value in ("publish", "send", "async publish", "async send", "transaction")]
    assert [(message.value, message.due) for message in queue.delayed()] == expected


def test_a_past_delay_is_due_at_once_and_one_beyond_retention_is_refused(client, name):
    client.publish(name, "overdue", delay=datetime(1970, 2, 1, tzinfo=UTC))
    assert client.queue(name).configure()["counts"]["ready"] == 1
    with pytest.raises(InvalidError, match="deliver-at"):
        client.publish(name, "too late", delay=datetime.now(UTC) + timedelta(days=8))


def test_a_naive_datetime_is_in_local_time(client, name, in_tokyo):
    due, queue = in_an_hour(), client.queue(name)
    naive = due.astimezone(timezone(9 * HOUR)).replace(tzinfo=None)
    queue.configure()
    client.publish(name, "before", timestamp=ms(due - 2 * HOUR) - 1)
    assert client.publish(name, "at", timestamp=naive - 2 * HOUR, delay=naive).timestamp == ms(due - 2 * HOUR)
    assert [message.due for message in queue.delayed()] == [ms(due)]
    assert values(client, name, start=naive - 2 * HOUR) == ["at"]
    assert Retry(naive).delay == pytest.approx(3600, abs=TIMEOUT)


def test_a_datetime_sets_the_time_of_a_retry(client, name):
    due, queue = in_an_hour(), client.queue(name)
    client.publish(name, "a")

    def postpone(message):
        raise Retry(due - 2 * HOUR if message.attempt == 1 else due)

    with running(queue.work, postpone, lock=HOUR):
        wait_until(lambda: queue.configure() and [message.attempts for message in queue.delayed()] == [2])
    assert queue.delayed()[0].due == pytest.approx(ms(due), abs=TIMEOUT * 1000)
    with pytest.raises(ValueError, match="7 days"):
        Retry(due + timedelta(days=7))


@pytest.mark.parametrize("kind", [datetime, timedelta])
def test_consumers_start_at_a_time_or_a_duration_before_now(node, client, name, kind):
    now, seen = datetime.now(UTC), []
    start = now - HOUR if kind is datetime else HOUR
    client.publish(name, "old", timestamp=now - 2 * HOUR)
    client.publish(name, "new", timestamp=now - HOUR / 2)
    assert client.queue(name).configure(start=start)["counts"]["ready"] == 1
    hook = client.subscription(name)
    hook.configure(topics=[name], url=f"{node.url}/v1/topics/{name}-pushed/publish", start=start)
    wait_until(lambda: hook.describe().get("backlog") == 0)
    with running(client.group(f"{name}-group", name, start=start, session_timeout=HOUR / 60).consume, seen.append):
        wait_until(lambda: seen)
    assert [record.value for record in seen] == values(client, f"{name}-pushed") == ["new"]


def test_every_duration_of_a_topic_takes_a_timedelta(node, client, name):
    durations = {setting: 2 * HOUR for setting in TopicPatch.__annotations__ if setting.endswith("_ms")}
    # Only a cluster with an object store has this limit.
    del durations["local_retention_ms"]
    created = client.topics.create(name, cleanup="compact,delete", **durations)
    assert {setting: created[setting] for setting in durations} == dict.fromkeys(durations, 7_200_000) != {}

    async def alter():
        async with AsyncClient(node.url) as other:
            return await other.topics.alter(name, retention_ms=timedelta(days=30), segment_ms=5000)

    altered = asyncio.run(alter())
    assert (altered["retention_ms"], altered["segment_ms"]) == (30 * 86_400_000, 5000)


def test_the_other_durations_take_a_timedelta(node, name):
    minute = HOUR / 60
    with Client(node.url, timeout=minute, retry_for=minute) as client:
        queue = client.queue(name).configure(lock=HOUR, backoff=minute, max_backoff=HOUR)
        assert (queue["lock_ms"], queue["backoff_ms"], queue["max_backoff_ms"]) == (3_600_000, 60_000, 3_600_000)
        hook = client.subscription(name).configure(topics=[name], url=f"{node.url}/healthz", timeout=minute, give_up_after=HOUR)
        assert (hook["timeout_ms"], hook["give_up_after_ms"]) == (60_000, 3_600_000)
        described = client.subscription(name).describe() | {"backoff_ms": minute}
        hook = client.subscription(name).configure(**described, timeout=2 * minute)
        assert (hook["timeout_ms"], hook["backoff_ms"], hook["give_up_after_ms"]) == (120_000, 60_000, 3_600_000)
        assert client.schedules.set(name, f"{name}-ticks", "tick", every=HOUR)["every_ms"] == 3_600_000
        client.schedules.delete(name)
        position = client.producer(name, linger=timedelta(milliseconds=1)).send("a", delay=HOUR).result(timedelta(seconds=TIMEOUT))
        assert [message.due for message in client.queue(name).delayed()] == [position.timestamp + 3_600_000]


def test_a_time_is_refused_as_a_duration_and_the_reverse(client, name):
    with pytest.raises(TypeError, match="expected a duration"):
        client.queue(name).configure(lock=in_an_hour())
    with pytest.raises(TypeError, match="expected a time"):
        client.publish(name, "a", timestamp=HOUR)
    with pytest.raises(ValueError, match="not negative"):
        client.topics.create(name, retention_ms=-HOUR)
