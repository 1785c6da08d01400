"""Tasks in a Django project. `app` is configured by the setting `PILGRIMAGE`, and `Backend` runs `django.tasks` on it."""

from typing import TYPE_CHECKING

from ._settings import configured_app

if TYPE_CHECKING:
    from .._tasks import Tasks
    from ._backend import Backend

    app: Tasks

__all__ = ["Backend", "app"]


def __getattr__(name: str) -> object:
    # The settings may not be loaded yet when this package is, and only `Backend` needs Django 6.
    if name == "app":
        return configured_app()
    if name == "Backend":
        from ._backend import Backend

        return Backend
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
