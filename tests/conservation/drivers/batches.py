"""The batches of a binary read, as src/docs/internals/log_format.md describes them."""

import struct
from compression import zstd
from io import BytesIO

from model.records import Position, Seen

MEDIA_TYPE = "application/vnd.pilgrimage.batches"
# batch_len, partition, base_offset, append_time, log_flags, codec, record_count, base_timestamp, extension_len and last_offset_delta.
HEADER = struct.Struct("<8xI20xI4xQ8xqI8xB3xI4xq22xH4xI")
APPEND_TIME, ZSTD = 1, 1


def varint(stream: BytesIO) -> int:
    [byte] = stream.read(1)
    return byte if byte < 128 else byte - 128 + (varint(stream) << 7)


def nullable_text(stream: BytesIO) -> str | None:
    length = varint(stream)
    return stream.read(length - 1).decode() if length else None


def decode(topic: str, data: bytes) -> tuple[list[Seen], int]:
    """Returns every record in the bytes, and the offset after the last batch."""
    found, end = [], 0
    while data:
        length, partition, base, appended_at, flags, codec, count, base_time, extension, last = HEADER.unpack_from(data)
        payload, data, end = data[HEADER.size + extension : length], data[length:], base + last + 1
        stream = BytesIO(zstd.decompress(payload) if codec == ZSTD else payload)
        for _ in range(count):
            # Without its first byte, which has the value's format.
            record = BytesIO(stream.read(varint(stream))[1:])
            offset, zigzag, key = base + varint(record), varint(record), nullable_text(record)
            texts = [record.read(varint(record)).decode() for _ in range(2 * varint(record))]
            timestamp = appended_at if flags & APPEND_TIME else base_time + (zigzag >> 1 ^ -(zigzag & 1))
            found.append(Seen(topic, key, nullable_text(record), dict(zip(texts[::2], texts[1::2], strict=True)), Position(partition, offset), timestamp))
    return found, end
