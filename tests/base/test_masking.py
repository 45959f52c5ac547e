"""Each place that masks secrets has a case here, and a secret gets out of it without that call.

The places are found in the source, so a new call of `masked` fails until it has a case. A case
gives a secret to one module, and returns what a user would see of it.
"""

import ast
import asyncio
import inspect
import logging
import os
from collections import defaultdict
from contextlib import aclosing, closing, redirect_stderr, suppress
from importlib import import_module
from io import StringIO
from logging.handlers import BufferingHandler
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, patch

import aiohttp
import pytest
import sqlalchemy as sa
from aiohttp import web
from aiohttp.test_utils import RawTestServer

import peerupgrade
from peerupgrade import cli
from peerupgrade.agent.commands import command_output, missing_programs
from peerupgrade.agent.config import settings
from peerupgrade.agent.notifying import notification_senders
from peerupgrade.agent.output import output_log, program_output
from peerupgrade.agent.probes import health_probes
from peerupgrade.agent.probes.http_requests import Answer, Chain
from peerupgrade.base.reading import declarations, lists
from peerupgrade.base.wording import foreign_text, secrecy
from peerupgrade.cli.test import load_progress
from peerupgrade.core.explain.notifications import Notification
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.replies import Failed
from peerupgrade.core.model.events import EventName
from peerupgrade.errors import ConfigError, PeerUpgradeError, UnknownMemberError
from peerupgrade.integrations import taskiq
from peerupgrade.integrations.django import post_deploy
from peerupgrade.integrations.sql import database
from peerupgrade.runtime.driving import cleaning, event_log
from peerupgrade.runtime.life import data_access
from peerupgrade.runtime.operators import operations
from peerupgrade.testing.upgradetest import answers, processes, rounds
from peerupgrade.testing.upgradetest.database import servers
from peerupgrade.testing.upgradetest.proxy import Exchange

SECRET = "hush-hush"
TEXT = f"token={SECRET}"
CASES = defaultdict(list)  # name of a module -> its cases


def places():
    """Yield the module, line and column of each call of `masked` in the package."""
    package = Path(peerupgrade.__file__).parent
    for path in sorted(package.rglob("*.py")):
        if "masked(" not in (source := path.read_text()):
            continue
        module = ".".join(path.relative_to(package.parent).with_suffix("").parts)
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] == "masked":
                yield module.removesuffix(".__init__"), node.lineno, node.col_offset


def case(module):
    def register(function):
        CASES[module.__name__].append(function)
        return function

    return register


def shown_by(function):
    result = function()
    return str(asyncio.run(result) if inspect.iscoroutine(result) else result)


def error_of(function, *arguments, **options):
    """Return all that a reporter of errors keeps, which is more than `str(error)`."""
    with pytest.raises(PeerUpgradeError) as raised:
        function(*arguments, **options)
    return raised.value.args, raised.value.hint


@pytest.fixture(autouse=True)
def own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


# --- the agent ------------------------------------------------------------------------------------


@case(command_output)
async def the_output_of_a_command():
    with closing(command_output.CommandOutput()) as output:
        os.write(output.to, TEXT.encode())
        return output.tail()


@case(missing_programs)
def a_program_that_is_not_executable():
    Path(TEXT).touch()
    return missing_programs.find_lack([f"./{TEXT}"])


@case(settings)
def an_unknown_task():
    return error_of(settings.AgentSettings, reboot_tasks=(f"reboot {TEXT}",))


@case(notification_senders)
async def the_answer_of_a_webhook():
    async with RawTestServer(AsyncMock(return_value=web.Response(status=403, text=TEXT))) as server:
        given = settings.AgentSettings(notify_url=str(server.make_url("/")))
        (receiver,) = notification_senders.notifying(given, "shop")
        with pytest.raises(PeerUpgradeError) as raised:
            await receiver.callback(Notification(id="1", event="held", text="", by="", at_ms=0))
    return raised.value


@case(output_log)
def the_log_of_outputs():
    log = output_log.OutputLog()
    log.add("program", TEXT)
    return log.newer(0, 1)


@case(program_output)
async def the_last_words_of_a_program():
    output = program_output.ProgramOutput()
    os.write(output.to, TEXT.encode())
    output.start()
    while not (tail := await output.tail()):
        await asyncio.sleep(0.01)
    return tail


@case(health_probes)
def the_answer_to_a_probe():
    body = f'{{"error": "{TEXT}"}}'.encode()
    return health_probes._refusal("http://app", Chain((Answer(401, {}, body),)))


# --- settings, errors and the command line --------------------------------------------------------


@case(declarations)
def a_setting_of_the_wrong_type():
    return error_of(declarations.check, "labels", {TEXT: 1}, dict[str, str])


@case(lists)
def an_ambiguous_option():
    secrecy.keep_secret(SECRET)  # the end of a value with a comma is taken for a key
    return error_of(lists.items, "--labels", f"a=b,{SECRET}=c=d,e=f")


@case(foreign_text)
def a_text_of_the_program():
    return foreign_text.clean_text(TEXT)


@case(peerupgrade.errors)
def the_messages_of_errors():
    return ConfigError(TEXT).message, UnknownMemberError(TEXT).message


@case(cli)
def the_report_of_a_failed_command():
    error = ConfigError("it has failed")
    error.add_note(TEXT)
    with redirect_stderr(StringIO()) as printed, patch.dict(os.environ, PEERUPGRADE_DEBUG="1"):
        cli._report_error(error)
        cli._report_bug(ValueError(TEXT))
    return printed.getvalue()


@case(load_progress)
def the_cause_of_a_failed_load_test():
    causes = []
    with pytest.raises(OSError, match=SECRET):
        load_progress.run_with_progress(AsyncMock(side_effect=OSError(TEXT)), causes.append)
    return causes


# --- a node and its integrations ------------------------------------------------------------------


async def logged_during(work):
    logger, kept = logging.getLogger("peerupgrade"), BufferingHandler(100)
    logger.addHandler(kept)
    try:
        await work
    finally:
        logger.removeHandler(kept)
    return [record.getMessage() for record in kept.buffer]


@case(cleaning)
async def a_line_of_the_log():
    return await logged_during(asyncio.to_thread(logging.getLogger("peerupgrade").error, TEXT))


@case(event_log)
async def an_event():
    events = event_log.Events("a")
    async with aclosing(events.listen()) as heard:
        events.publish(Emit(EventName.CALLBACK_FAILED, TEXT, TEXT), None)
        return await anext(heard)


@case(data_access)
def the_reason_why_a_write_fails():
    process = MagicMock()
    process.connected().core.membership.store_failure = TEXT
    return data_access.data_access(MagicMock(), process).obstacle()


@case(operations)
def the_note_that_the_store_is_down():
    node = MagicMock(_local_blockers=lambda *_: [])
    return operations.Operations._report(node, None, Failed(TEXT), False, 0, 0)


@case(database)
def the_errors_of_an_sql_database():
    engine = sa.create_engine("sqlite://")
    sql = database.SqlDatabase(MagicMock(), engine, MagicMock(), "")
    return sql._full_error(OSError(TEXT)), sql._full_error(ConfigError("no login", hint=TEXT))


@case(post_deploy)
async def the_error_of_a_django_database():
    deploy = MagicMock(_alias="default", **{"_node.settings.standalone": False})
    failing = AsyncMock(side_effect=post_deploy.DatabaseError(TEXT))
    with patch.object(post_deploy, "in_database_thread", failing):
        return await logged_during(post_deploy.PostDeploy.prepare(deploy, None))


@case(taskiq)
async def the_error_of_a_source_of_schedules():
    backlog = AsyncMock(**{"forget_schedules.side_effect": [OSError(TEXT), asyncio.CancelledError]})

    async def forget():
        with patch.object(taskiq, "_FORGET_S", 0), suppress(asyncio.CancelledError):
            await taskiq.NodeMiddleware._forget_deleted(MagicMock(), backlog)

    return await logged_during(forget())


# --- test-upgrade ---------------------------------------------------------------------------------


def server_with_output(text):
    Path("output").write_text(text)
    return processes.Process("the server", Path("output").absolute(), "old")


@case(processes)
def the_output_of_a_server():
    server = server_with_output(TEXT)
    server.copy_log(Path(), "")
    return server.output(), Path("server.log").read_text()


@case(answers)
async def an_answer_that_has_changed():
    body = {TEXT: "before"}

    async def answer(_request):
        return web.json_response(body)

    async with RawTestServer(answer) as site, aiohttp.ClientSession() as session:
        server = SimpleNamespace(address=f"{site.host}:{site.port}")
        seen = answers.Answers(session, [Exchange("GET", f"/{TEXT}", server, 0, [], 200)])
        await seen.remember()
        body[TEXT] = "after"
        with patch.object(answers, "_PAUSE_S", 0):
            return await seen.compare()


@case(rounds)
async def a_request_that_has_failed():
    exchange = Exchange("GET", f"/{TEXT}", server_with_output(""), 0, [], 500)
    check = AsyncMock(status=0, output=lambda *_: "")
    site = MagicMock(run=AsyncMock(return_value=check), let_workers_finish=AsyncMock())
    site.proxy.route.return_value, site.problem.return_value = [exchange], ""
    played = rounds.Rounds(site)
    with patch.object(rounds, "_LAST_WORDS_S", 0), pytest.raises(rounds.StageError) as raised:
        await played.run("at first", "old")
    return played.paths, raised.value.failure


@case(servers)
def a_database_that_cannot_be_read():
    refusal = sa.exc.OperationalError("", (), OSError(TEXT))
    with (
        patch.object(sa.Engine, "connect", side_effect=refusal),
        pytest.raises(servers.UnreadableError) as raised,
    ):
        servers.read_server("postgresql", "127.0.0.1/shop")
    return raised.value.args


# --- the tests ------------------------------------------------------------------------------------


@pytest.mark.parametrize("function", [one for cases in CASES.values() for one in cases])
def test_no_secret_gets_out(function):
    shown = shown_by(function)
    assert secrecy.MASK in shown
    assert SECRET not in shown


@pytest.mark.parametrize(("module", "line", "column"), list(places()))
def test_a_secret_gets_out_without_the_call(module, line, column, monkeypatch):
    def masked_elsewhere(text):
        caller = inspect.getframeinfo(inspect.currentframe().f_back, context=0).positions
        return (
            text if (caller.lineno, caller.col_offset) == (line, column) else secrecy.masked(text)
        )

    monkeypatch.setattr(import_module(module), "masked", masked_elsewhere)
    assert any(SECRET in shown_by(function) for function in CASES[module])
