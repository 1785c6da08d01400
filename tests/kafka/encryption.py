"""Looks for Kafka records in the files of a single node on this machine, which must have a master key."""

import secrets
from pathlib import Path

from common import Record, equal, fetch, http, main, new_topic, produce, stored


def records_are_encrypted_at_rest() -> None:
    topic = new_topic("secrets")
    key, value, header = (secrets.token_hex(16).encode() for _ in range(3))
    produce(topic, [Record(key, value, (("note", header),))])
    equal(stored(topic), [value])
    (message,) = fetch(topic, 1)
    equal((message.key(), message.value(), message.headers()), (key, value, [("note", header)]))

    files = [path.read_bytes() for path in Path(http("GET", "/v1/node")["storage"]).rglob("*") if path.is_file()]
    # Names are not encrypted, so finding the topic's shows that these are the node's files.
    equal([text for text in (topic.encode(), key, value, header) if any(text in file for file in files)], [topic.encode()])


main(records_are_encrypted_at_rest)
