"""Replaces the aliases of `type` statements in an annotation with what they stand for."""

from typing import Any, TypeAliasType, get_args, get_origin


class Recursion(type):
    """Stands for an alias inside itself, which msgspec would expand without end. `hint` is the expanded alias."""

    hint: Any

    def __instancecheck__(cls, _: object) -> bool:
        """msgspec asks this after its hook has converted the value."""
        return True


def without_aliases(hint: Any, enclosing: tuple[tuple[object, Recursion], ...] = ()) -> Any:
    """Raises `NameError` for an alias of a name that does not exist."""
    origin, parts = get_origin(hint), get_args(hint)
    if not isinstance(alias := origin or hint, TypeAliasType):
        expanded = tuple(without_aliases(part, enclosing) for part in parts)
        return hint if expanded == parts else origin[expanded]
    for outer, recursion in enclosing:
        if outer == hint:
            return recursion
    value, recursion = alias.__value__, Recursion(alias.__name__, (), {})
    if given := dict(zip(alias.__type_params__, parts, strict=False)):
        # `list[T]` takes its parameters in the order of their use, and `T` itself takes none.
        used = tuple(given.get(parameter, Any) for parameter in getattr(value, "__parameters__", ()))
        value = value[used] if used else given.get(value, value)
    recursion.hint = without_aliases(value, (*enclosing, (hint, recursion)))
    return recursion.hint
