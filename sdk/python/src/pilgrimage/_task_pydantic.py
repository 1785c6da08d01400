"""Pydantic's types among a task's values. It never imports Pydantic, which an app with such types has done."""

import sys
import typing
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import fields, is_dataclass
from typing import Any

from ._records import to_json
from ._task_aliases import without_aliases

Unset = dict[str, list[str]]
"""The fields that models were not given, by the path of each model, such as `rows.0.address`."""

_LEAVES = (str, int, float, bytes, bytearray, memoryview, type(None))


def is_pydantic(kind: object) -> bool:
    return hasattr(kind, "__get_pydantic_core_schema__")


def _mentions_pydantic(hint: object) -> bool:
    return is_pydantic(hint) or type(hint).__module__.startswith("pydantic.") or any(map(_mentions_pydantic, typing.get_args(hint)))


def adapter_of(hint: object) -> Any:
    """The `TypeAdapter` of an annotation that needs one, or else `None`."""
    if (pydantic := sys.modules.get("pydantic")) is None or not _mentions_pydantic(without_aliases(hint)):
        return None
    try:
        # Bytes beside a model were encoded by msgspec.
        return pydantic.TypeAdapter(hint, config=None if is_pydantic(hint) else {"val_json_bytes": "base64"})
    except pydantic.PydanticUserError:
        # It also names a type that only msgspec knows.
        return None


def dump(value: Any) -> object:
    """It uses the names of fields, because a model may be unable to read the aliases that it writes."""
    if hasattr(type(value), "model_dump"):
        return value.model_dump(mode="json", by_alias=False, round_trip=True)
    return adapter_of(type(value)).dump_python(value, mode="json")


def load(adapter: Any, plain: object) -> object:
    return adapter.validate_json(to_json(plain), by_alias=True, by_name=True)


def field_names(value: Any) -> list[str] | None:
    """Those of a dataclass, a model or a struct."""
    if is_dataclass(value):
        return [field.name for field in fields(value)]
    names = getattr(type(value), "model_fields", getattr(value, "__struct_fields__", None))
    return None if names is None else list(names)


def _models(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    parts: Iterable[tuple[object, object]]
    if hasattr(type(value), "model_fields_set"):
        yield path, value
    if (names := field_names(value)) is not None:
        parts = ((name, getattr(value, name, None)) for name in names)
    elif isinstance(value, Mapping):
        parts = value.items()
    elif isinstance(value, Set):
        # Its order differs between processes.
        parts = ((repr(item), item) for item in value)
    else:
        parts = enumerate(value) if isinstance(value, Sequence) and not isinstance(value, _LEAVES) else ()
    for step, part in parts:
        if not isinstance(part, _LEAVES):
            yield from _models(part, f"{path}.{step}")


def unset_fields(value: object, path: str) -> Unset:
    if "pydantic" not in sys.modules:
        return {}
    return {at: names for at, model in _models(value, path) if (names := sorted(type(model).model_fields.keys() - model.model_fields_set))}


def mark_unset(value: object, path: str, unset: Unset) -> None:
    """The fields keep the values that were sent, so no default factory runs again."""
    if unset:
        for at, model in _models(value, path):
            model.model_fields_set.difference_update(unset.get(at, ()))
