"""What the workers of all queues share to put back a job that another release must run.

`core/data/put_back.py` has the rule. Such a job is called a misfit here.

Theory of operation: a misfit goes to the end of its queue, so it comes back to a worker that has
nothing else to do. If each one waited for the delay, a thousand misfits would keep the jobs behind
them waiting for a long time. So only a misfit waits that this worker has just put back. The worker
has then been through the whole queue, and no other job waits longer than one delay.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from inspect import signature
from math import inf
from typing import Any

from peerupgrade.base.wording.foreign_text import clean_text
from peerupgrade.core.data.put_back import other_release, sending_release
from peerupgrade.core.model.member import PutBackJobs
from peerupgrade.integrations.job_records import RELEASE, VERSION
from peerupgrade.runtime.node import Node, internals_of

_log = logging.getLogger("peerupgrade")

DELAY_S = 2.0
DISCARD_S = 60  # how long an order to discard misfits lasts
_WARN_AGAIN_S = 60.0
_NAME_CHARS_MAX = 200


class Misfits:
    """Recognises the misfits among the jobs of one worker, and counts them for `why`."""

    def __init__(self, node: Node) -> None:
        self._node, self._internals = node, internals_of(node)
        self._warned_s: dict[PutBackJobs, float] = {}

    def version_of(self, headers: Mapping[str, Any], fits: Callable[[], bool]) -> str | None:
        """Return the release that a job was made for if it is a misfit, or else None.

        `fits` tells whether the worker knows the job's name, and can take its arguments. It is not
        called for a supported job, so ordinary jobs cost nothing.
        """
        scheme, own = self._node.scheme.text, self._internals
        sent_under, sent_by = _text(headers, VERSION), _text(headers, RELEASE)
        version = other_release(scheme, sent_under, sent_by, own.lowest, own.installed)
        return None if version is None or fits() else version

    def note(self, job_id: str, name: str, version: str, discard: str) -> float:
        """Count a misfit, and return the seconds for which it must wait before it is put back.

        `discard` completes the sentence "To discard them, ...".
        """
        now_s = self._internals.process.lifetime.guards.now_s()
        name, version = (clean_text(text, _NAME_CHARS_MAX) for text in (name, version))
        kind = PutBackJobs(name, version, discard)
        if now_s >= self._warned_s.get(kind, -inf) + _WARN_AGAIN_S:
            self._warned_s[kind] = now_s
            _log.warning(
                "The job %s[%s] is put back: it was made for the release %s, and the release %s"
                " does not know its name or cannot take its arguments. peerupgrade why counts such"
                " jobs.",
                *(name, job_id, version, self._internals.installed),
            )
        return delay_after(self._internals.application.put_backs.note(job_id, kind, now_s))

    def forget(self, job_id: str) -> None:
        """Stop counting a misfit that was discarded."""
        self._internals.application.put_backs.forget(job_id)


def release_header(node: Node, headers: Mapping[str, Any]) -> dict[str, str]:
    """Return what to add to the headers of an outgoing job, so that older workers put it back."""
    installed = internals_of(node).installed
    release = sending_release(node.scheme.text, _text(headers, RELEASE), installed)
    return {} if release == headers.get(VERSION) else {RELEASE: release}


def _text(headers: Mapping[str, Any], name: str) -> str:
    return value if isinstance(value := headers.get(name), str) else ""


def delay_after(since_s: float) -> float:
    """Return how long a job must wait that this worker has last received `since_s` ago."""
    return DELAY_S if since_s < DELAY_S else 0.0


def can_take(function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> bool:
    """True unless a function is known to refuse this many arguments, or these keywords."""
    try:
        parameters = signature(function)
    except (NameError, TypeError, ValueError):  # it has no signature, or a broken annotation
        return True
    try:
        parameters.bind(*args, **kwargs)
    except TypeError:
        return False
    return True
