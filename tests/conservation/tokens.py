"""The last check of a run: a browser token for each key reads exactly the records of that key, in every partition and in order."""

from urllib.parse import quote

from drivers.http import Http, from_json
from drivers.waiting import eventually, expect
from model.records import Seen
from operations.reads import read
from world import World

KEYS_PER_TOPIC = 4


def check_tokens(world: World) -> None:
    """Tokens need authentication, which the Kafka and SQS clients of a run lack. Nothing can follow this check."""
    world.cluster.require_credentials(world.http)
    for topic, log in world.logs.items():
        for key in sorted({it.key for it in log if it.key})[:KEYS_PER_TOPIC]:
            token = world.http.call("POST", "/v1/tokens", {"topic": topic, "key": key})["token"]
            eventually(lambda topic=topic, key=key, token=token: compare(world, topic, key, token))
        # Ties the plain reads to the model.
        read(world, topic)


def compare(world: World, topic: str, key: str, token: str) -> None:
    """Compaction and retention may remove records between the two reads, but not during every attempt."""
    whole = [seen for it in range(world.log(topic).settings["partitions"]) for seen in world.http.read(topic, it, redriven=False)]
    history = read_pages(Http(world.cluster.urls), topic, f"access_token={token}&limit=50")
    found = sorted(history, key=lambda it: it.position.partition)
    expected = [it for it in whole if it.key == key]
    expect(found == expected, "a token does not read exactly its key", topic, key, found, expected)
    world.log(topic).check_history(history)
    filtered = read_pages(world.http, topic, f"key={quote(key)}&limit=7")
    expect(filtered == history, "a key filter with small pages reads another history", topic, key, filtered, history)


def read_pages(page: Http, topic: str, query: str) -> list[Seen]:
    found, position = [], "earliest"
    while (result := page.once("GET", f"/v1/topics/{topic}/records?from={position}&{query}"))["next"] != position:
        found += [from_json(topic, it) for it in result["records"]]
        position = result["next"]
    return found
