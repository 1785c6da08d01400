"""The partition of a key, as nodes and Kafka choose it."""

import struct
from functools import lru_cache

_M = 0x5BD1E995
_MASK = 0xFFFFFFFF
_MAX_CACHED_LENGTH = 128


def murmur2(key: str | bytes) -> int:
    """The hash of a key, without its sign bit."""
    data = key.encode() if isinstance(key, str) else key
    words, rest = divmod(len(data), 4)
    state = 0x9747B28C ^ len(data)
    word: int
    for word in struct.unpack_from(f"<{words}I", data):
        word = word * _M & _MASK
        state = (state * _M ^ (word ^ word >> 24) * _M) & _MASK
    if rest:
        state = (state ^ int.from_bytes(data[-rest:], "little")) * _M & _MASK
    state = (state ^ state >> 13) * _M & _MASK
    return (state ^ state >> 15) & 0x7FFFFFFF


_cached = lru_cache(4096)(murmur2)


def partition_of(key: str | bytes, partitions: int) -> int:
    return (_cached(key) if len(key) <= _MAX_CACHED_LENGTH else murmur2(key)) % partitions


def idempotency_key_for(partition: int, partitions: int, unique: str) -> str:
    """An idempotency key that makes the node put records without a key into `partition`."""
    number = 0
    while murmur2(key := f"{unique}{number:x}") % partitions != partition:
        number += 1
    return key
