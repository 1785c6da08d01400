"""A producer's small batches for several partitions share a request, and each record keeps its own fate."""

import threading

import pytest
from pilgrimage import Client, InvalidError, PilgrimageError
from relay import LOSE, problem
from support import TIMEOUT, values, wait_until


@pytest.fixture
def producing(relay, client, name):
    """A producer that knows its topic's four partitions, and sends only when it is flushed."""
    client.topics.create(name, partitions=4, max_record_bytes=1000)
    with Client(relay.url) as own:
        producer = own.producer(name, linger="1h")
        producer.send("first", partition=0)
        producer.flush()
        relay.seen.clear()
        yield producer


def sizes(relay):
    return [len(request.body["records"]) for request in relay.of("records")]


def test_one_request_has_all_partitions(producing, relay, client, name):
    deliveries = [producing.send(n, key=str(n)) for n in range(40)]
    producing.flush()
    stored = {record.value: (record.partition, record.offset) for record in client.read(name) if record.value != "first"}
    assert (sizes(relay), stored) == ([40], {n: delivery.result()[:2] for n, delivery in enumerate(deliveries)})


@pytest.mark.parametrize("options", [{"share": False}, {"retry_for": 5}, {"retry_for": "1h"}])
def test_partitions_stay_apart_without_sharing_and_with_unfit_retries(relay, client, name, options):
    client.topics.create(name, partitions=4)
    with Client(relay.url, **options) as own, own.producer(name, linger="1h") as producer:
        for partition in range(4):
            producer.send(partition, partition=partition)
    assert sizes(relay) == [1] * 4


@pytest.mark.parametrize("trouble", [LOSE, problem(429, "overloaded"), problem(413, "too_large")], ids=["lost", "overloaded", "too large"])
@pytest.mark.parametrize("has_bad_record", [False, True])
def test_each_good_record_is_stored_once(producing, relay, client, name, trouble, has_bad_record):
    relay.intercept = lambda request: trouble if request is relay.of("records")[0] else None
    deliveries = [producing.send("x" * 2000 if has_bad_record and n == 5 else n, partition=n % 4) for n in range(12)]
    if has_bad_record:
        with pytest.raises(InvalidError):
            producing.flush()
        with pytest.raises(InvalidError):
            deliveries.pop(5).result()
    producing.flush()
    assert [delivery.result().partition for delivery in deliveries] == [n % 4 for n in range(12) if not (has_bad_record and n == 5)]
    assert sorted(value for value in values(client, name) if value != "first") == [n for n in range(12) if not (has_bad_record and n == 5)]


def test_a_response_that_cannot_be_read_is_not_taken_for_a_refusal(producing, relay):
    relay.intercept = lambda _: (200, b"<html>")
    for partition in range(4):
        producing.send(partition, partition=partition)
    with pytest.raises(PilgrimageError) as raised:
        producing.flush()
    assert (raised.value.outcome, sizes(relay)) == ("unknown", [4])


def test_a_stored_partition_goes_on_while_the_same_request_is_retried_for_another(producing, relay):
    may_go, stored = threading.Event(), [{"record": 0, "partition": 1, "offset": 0, "timestamp": 1}]

    def intercept(request):
        if len(request.body.get("records", ())) == 2 and not may_go.is_set():
            return problem(503, "no_leader", "unknown", stored=stored)

    relay.intercept = intercept
    healthy, stuck = producing.send("a", partition=1), producing.send("b", partition=2)
    (flushing := threading.Thread(target=producing.flush)).start()
    try:
        assert healthy.result(TIMEOUT) == (1, 0, 1)
        wait_until(lambda: len(sizes(relay)) > 1)
        assert not stuck.done()
    finally:
        may_go.set()
        flushing.join(TIMEOUT)
    first, *retries = relay.of("records")
    assert stuck.result(0).partition == 2 and first.headers["pilgrimage-partial-wait"] == "1s"
    for retry in retries:
        assert (retry.body, retry.headers["idempotency-key"], retry.headers["pilgrimage-partial-wait"]) == (first.body, first.headers["idempotency-key"], None)
