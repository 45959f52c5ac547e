"""Puts a wrapper around all middlewares of a Starlette or FastAPI application."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any


def wrap_stack(app: Any, own: type, wrapper: Callable[..., Awaitable[None]]) -> None:
    """Let each call pass `wrapper(stack, scope, receive, send)`, if middlewares run before `own`.

    The application builds its stack for its first call, after which it accepts no more middlewares.
    """
    kinds = [getattr(one, "cls", None) for one in getattr(app, "user_middleware", ())]
    stack = getattr(app, "middleware_stack", None)
    if own in kinds[1:] and stack is not None and getattr(stack, "func", None) != wrapper:
        setattr(app, "middleware_stack", partial(wrapper, stack))  # noqa: B010 - it is a patch
