"""Tells whether a mock or a tracer stands between the client and the network."""

import sys
import time
from types import BuiltinFunctionType, FunctionType

# What mocks, recorders and tracers replace, by package and class.
_METHODS = {
    ("httpx", "Client"): ("request", "send", "_send_single_request"),
    ("httpx", "AsyncClient"): ("request", "send", "_send_single_request"),
    ("httpx", "HTTPTransport"): ("handle_request",),
    ("httpx", "AsyncHTTPTransport"): ("handle_async_request",),
    ("httpcore", "ConnectionPool"): ("handle_request",),
    ("httpcore", "AsyncConnectionPool"): ("handle_async_request",),
}


def is_intercepted() -> bool:
    """A mock expects a request for each call, and a tracer gives each request its caller's context. A frozen clock would stall shared waits."""
    for (package, name), methods in _METHODS.items():
        if (kind := getattr(sys.modules.get(package), name, None)) is None:
            continue
        for method in map(vars(kind).get, methods):
            # A wrapper can copy the name and `__module__` of what it wraps, but not its globals.
            if type(method) is not FunctionType or not method.__globals__.get("__name__", "").startswith(f"{package}."):
                return True
    return not isinstance(time.monotonic, BuiltinFunctionType)
