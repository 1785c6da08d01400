"""The check before a worker's first acquire. A worker that cannot store results would use up the deliveries of its jobs."""

from collections.abc import Callable

from . import _wire
from ._errors import AuthError, PilgrimageError
from ._http import Response
from ._transport import Transport

# Empty progress for a partition that no topic has. It needs only a worker's rights, and changes nothing.
_NO_POSITION = "2147483647:0:0"
_NO_PROGRESS = {"token": "0000000000", "values": []}


async def check_jobs(transport: Transport, route: str, until: Callable[[], bool], observe: Callable[[Response], None]) -> None:
    """Raises the refusal that every result would meet. An outage is retried until `until` is true."""
    # A missing queue is created with the topic of its name.
    topic = route.rpartition("/")[2]
    try:
        queue: _wire.Queue = await transport.json("GET", route, until=until)
        topic = next(iter(queue["topics"]), topic)
    except PilgrimageError as error:
        if error.retryable:
            return
    try:
        await transport.request("POST", f"{route}/jobs/{topic}:{_NO_POSITION}/progress", _NO_PROGRESS, until=until, observe=observe)
    except PilgrimageError as error:
        if isinstance(error, AuthError) or error.code in ("conflict", "topic_not_found"):
            raise
