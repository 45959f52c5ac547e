"""Measures the `[[checks]]` of the settings: a Prometheus query, a URL or a command.

`{node}` in any of them is the name of the node that is measured.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

import msgspec
from msgspec import Struct

from peerupgrade.agent.commands.command_runs import ask_program
from peerupgrade.agent.config.settings import AgentSettings, CheckSettings
from peerupgrade.agent.probes.health_probes import check_url, fetch
from peerupgrade.agent.probes.http_requests import Request
from peerupgrade.core.model.checks import Check
from peerupgrade.errors import ConfigError, UnavailableError
from peerupgrade.runtime.program.upgrade_checks import Measure

_NODE = "{node}"


def upgrade_checks(settings: AgentSettings) -> Iterator[tuple[Check, Measure]]:
    """Yield each of `[[checks]]` with its measuring function, or raise `ConfigError`."""
    for table in settings.checks:
        sources = [text for text in (table.query, table.url, table.command) if text]
        if len(sources) != 1:
            raise _wrong(table, f"{len(sources)} things to measure", "give query, url or command")
        if bool(table.query) != bool(table.prometheus):
            raise _wrong(table, "only one of query and prometheus", "give both")
        if table.at_most_times is not None and _NODE not in sources[0]:
            raise _wrong(table, "at_most_times, but measures all nodes alike", f"use {_NODE} in it")
        check = Check(
            name=table.name,
            at_least=table.at_least,
            at_most=table.at_most,
            at_most_times=table.at_most_times,
            samples=table.samples,
            interval_s=table.interval_s,
        )
        yield check, partial(_measure, table, settings.health_timeout_s)


def _wrong(table: CheckSettings, what: str, hint: str) -> ConfigError:
    return ConfigError(f"the check {table.name!r} has {what}", hint=hint)


async def _measure(table: CheckSettings, timeout_s: float, node: str) -> float:
    if table.query:
        return await _ask_prometheus(table.prometheus, table.query.replace(_NODE, node))
    if table.url:  # the mean of these samples is the success ratio
        try:
            await check_url(Request(table.url.replace(_NODE, node)), timeout_s)
        except UnavailableError:
            return 0.0
        return 1.0
    command = table.command.replace(_NODE, node)
    where = f"the check {table.name}"
    text = await ask_program(where, command, timeout_s=timeout_s, answer="a number")
    try:
        return float(text)
    except ValueError:
        raise ConfigError(f"it printed {text[:100]!r} instead of a number") from None


class _Data(Struct, rename="camel"):
    """The `data` field in the answer of a Prometheus server to a query."""

    result_type: str = ""
    result: Any = ()


class _Answer(Struct):
    data: _Data = msgspec.field(default_factory=_Data)


async def _ask_prometheus(server: str, query: str) -> float:
    """Run a Prometheus query, and return its value; fail unless there is exactly one."""
    text = await fetch(f"{server.rstrip('/')}/api/v1/query", query=query)
    try:
        data = msgspec.json.decode(text, type=_Answer).data
        if data.result_type == "scalar":
            return float(data.result[1])
        values = [float(series["value"][1]) for series in data.result]
    except (msgspec.MsgspecError, ValueError, TypeError, LookupError, RecursionError) as error:
        raise UnavailableError("this is not the answer of a Prometheus server") from error
    if len(values) != 1:
        raise UnavailableError(
            f"the query has {len(values)} values",
            hint="combine them, for example with sum()" if values else "there is no data yet",
        )
    return values[0]
