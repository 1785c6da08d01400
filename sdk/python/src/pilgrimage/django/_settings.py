"""Makes the project's app from the setting `PILGRIMAGE`."""

import os
import threading
from functools import cache
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from .._sync import Client
from .._task_rules import DEADLINE
from ._app import DjangoTasks

_KEYS = ("URL", "TOKEN", "QUEUE", "DEADLINE", "AROUND", "OPTIONS")
_MUTEX = threading.Lock()


def configured_app() -> DjangoTasks:
    """All threads get the same app."""
    with _MUTEX:
        return _app()


@cache
def _app() -> DjangoTasks:
    given: dict[str, Any] = getattr(settings, "PILGRIMAGE", {})
    if not isinstance(given, dict) or not given.keys() <= set(_KEYS):
        wrong = [key for key in given if key not in _KEYS] if isinstance(given, dict) else type(given).__name__
        raise ImproperlyConfigured(f"the setting PILGRIMAGE must be a dict with some of the keys {', '.join(_KEYS)}, not {wrong}")
    try:
        urls = given.get("URL", os.environ.get("PILGRIMAGE_URL") or "http://localhost:8080")
        options = {"token": given.get("TOKEN", os.environ.get("PILGRIMAGE_TOKEN")) or None, **given.get("OPTIONS", {})}
        client = Client(urls.split(",") if isinstance(urls, str) else urls, **options)
        return DjangoTasks(client, given.get("QUEUE", "default"), given.get("DEADLINE", DEADLINE), given.get("AROUND"))
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"the setting PILGRIMAGE is invalid: {error}") from error
