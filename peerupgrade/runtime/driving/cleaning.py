"""Removes secrets and control characters from texts before they are stored or logged."""

from __future__ import annotations

import logging
from functools import cache
from typing import Any

from msgspec.structs import replace

from peerupgrade.base.wording.secrecy import masked
from peerupgrade.core.messages.inputs import Input, StoreReplied
from peerupgrade.core.messages.replies import Failed
from peerupgrade.core.model.names import escape_control_characters

# Fields of inputs that contain output of commands, callbacks, probes and disks.
_TEXTS = ("error", "note", "how")


def without_secrets(event: Input) -> Input:
    """Mask the secrets in an input's texts, so that the core never stores or reports one."""
    if isinstance(event, StoreReplied):
        reply = event.reply
        if isinstance(reply, Failed):
            return replace(event, reply=replace(reply, reason=masked(reply.reason)))
        return event
    names = _texts_of(type(event))
    if not names:
        return event
    cleaned: dict[str, Any] = {name: masked(getattr(event, name)) for name in names}
    return replace(event, **cleaned)


@cache
def _texts_of(kind: type[Input]) -> tuple[str, ...]:
    return tuple(name for name in _TEXTS if hasattr(kind, name))


class _LogFilter(logging.Filter):
    """A log filter that masks secrets and keeps each message on one line, except for tracebacks."""

    def filter(self, record: logging.LogRecord) -> bool:
        record.msg, record.args = escape_control_characters(masked(record.getMessage())), None
        if record.exc_info and not record.exc_text:
            trace = masked(logging.Formatter().formatException(record.exc_info))
            record.exc_text = "\n".join(map(escape_control_characters, trace.split("\n")))
        return True


LOG_FILTER = _LogFilter()
# The filter is on the logger instead of a handler, because programs that embed a node have their
# own handlers.
logging.getLogger("peerupgrade").addFilter(LOG_FILTER)
