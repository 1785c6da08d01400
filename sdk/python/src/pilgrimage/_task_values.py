"""A task's arguments and result as JSON, by its annotations."""

import inspect
import marshal
import operator
import typing
from annotationlib import Format
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime
from functools import cached_property, reduce
from inspect import Parameter
from pathlib import PurePath
from types import SimpleNamespace, UnionType
from typing import Any

import msgspec

from ._job_spawns import Spawn
from ._records import TOMBSTONE
from ._task_aliases import Recursion, without_aliases
from ._task_pydantic import (
    Unset,
    adapter_of,
    dump,
    field_names,
    is_pydantic,
    load,
    mark_unset,
    unset_fields,
)

_SCALARS = (str, int, float, bool, type(None))
# The member of a job's value that lists the unset fields of its models.
_UNSET = "$unset"


class UnknownParameterError(TypeError):
    """A job has an argument that this version of its task does not take."""


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    # In the default format, a name that is not defined yet would raise.
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def _to_builtin(value: Any) -> object:
    if is_pydantic(type(value)):
        return dump(value)
    # A subclass of `str`, such as Django's `SafeString`.
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, PurePath):
        return str(value)
    raise TypeError(f"JSON cannot hold a value of type {type(value).__name__}; pass plain data, such as an id or a str")


def _from_builtin(kind: Any, value: Any) -> object:
    if isinstance(kind, Recursion):
        return _convert(value, kind.hint)
    if (adapter := adapter_of(kind)) is not None:
        return load(adapter, value)
    # For any other class, msgspec reports that the value is no instance of it.
    return kind(value) if isinstance(kind, type) and issubclass(kind, PurePath) else value


def _to_builtins(value: object) -> Any:
    return msgspec.to_builtins(value, str_keys=True, enc_hook=_to_builtin)


def _convert(value: object, hint: Any) -> Any:
    try:
        return msgspec.convert(value, hint, str_keys=True, dec_hook=_from_builtin)
    except TypeError:
        if typing.get_origin(hint) not in (typing.Union, UnionType):
            raise
    # msgspec refuses a union whose members look alike in JSON, such as two dataclasses. The first that fits wins.
    problems = []
    for member in typing.get_args(hint):
        try:
            return _convert(value, member)
        except msgspec.ValidationError as error:
            problems.append(str(error))
    raise msgspec.ValidationError("; ".join(problems))


def _change(sent: Any, arrived: Any, is_exact: bool) -> str | None:
    """How a value has changed on its way, unless its annotation has asked for that. `is_exact` allows no subclass, and no tuple for a list."""
    kind: type = list if is_exact and type(arrived) is tuple else type(arrived)
    parts: Any = ()
    if is_exact and type(sent) is not kind:
        is_kept = False
    elif not is_exact and sent == arrived:
        return None
    elif kind in _SCALARS:
        is_kept = isinstance(sent, kind) or (kind is float and isinstance(sent, int))
    elif kind is dict:
        is_kept = isinstance(sent, Mapping) and len(sent) == len(arrived)
        if is_kept:
            parts = [*zip(sent, arrived, strict=True), *zip(sent.values(), arrived.values(), strict=True)]
    elif kind in (list, tuple):
        is_kept = isinstance(sent, list | tuple)
        parts = zip(sent, arrived, strict=False) if is_kept else ()
    elif (names := field_names(sent)) is not None:
        is_kept = type(sent) is kind
        parts = [(getattr(sent, name), getattr(arrived, name)) for name in names] if is_kept else ()
    elif isinstance(sent, str) and kind in (bytes, bytearray, memoryview):
        # It was read as Base64.
        is_kept = False
    elif type(sent) is kind and kind is not datetime:
        # Such as a secret that was masked. A time in a repeated hour equals none of another zone, so times are exempt.
        return f"a value of type {kind.__name__} would arrive changed"
    else:
        is_kept = True
    if not is_kept:
        return f"a value of type {type(sent).__name__} would arrive as {kind.__name__}"
    return next(filter(None, (_change(before, after, is_exact) for before, after in parts)), None)


def _copy_of_json(value: Any) -> Any:
    """A copy of a list or a dict that JSON holds exactly, or else `None`. `_change` takes ten times as long to find that out."""
    with suppress(Exception):
        # marshal refuses subclasses, and in this version writes equal bytes for equal values of the same types.
        sent, copy = marshal.dumps(value, 2), msgspec.json.decode(msgspec.json.encode(value))
        if marshal.dumps(copy, 2) == sent:
            return copy
    return None


def _without_spawn(hint: Any) -> Any:
    """A task that returns `Spawn[R]` has a result of type `R`."""
    origin, parts = typing.get_origin(hint), typing.get_args(hint)
    if Spawn in (hint, origin):
        return _without_spawn(parts[0]) if parts else Any
    return reduce(operator.or_, map(_without_spawn, parts)) if origin in (typing.Union, UnionType) else hint


class _Hint:
    def __init__(self, type: Any, advice: str) -> None:
        self.advice, self._adapter = advice, adapter_of(type)
        # Pydantic knows aliases.
        self.type = without_aliases(type) if self._adapter is None else type

    def convert(self, plain: object) -> Any:
        return _convert(plain, self.type) if self._adapter is None else load(self._adapter, plain)


class Values:
    """Converts for one function. Annotations are resolved at their first use, when the function's module is complete."""

    def __init__(self, task: str, function: Callable[..., object]) -> None:
        self._task, self._function = task, function
        self.signature = signature_of(function)
        parameters = self.signature.parameters.values()
        self._rest = next((parameter.name for parameter in parameters if parameter.kind is Parameter.VAR_KEYWORD), None)
        self._star = next((parameter.name for parameter in parameters if parameter.kind is Parameter.VAR_POSITIONAL), None)
        self._named = {parameter.name for parameter in parameters} - {self._rest}
        # `limit: int = None` takes its own default.
        self._optional = {parameter.name for parameter in parameters if parameter.default is None}
        self.required = [parameter.name for parameter in parameters if parameter.default is Parameter.empty and parameter.name not in (self._rest, self._star)]

    def _resolve(self, annotation: object) -> _Hint:
        if annotation is Parameter.empty:
            return _Hint(Any, "annotate the parameter with the value's type")
        scope = getattr(inspect.unwrap(self._function), "__globals__", {})
        try:
            hint = typing.get_type_hints(SimpleNamespace(__annotations__={"it": annotation}), scope, include_extras=True)["it"]
            return _Hint(Any if hint is object else hint, "pass what the annotation names, or annotate the parameter with the value's type")
        except (NameError, AttributeError, TypeError, SyntaxError) as error:
            return _Hint(Any, f"its annotation cannot be evaluated ({error}), so import or define that type in the module, outside TYPE_CHECKING")

    @cached_property
    def _hints(self) -> dict[str, _Hint]:
        hints = {name: self._resolve(parameter.annotation) for name, parameter in self.signature.parameters.items()}
        if self._star is not None and (item := hints[self._star].type) is not Any:
            hints[self._star] = _Hint(list[item], hints[self._star].advice)  # type: ignore[valid-type]
        return hints

    @cached_property
    def _result(self) -> _Hint:
        hint = self._resolve(self.signature.return_annotation)
        return _Hint(_without_spawn(hint.type), hint.advice)

    def _hint(self, name: str) -> _Hint:
        if name in self._named:
            return self._hints[name]
        if self._rest is None:
            raise UnknownParameterError(self.misfit(name, "the task has no such parameter"))
        hint = self._hints[self._rest]
        if typing.get_origin(hint.type) is typing.Unpack:
            return self._resolve(typing.get_type_hints(typing.get_args(hint.type)[0], format=Format.FORWARDREF).get(name, Any))
        return hint

    def misfit(self, name: str, problem: object) -> str:
        return f"argument {name!r} of task {self._task!r}: {problem}"

    def encode(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> dict[str, Any]:
        """The value of a job. It is decoded on trial, so that the caller gets the `TypeError` that would make the job dead."""
        try:
            given = self.signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"task {self._task!r}: {error}") from None
        if self._star in given:
            given[self._star] = list(given[self._star])
        if self._rest in given:
            if shadowed := self._named & (rest := given.pop(self._rest)).keys():
                raise TypeError(self.misfit(min(shadowed), "a keyword cannot have the name of a positional parameter"))
            given |= rest
        if _UNSET in given:
            raise TypeError(self.misfit(_UNSET, "this name is reserved"))
        unset: Unset = {}
        encoded = {name: self._encode_one(name, value, unset) for name, value in given.items()}
        return {**encoded, _UNSET: unset} if unset else encoded

    def _encode_one(self, name: str, value: object, all_unset: Unset) -> Any:
        hint = self._hint(name)
        if (type(value) in _SCALARS and hint.type in (type(value), Any)) or (value is None and name in self._optional):
            return value
        if hint.type is Any and (copy := _copy_of_json(value)) is not None:
            return copy
        try:
            plain = _to_builtins(value)
            arrived, unset = hint.convert(plain), unset_fields(value, name)
            mark_unset(arrived, name, unset)
            change = _change(value, arrived, hint.type is Any)
            if change is None and unset and not unset.items() <= unset_fields(arrived, name).items():
                change = "the unset fields of a model would arrive as set"
        except Exception as error:
            raise TypeError(self.misfit(name, error)) from None
        if change is not None:
            raise TypeError(self.misfit(name, f"{change}; {hint.advice}"))
        all_unset |= unset
        return plain

    def decode(self, value: object) -> dict[str, Any]:
        """The arguments in a job's value, by name. Raises `TypeError` if they do not fit."""
        given = {} if value is None or value is TOMBSTONE else value
        if not isinstance(given, dict):
            raise TypeError(f"the arguments of task {self._task!r} must be a JSON object, not a value of type {type(given).__name__}")
        arguments: dict[str, Any] = {}
        for name, plain in given.items():
            if name == _UNSET:
                continue
            if plain is None and name in self._optional:
                arguments[name] = None
                continue
            try:
                arguments[name] = _convert(plain, list) if name == self._star and self._hints[name].type is Any else self._hint(name).convert(plain)
                if _UNSET in given:
                    mark_unset(arguments[name], name, msgspec.convert(given[_UNSET], Unset))
            except UnknownParameterError:
                raise
            except Exception as error:
                raise TypeError(self.misfit(name, error)) from None
        if missing := [name for name in self.required if name not in arguments]:
            raise TypeError(self.misfit(missing[0], "it is missing"))
        return arguments

    def bind(self, arguments: dict[str, Any]) -> inspect.BoundArguments:
        named = {name: value for name, value in arguments.items() if name in self._named}
        if self._rest is not None:
            named[self._rest] = {name: value for name, value in arguments.items() if name not in self._named}
        bound = inspect.BoundArguments(self.signature, named)
        # A gap would turn the positional arguments after it into keywords.
        bound.apply_defaults()
        return bound

    def encode_result(self, result: object) -> object:
        """One that cannot be converted is left to the worker, which stores why the job has no result."""
        try:
            return result if isinstance(result, Spawn) else _to_builtins(result)
        except Exception:
            return result

    def decode_result(self, value: object) -> Any:
        try:
            return self._result.convert(value)
        except Exception as error:
            raise TypeError(f"the result of task {self._task!r} does not fit its annotation: {error}") from None
