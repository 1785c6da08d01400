"""usage: python3 sdk/python/scripts/generate.py [--check]

Writes the package's generated modules. With --check, which `.ci/lint` passes, it only fails if one is outdated.
"""

import ast
import json
import keyword
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
PACKAGE = ROOT / "sdk/python/src/pilgrimage"
COMMAND = "python3 sdk/python/scripts/generate.py"

Schema = dict[str, Any]

# The schemas that these refer to are added.
BODIES = """Acknowledged AcquireRequest Acquired ApiKeyList CommitRequest DeadLetters DelayedMessages DeliveryAttempts IssuedToken JobList KeyBacklogs
    PollRequest Polled Problem Produced Queue RecordPage Redriven Schedule Source Subscription Topic Trace TransactionGroup""".split()
# These are keyword arguments, which are left out instead of being `None`.
SETTINGS = ["QueuePatch", "SourceSettings", "SubscriptionPatch", "TopicPatch"]
# Schemas that are released as plain types.
PLAIN = {"Code": "str", "ConsumerKind": "str", "KeyLimit": "str", "CompactionStatus": "dict[str, Any]"}
FIELDS = {"NewRecord.headers": "list[list[str]]"}
DURATIONS = {"lock", "timeout", "backoff", "max_backoff", "give_up_after", "pause_after"}
# Programs may build these types without the fields that a release did not require.
OPTIONAL = {"Problem.title", "Problem.type", "KeyBacklogs.warnings", "Subscription.created_at", "Subscription.header_count", "Subscription.rate"}
SCALARS = {"string": "str", "integer": "int", "number": "float", "boolean": "bool", "null": "None"}

WIRE_HEADER = f'''"""JSON bodies of the API. Generated from the OpenAPI document by `{COMMAND}`."""

from datetime import timedelta
from typing import Any, Literal, NotRequired, TypedDict

from ._time import Duration, Start'''


def setting_type(name: str, wire_type: str) -> str:
    """Settings also take Python's durations and times, and sizes with a unit. `None` lifts a retention limit."""
    if name in DURATIONS:
        return "Duration"
    if name == "start":
        return "Start"
    forms = " | timedelta | str" if name.endswith("_ms") else " | str" if name.endswith("_bytes") else ""
    return wire_type.removesuffix(" | None") + forms + (" | None" if name.startswith(("retention_", "local_retention_")) else "")


class Wire:
    """Defines each type after those that it refers to."""

    def __init__(self) -> None:
        self._schemas: dict[str, Schema] = json.loads((ROOT / "openapi/openapi.json").read_bytes())["components"]["schemas"]
        self._definitions: dict[str, str] = {}

    def module(self) -> str:
        for name in BODIES + SETTINGS:
            self._named(name)
        body = "\n\n\n".join(self._definitions.values())
        # Ruff wants two blank lines after the imports only before a class.
        return WIRE_HEADER + ("\n\n\n" if body.startswith("class") else "\n\n") + body + "\n"

    def _named(self, name: str) -> str:
        schema = self._schemas[name]
        if name in PLAIN or not schema.keys() & {"enum", "properties", "allOf"}:
            return PLAIN.get(name) or self._type(schema)
        self._definitions[name] = f"{name} = {self._type(schema)}" if "enum" in schema else self._class(name, schema)
        return name

    def _type(self, schema: Schema) -> str:
        kind = schema.get("type")
        if "$ref" in schema:
            return self._named(schema["$ref"].rpartition("/")[2])
        if "enum" in schema:
            return f"Literal{json.dumps(schema['enum'])}"
        if "oneOf" in schema or isinstance(kind, list):
            options = schema.get("oneOf") or [{**schema, "type": option} for option in schema["type"]]
            return " | ".join(sorted(map(self._type, options), key=lambda option: option == "None"))
        if kind == "object":
            return f"dict[str, {self._type(schema.get('additionalProperties') or {})}]"
        if kind == "array":
            return f"list[{self._type(schema['items'])}]"
        return "Any" if kind is None else SCALARS[kind]

    def _class(self, name: str, schema: Schema) -> str:
        parts = schema.get("allOf", [schema])
        bases = [self._type(part) for part in parts if "$ref" in part] or ["TypedDict"]
        required = {field for part in parts for field in part.get("required", ()) if f"{name}.{field}" not in OPTIONAL}
        total, fields = "" if required else ", total=False", {}
        for part in parts:
            for field, value in part.get("properties", {}).items():
                hint = FIELDS.get(f"{name}.{field}") or self._type(value)
                hint = setting_type(field, hint) if name in SETTINGS else hint
                fields[field] = f"NotRequired[{hint}]" if required and field not in required else hint
        if any(map(keyword.iskeyword, fields)):
            assert bases == ["TypedDict"], f"{name} has a base and a field that is a keyword"
            pairs = ", ".join(f'"{field}": {hint}' for field, hint in fields.items())
            return f'{name} = TypedDict("{name}", {{{pairs}}}{total})'
        summary = " ".join(schema.get("description", "").partition("\n\n")[0].split())
        docstring = [f'    """{summary}"""\n'] if summary else []
        return "\n".join([f"class {name}({', '.join(bases)}{total}):", *docstring, *(f"    {field}: {hint}" for field, hint in fields.items())])


# Each of these wraps the class whose name has `Async` in front.
TWINS = "Topics Schedules Sources ApiKeys Messages Subscription Subscriptions QueueCalls JobCalls RecordCalls".split()

BLOCKING_HEADER = f'''"""Blocking wrappers, which run their asyncio twins over blocking I/O. Generated by `{COMMAND}`."""

import builtins
from collections.abc import Iterable
from datetime import datetime
from typing import Unpack

from . import _wire
from ._api_keys import AsyncApiKeys
from ._client import AsyncRecordCalls, AsyncTopics
from ._job_info import Job, JobFilter, JobPage
from ._job_options import Priority, Unique
from ._jobs import AsyncJobCalls
from ._keys import WaitingKeys
from ._message_traces import Trace
from ._messages import AsyncMessages
from ._queue import AsyncQueueCalls, Held
from ._records import Delayed, Message, Position, Record, RecordOptions
from ._schedules import AsyncSchedules
from ._sources import AsyncSources
from ._subscription import AsyncSubscription, AsyncSubscriptions
from ._threads import finish
from ._time import Duration, Start
from ._tokens import Key'''


def wrapper(lines: list[str], method: ast.AsyncFunctionDef) -> str:
    """Copies the signature and the docstring, and forwards every argument."""
    assert ast.get_docstring(method) and not method.args.vararg, f"{method.name} needs a docstring, and cannot have *args"
    head = "\n".join(lines[method.lineno - 1 : method.body[0].end_lineno]).replace("async def", "def", 1)
    arguments = [argument.arg for argument in method.args.args[1:]] + [f"{argument.arg}={argument.arg}" for argument in method.args.kwonlyargs]
    arguments += [f"**{method.args.kwarg.arg}"] if method.args.kwarg else []
    return f"{head}\n        return finish(self._twin.{method.name}({', '.join(arguments)}))"


def blocking_module() -> str:
    sources = [file.read_text("utf-8") for file in PACKAGE.glob("*.py")]
    classes = {node.name: (source.splitlines(), node) for source in sources for node in ast.parse(source).body if isinstance(node, ast.ClassDef)}
    parts = [BLOCKING_HEADER]
    for name in TWINS:
        lines, twin = classes[f"Async{name}"]
        bases = "".join(f"({ast.unparse(base).removeprefix('Async')})" for base in twin.bases)
        head = f'class {name}{bases}:\n    """{ast.get_docstring(twin)}"""'
        constructor = f"    def __init__(self, twin: {twin.name}) -> None:\n        self._twin: {twin.name} = twin"
        methods = [wrapper(lines, node) for node in twin.body if isinstance(node, ast.AsyncFunctionDef) and not node.name.startswith("_")]
        parts.append("\n\n".join([head, constructor, *methods]))
    return "\n\n\n".join(parts) + "\n"


def main() -> None:
    if sys.argv[1:] not in ([], ["--check"]):
        sys.exit(__doc__)
    for name, text in {"_wire.py": Wire().module(), "_blocking.py": blocking_module()}.items():
        if not sys.argv[1:]:
            (PACKAGE / name).write_text(text, "utf-8")
        elif (PACKAGE / name).read_text("utf-8") != text:
            sys.exit(f"{PACKAGE / name} is outdated: run {COMMAND}")


if __name__ == "__main__":
    main()
