"""A task gets the arguments that were sent, or its caller gets an error."""

import enum
import os
import subprocess
import sys
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple, TypedDict, Unpack
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pilgrimage
import pydantic
import pytest
from pilgrimage import Client, Tasks
from support import TIMEOUT

if TYPE_CHECKING:
    pass

ID = UUID(int=7)


class Colour(enum.StrEnum):
    RED = "red"


class Safe(str):
    pass


class Lazy:
    def __str__(self):
        return "translated"


@dataclass
class Line:
    order: UUID
    price: Decimal


@dataclass
class Note:
    about: Any


class Span(TypedDict):
    start: date


class Point(NamedTuple):
    x: int
    at: date


class User(pydantic.BaseModel):
    id: UUID = pydantic.Field(alias="userId")
    raw: bytes = b"abc"


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Admin(User):
    level: int


@dataclass
class Refund(Line):
    reason: str


class Renamed(pydantic.BaseModel):
    user_id: int = pydantic.Field(serialization_alias="userId")
    note: str = pydantic.Field("", validation_alias="remark")


class Patch(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    name: str | None = None
    parts: dict[str, list[Patch]] = {}


@dataclass
class Change:
    patch: Patch


type Entry = Line | Note
type Person = User | Admin
type Positive = Annotated[int, pydantic.Field(gt=0)]
type Json = dict[str, Json] | list[Json] | str | int | float | bool | None
type Tree[Leaf] = list[Tree[Leaf]] | Leaf
type Table[Value, Key] = dict[Key, Value]
type Unknown = Hidden[int]  # noqa: F821


@pytest.fixture
def app():
    app = Tasks(Client("http://localhost"))
    with app.testing() as app.jobs:
        yield app


def echo_of(app, hint, seen):
    def echo(value):
        seen.append(value)
        return value

    echo.__annotations__ = {} if hint is ... else {"value": hint, "return": hint}
    return app.task(echo)


KEPT = [
    (UUID, ID),
    (Decimal, Decimal("0.10")),
    (datetime, datetime(2027, 1, 2, 3, 4, 5, 6, UTC)),
    (datetime, datetime(2027, 1, 2)),
    (date, date(2027, 1, 2)),
    (timedelta, timedelta(days=-1, microseconds=1)),
    (Colour, Colour.RED),
    (bytes, b"\xff\x00"),
    (Path, Path("/a b")),
    (int, -(10**40)),
    (Literal["a"], "a"),
    (UUID | None, None),
    (UUID | None, ID),
    (int | str, "1"),
    (UUID | str, "ada"),
    (datetime | date, date(2027, 1, 2)),
    (Line | Note, Note(1)),
    (list[Line], [Line(ID, Decimal(1))]),
    (dict[int, set[UUID]], {1: {ID}}),
    (tuple[int, date], (1, date(2027, 1, 2))),
    (Span, {"start": date(2027, 1, 2)}),
    (Point, Point(1, date(2027, 1, 2))),
    (User, User(userId=ID)),
    (list[User] | None, [User(userId=ID)]),
    (pydantic.HttpUrl, pydantic.HttpUrl("https://example.com/a")),
    (pydantic.AwareDatetime, datetime(2027, 1, 2, tzinfo=UTC)),
    (Renamed, Renamed(user_id=1, remark="a")),
    (User | Admin, Admin(userId=ID, level=1)),
    (list[User | Admin], [User(userId=ID), Admin(userId=ID, level=1)]),
    (tuple[bytes, User], (b"\xff\xfe", User(userId=ID))),
    (Entry, Note(1)),
    (Entry | None, Note(1)),
    (Person, Admin(userId=ID, level=1)),
    (Positive, 1),
    (Json, {"a": [1, {"b": None}]}),
    (pydantic.JsonValue, {"a": [1, {"b": None}]}),
    (Tree[UUID], [ID, [[ID]]]),
    (Table[date, int], {1: date(2027, 1, 2)}),
    (Unknown, [1]),
    ("list[UUID]", [ID]),
    ("Hidden", "text"),
    (object, [1]),
    (..., {"a": [1, 2.5, None, True, 10**40]}),
]


@pytest.mark.parametrize(("hint", "value"), KEPT, ids=str)
def test_arguments_and_results_arrive_as_they_were_sent(app, hint, value):
    seen = []
    result = echo_of(app, hint, seen).submit(value).result(wait=1)
    assert (seen, result, type(seen[0]), type(result)) == ([value], value, type(value), type(value))


REPEATED_HOUR = datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))


@pytest.mark.parametrize(
    ("hint", "value", "arrives"),
    [(UUID, str(ID), ID), (float, 1, 1.0), (str, Safe("a"), "a"), (str, Colour.RED, "red"), (Sequence[int], (1,), [1]), (datetime, REPEATED_HOUR, REPEATED_HOUR.astimezone(UTC))],
    ids=str,
)
def test_an_annotation_chooses_the_type(app, hint, value, arrives):
    seen = []
    echo_of(app, hint, seen).submit(value).result(wait=1)
    assert (seen, type(seen[0])) == ([arrives], type(arrives))


def test_an_unpacked_keyword_with_a_hidden_type_takes_plain_json(app):
    class Options(TypedDict):
        id: UUID
        items: Hidden[int]  # noqa: F821

    @app.task
    def kinds(**options: Unpack[Options]) -> list[str]:
        return [type(value).__name__ for value in options.values()]

    assert kinds.submit(id=ID, items=[1]).result(wait=1) == ["UUID", "list"]


def test_a_parameter_takes_none_if_that_is_its_default(app):
    @app.task
    def ship(address: int = None) -> bool:  # noqa: RUF013
        return address is None

    assert [ship.submit(address).result(wait=1) for address in (None, 7)] == [True, False]


REFUSED = [
    (Positive, -1, "greater than 0"),
    (Json, {"a": [ID]}, "UUID would arrive as str"),
    (..., ID, "UUID would arrive as str; annotate"),
    (..., {"a": [Decimal(1)]}, "Decimal would arrive as str; annotate"),
    (..., (1, 2), "tuple would arrive as list"),
    (..., {1: 2}, "int would arrive as str"),
    (..., Colour.RED, "Colour would arrive as str"),
    (..., OrderedDict(), "OrderedDict would arrive as dict"),
    (..., b"a", "bytes would arrive as str"),
    (..., Line(ID, Decimal(1)), "Line would arrive as dict"),
    (dict, {"a": ID}, "UUID would arrive as str"),
    (Note, Note(ID), "UUID would arrive as str"),
    (str | UUID, ID, "UUID would arrive as str"),
    ("Hidden", ID, "'Hidden' is not defined.*TYPE_CHECKING"),
    (Login, Login(password="secret"), "SecretStr would arrive changed"),
    (User, {"userId": 1}, "userId"),
    (User, Admin(userId=ID, level=1), "Admin would arrive as User"),
    (list[Line], [Refund(ID, Decimal(1), "late")], "Refund would arrive as Line"),
    (bytes, "abcd", "str would arrive as bytes"),
    (pydantic.AwareDatetime, datetime(2027, 1, 2), "timezone"),
    (pydantic.PositiveInt | User, "a", "validation error"),
    (int, "1", "Expected `int`, got `str`"),
    (int, None, "Expected `int`, got `null`"),
    (list[int], [1, "a"], r"\$\[1\]"),
    (str, Lazy(), "type Lazy; pass plain data"),
    (Lazy, Lazy(), "type Lazy; pass plain data"),
    (float, float("nan"), "NaN"),
    (list[float | None], [float("inf")], "infinity"),
]


@pytest.mark.parametrize(("hint", "value", "problem"), REFUSED, ids=[problem for _, _, problem in REFUSED])
def test_an_argument_that_would_not_arrive_is_refused_at_the_caller(app, hint, value, problem):
    with pytest.raises((TypeError, ValueError), match=f"(?s)argument 'value' of task 'echo': .*{problem}"):
        echo_of(app, hint, []).submit(value)
    assert not app.jobs


def test_unset_fields_stay_unset_and_keep_their_values(app):
    seen, patch = [], Patch(parts={"a": [Patch(name=None)]})
    echo_of(app, Change, seen).submit(Change(patch)).get(wait=1)
    arrived = seen[0].patch
    assert (arrived.model_dump(), arrived.model_dump(exclude_unset=True)) == (patch.model_dump(), {"parts": {"a": [{"name": None}]}})
    unset = {"value.patch": ["id", "name"], "value.patch.parts.a.0": ["id", "parts"]}
    assert app.jobs[0].input == {"value": {"patch": patch.model_dump(mode="json")}, "$unset": unset}


def test_every_kind_of_parameter_is_stored_by_name(app):
    seen = []

    @app.task
    def mixed(first, /, self=2, *more: UUID, flag: bool = False, **rest: date):
        seen.append((first, self, more, flag, rest))

    @app.task
    def unpacked(*more, **span: Unpack[Span]):
        seen.append((more, span))

    day = date(2027, 1, 2)
    mixed.submit(1)
    mixed.submit(1, self=4)
    mixed.submit(1, 3, ID, flag=True, due=day)
    unpacked.submit(1, "a", start=day)
    app.jobs.drain()
    assert [job.input for job in app.jobs][::2] == [{"first": 1}, {"first": 1, "self": 3, "more": [str(ID)], "flag": True, "due": "2027-01-02"}]
    assert seen == [(1, 2, (), False, {}), (1, 4, (), False, {}), (1, 3, (ID,), True, {"due": day}), ((1, "a"), {"start": day})]
    with pytest.raises(TypeError, match="task 'mixed': missing a required .*'first'"):
        mixed.submit()
    with pytest.raises(TypeError, match="argument 'more' .* name of a positional parameter"):
        mixed.submit(1, more=day)


def test_on_commit_checks_its_arguments_and_needs_django(app, monkeypatch):
    monkeypatch.setitem(sys.modules, "django.db.transaction", None)
    echo = echo_of(app, int, [])
    with pytest.raises(TypeError, match="argument 'value'"):
        echo.on_commit("a")
    with pytest.raises(RuntimeError, match="needs Django"):
        echo.on_commit(1)


TYPED = """
from typing import assert_type
from uuid import UUID
from pilgrimage import AsyncClient, AsyncTasks, Client, Spawn, Tasks

app, later = Tasks(Client("")), AsyncTasks(AsyncClient(""))

@app.task
def invoice(order: UUID, *, copies: int = 1) -> float: return 1

@app.task(retries=1)
async def fetch(url: str) -> bytes: return b""

@later.task(timeout="1m")
def count(text: str) -> int: return 1

@app.task
def parent() -> Spawn[bytes]: return app.current_job().spawn([invoice.call(UUID(int=1))], then=fetch.call("a"))

@app.task
async def sometimes() -> Spawn[bytes] | bytes: return app.current_job().spawn([], then=parent.call())

@app.task
def mistaken() -> Spawn[int]: return app.current_job().spawn([], then=fetch.call("a"))  # wrong

async def main(id: UUID) -> None:
    assert_type(parent.submit().result(), bytes)
    assert_type(sometimes.submit().result(), bytes)
    assert_type(parent.results([parent.submit()]), list[bytes])
    assert_type(invoice.results([invoice.submit(id)]), list[float])
    invoice.call("17")  # wrong
    invoice.options(priority="urgent")  # wrong
    assert_type(invoice(id), float)
    assert_type(invoice.options(key="a").submit(id, copies=2).result(), float)
    assert_type(await fetch("a"), bytes)
    assert_type(fetch.submit_many([("a",)])[0].result(), bytes)
    assert_type(await (await count.submit("a")).result(), int)
    invoice.submit("17")  # wrong
    invoice.options(delay=1).submit(id, copy=2)  # wrong
    invoice.options(countdown=1)  # wrong
    fetch.on_commit()  # wrong
    await count.submit(1)  # wrong
"""


def test_a_type_checker_catches_a_wrong_argument(tmp_path):
    (tmp_path / "typed.py").write_text(TYPED)
    command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "--no-site-packages", "--ignore-missing-imports", "typed.py"]
    (tmp_path / "pilgrimage").symlink_to(Path(pilgrimage.__file__).parent)
    ended = subprocess.run(command, cwd=tmp_path, env=os.environ | {"PYTHONPATH": ""}, capture_output=True, text=True, timeout=5 * TIMEOUT)
    found = {int(line.split(":")[1]) for line in ended.stdout.splitlines() if ": error:" in line}
    assert found == {number for number, line in enumerate(TYPED.splitlines(), 1) if line.endswith("# wrong")}, ended.stdout + ended.stderr
