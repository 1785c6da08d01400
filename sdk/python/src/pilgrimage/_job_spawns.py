"""The children that a job spawns, and the request that stores them. No I/O."""

from collections.abc import Iterable, Mapping
from datetime import datetime

from ._job_options import EXPIRES_HEADER, UNIQUE_HEADER, expiry_header
from ._outcomes import Reject
from ._records import Headers, due_header, header_pairs, json_list, to_json
from ._time import Duration

PARENT_HEADER, CHILDREN_HEADER = "job-parent", "job-children"
_MAX_CHILDREN = 100_000
_MAX_BYTES = 10 * 2**20
# For the lock's token and the names of the request's fields.
_ENVELOPE_BYTES = 256
_ENTRY = b'{"value":%b,"headers":{%b}},'


def _members(headers: Mapping[str, str]) -> bytes:
    return to_json(headers)[1:-1]


class CallOptions:
    """The headers that many calls can share, as members of a JSON object. A `default_expires` applies to a child, but not to `then`."""

    def __init__(self, headers: Headers | None, delay: Duration | datetime | None, expires: Duration | None, default_expires: Duration | None = None, queue: str | None = None) -> None:
        found: dict[str, str] = {}
        for name, value in [*header_pairs(headers), *([] if delay is None else [due_header(delay)]), *expiry_header(expires)]:
            if not isinstance(name, str) or not isinstance(value, str):
                raise TypeError(f"the header {name!r} of a child or of then must be str, not {type(value).__name__}")
            if name in (UNIQUE_HEADER, PARENT_HEADER, CHILDREN_HEADER):
                raise ValueError(f"a child or then cannot set the header {name!r}")
            if name in found:
                raise ValueError(f"a child or then can have the header {name!r} only once")
            found[name] = value
        self.queue, self.task, self.expires = queue, found.get("task"), EXPIRES_HEADER in found
        self.of_then, self.of_child = _members(found), _members(dict(expiry_header(default_expires)) | found)


_PLAIN = CallOptions(None, None, None)


class Call[R]:
    """A job for `spawn` that is not stored yet, as `task.call` and `jobs.call` make it. `R` is its result."""

    __slots__ = ("_options", "_value")

    def __init__(self, value: object, options: CallOptions) -> None:
        self._value, self._options = to_json(value), options


class Spawn[R]:
    """What `job.spawn` returns, and its handler must return. `R` is the result of `then`."""

    __slots__ = ("_fields",)

    def __init__(self, fields: bytes) -> None:
        self._fields = fields


def _call_of(item: object, queue: str, needs_task: bool) -> Call[object]:
    call: Call[object] = item if isinstance(item, Call) else Call(None if needs_task else item, _PLAIN)
    if needs_task and call._options.task is None:
        raise Reject(f"a task spawns calls of tasks, such as page.call(1), not a value of type {type(item).__name__}")
    if call._options.queue not in (None, queue):
        raise Reject(
            f"task {call._options.task!r} belongs to queue {call._options.queue!r}, but children and then run in their parent's queue {queue!r}; "
            f"spawn a task of {queue!r} that submits it with options(idempotency_key=app.current_job().id)"
        )
    return call


def spawn_fields(children: Iterable[object], then: object, queue: str, needs_task: bool) -> bytes:
    """The members `children` and `then` of the request. Raises `Reject` for what no retry would change."""
    if isinstance(children, str | bytes | Mapping | Call):
        raise Reject(f"spawn takes several children, such as a list, not one {type(children).__name__}")
    last = _call_of(then, queue, needs_task)
    if last._options.expires:
        raise Reject("then cannot expire, because it must run once the children have ended")
    entries = [_ENTRY[:-1] % (last._value, last._options.of_then)]
    overhead = len(_ENTRY % (b"", b""))
    size = _ENVELOPE_BYTES + overhead + len(last._value) + len(last._options.of_then)
    for child in children:
        call = _call_of(child, queue, needs_task)
        entries.append(_ENTRY[:-1] % (call._value, call._options.of_child))
        size += overhead + len(call._value) + len(call._options.of_child)
        if len(entries) > _MAX_CHILDREN + 1:
            raise Reject(f"a job can spawn at most {_MAX_CHILDREN:,} children; let then spawn the next ones")
        if size > _MAX_BYTES:
            break
    if size > _MAX_BYTES:
        raise Reject(f"the children and then of a job can have at most {_MAX_BYTES // 2**20} MiB together; pass ids in place of data")
    return json_list(entries[1:], b'"children":', b',"then":%b' % entries[0])
