"""The rules of retries and batching, which take the time as a value."""

import json

from pilgrimage import Client, PilgrimageError, UnavailableError
from pilgrimage._batching import Buffer, Entry
from pilgrimage._errors import from_problem, from_status
from pilgrimage._partitioner import partition_of
from pilgrimage._retries import Attempts, Cluster
from support import serving


def attempts_until_giving_up(code, durations):
    attempts = Attempts(Cluster(["a"], timeout=2, retry_for=3), writes=True, idempotent=True, timeout=None, retry_for=None, endless=False)
    pauses = [attempts.failed(UnavailableError("", code, retryable=True), elapsed, 0, 1) for elapsed in durations]
    return pauses.index(None) + 1


def test_a_freeze_uses_up_no_retries_but_they_remain_bounded():
    assert attempts_until_giving_up("timeout", [2, 2, 2]) == 2
    assert attempts_until_giving_up("timeout", [600, 2, 2]) == 3
    assert attempts_until_giving_up("connection_failed", [600] * 9) == 4


def test_the_retry_after_of_a_proxys_error_page_does_not_use_up_the_retries():
    def pause(error, retry_after):
        attempts = Attempts(Cluster(["a"], timeout=30, retry_for=60), writes=True, idempotent=True, timeout=None, retry_for=None, endless=False)
        return attempts.failed(error, 0, retry_after, 1)

    assert [pause(from_status("", 503, "<html>"), retry_after) for retry_after in (1, 30, 3600)] == [1, 2, 2]
    assert pause(from_status("", 429, "<html>"), 30) == 30
    assert pause(from_problem("", {"status": 503, "code": "not_ready", "detail": "", "outcome": "refused", "retryable": True}), 30) == 30


def test_the_404_of_a_proxy_does_not_say_that_something_is_gone():
    error = from_status("", 404, "<html>")
    assert (type(error), error.code, error.status) == (PilgrimageError, "unexpected_response", 404)


def buffer_of(partitions, bundles=False):
    buffer = Buffer(0, 2**20, 2**25, 0, bundles)
    buffer.learn_partitions(partitions, 0)
    buffer.take(0)
    return buffer


def take_all(buffer, now):
    batches = []
    while isinstance(taken := buffer.take(now), list):
        batches += taken
    return batches


def test_a_bundle_has_up_to_a_thousand_records_and_none_without_a_partition():
    buffer = buffer_of(12, bundles=True)
    for partition, count in enumerate([300, 300, 300, 300]):
        for _ in range(count):
            buffer.add(Entry(b"", partition), 0)
    buffer.add(Entry(b"", None), 0)
    buffer.add(Entry(b"x" * 2**20, 11), 0)
    assert [[batch.lane for batch in buffer.take(1)] for _ in range(4)] == [[0, 1, 2], [3], [4], [11]]


def test_slow_requests_leave_room_for_other_partitions():
    buffer = buffer_of(12)
    for partition in range(12):
        buffer.add(Entry(b"", partition), 0)
    assert [[batch.lane for batch in take_all(buffer, now)] for now in (0, 0.1, 1)] == [list(range(8)), [], list(range(8, 12))]


def test_the_lanes_of_a_busy_producer_take_turns_for_a_limited_time():
    buffer = buffer_of(3)
    for number in range(600):
        buffer.add(Entry(b"", number % 3), 0)
    assert [[batch.lane for batch in take_all(buffer, now)] for now in (0, 0.1, 0.3)] == [[0], [], [1, 2]]


def test_records_without_a_key_avoid_a_partition_that_is_stuck():
    buffer = buffer_of(3)
    buffer.add(Entry(b"", 1), 0)
    take_all(buffer, 0)
    chosen = []
    for now in range(1, 5):
        buffer.add(Entry(b"", None), now)
        [batch] = take_all(buffer, now)
        chosen.append(partition_of(batch.request(lambda: "unique")[1], 3))
        batch.stored([{"partition": chosen[-1]}])
        buffer.finish(batch)
    assert chosen == [2, 0, 2, 0]


def test_a_new_partition_count_waits_for_the_batches_in_flight():
    buffer = buffer_of(1)
    buffer.add(Entry(b"", 1), 0)
    [first] = take_all(buffer, 0)
    buffer.learn_partitions(2, 0)
    buffer.add(Entry(b"", 1), 0)
    assert take_all(buffer, 9) == []
    first.stored([{"partition": 1}])
    buffer.finish(first)
    assert [batch.lane for batch in take_all(buffer, 9)] == [1]


def test_records_without_a_key_move_to_another_partition_only_if_they_are_surely_not_stored():
    outcomes, keys = ["refused", "unknown", "refused"], []

    def respond(method, path, headers, body):
        keys.append(headers["idempotency-key"])
        if outcomes:
            return 503, {}, json.dumps({"status": 503, "code": "no_leader", "detail": "", "outcome": outcomes.pop(0), "retryable": True}).encode()
        return 200, {}, b'{"records":[{"partition":0,"offset":0,"timestamp":0}]}'

    with serving(respond) as url, Client(url) as client:
        client.producer("topic").send(1)
    assert keys[0] != keys[1] == keys[2] == keys[3]
