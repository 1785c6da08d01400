"""When and how the bodies of writes are compressed. No I/O."""

import ipaddress
import zlib

_SMALL_BYTES = 4096
# Version 0.1.0 refuses a body as soon as it has expanded to more than `_SLICE_BYTES` plus `_MAX_RATIO` times what was read
# of it. That cannot happen if every slice but the last keeps to this ratio.
_SLICE_BYTES = 2**20
_MAX_RATIO = 100
_GZIP_FORMAT = 16 + zlib.MAX_WBITS


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def compressed(body: bytes) -> bytes | None:
    """One gzip member for each slice of the body, or `None` if it is better sent as it is."""
    if len(body) <= _SMALL_BYTES:
        return None
    members = [zlib.compress(body[at : at + _SLICE_BYTES], zlib.Z_BEST_SPEED, _GZIP_FORMAT) for at in range(0, len(body), _SLICE_BYTES)]
    if any(len(member) * _MAX_RATIO < _SLICE_BYTES for member in members[:-1]):
        return None
    whole = b"".join(members)
    return whole if len(whole) < len(body) else None
