"""Kafka's AlterPartitionReassignments, which librdkafka lacks."""

import struct

from harness import TIMEOUT

from drivers.relay import connect, read_frame

API, VERSION = 45, 0
REQUEST_TIMED_OUT = 7
NO_TAGS = NULL = b"\0"


def array(items: list[bytes]) -> bytes:
    """The compact form, for fewer than 127 items."""
    return bytes([len(items) + 1]) + b"".join(items)


def alter_reassignments(address: str, topic: str, replicas: list[list[int] | None]) -> bytes | None:
    """Gives each partition its list of brokers, or with None cancels its move. Returns the response if it has an error."""

    def each_partition(fields: list[bytes]) -> bytes:
        partitions = [struct.pack(">i", index) + it + NO_TAGS for index, it in enumerate(fields)]
        return array([bytes([len(topic) + 1]) + topic.encode() + array(partitions) + NO_TAGS]) + NO_TAGS

    # The correlation id is 0, and the client id is null.
    header = struct.pack(">hhih", API, VERSION, 0, -1) + NO_TAGS
    lists = [array([struct.pack(">i", it) for it in ids]) if ids else NULL for ids in replicas]
    request = header + struct.pack(">i", 1000 * TIMEOUT) + each_partition(lists)
    with connect(address) as connection:
        connection.settimeout(TIMEOUT)
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = read_frame(connection.makefile("rb"))
    # The error code 0 with a null message, for the request and for each partition.
    no_error = bytes(3)
    return None if response.endswith(no_error + each_partition([no_error] * len(replicas))) else response


def has_unknown_outcome(response: bytes) -> bool:
    """Whether the first partition has timed out. Its error code follows its index, 0."""
    return struct.pack(">ih", 0, REQUEST_TIMED_OUT) in response
