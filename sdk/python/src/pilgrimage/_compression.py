"""When and how the bodies of writes are compressed. No I/O."""

import ipaddress
import zlib

_SMALL_BYTES = 4096
_SAMPLED_BYTES = 2**15
_GZIP_FORMAT = 16 + zlib.MAX_WBITS


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def compressed(body: bytes) -> bytes | None:
    """The body as gzip, or `None` if it is better sent as it is."""
    if len(body) <= _SMALL_BYTES:
        return None
    # Raw values are often compressed already, and finding that out from all of them takes longer than sending them.
    if len(body) > _SAMPLED_BYTES and compressed(body[(middle := len(body) // 2) : middle + 2 * _SMALL_BYTES]) is None:
        return None
    smaller = zlib.compress(body, zlib.Z_BEST_SPEED, _GZIP_FORMAT)
    return smaller if len(smaller) < len(body) else None
