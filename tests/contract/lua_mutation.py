"""A pytest plugin that runs each mutant of the Lua scripts against the test that must notice it.

    scripts/test -p tests.contract.lua_mutation tests/contract [--mutants commit.lua]

A mutant counts as noticed only if an assertion fails, no script ends with an error of Lua, and the
same test passes with the real scripts. Trials do not count, because CI does not run them.
"""

import functools

import pytest
from _pytest.runner import runtestprotocol

from peerupgrade.adapters.redis.connection import StoreConnection
from tests.contract.lua_mutants import MUTANTS, NOTICED_BY
from tests.support.servers import SERVERS, server_id
from tests.support.shims import change_scripts, read_posted_replies


def pytest_addoption(parser):
    parser.addoption("--mutants", default="", help="only the mutants whose name has this text")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    report = yield
    report.is_assertion = call.excinfo is not None and call.excinfo.errisinstance(AssertionError)
    return report


def _reports(test):
    return runtestprotocol(test, log=False, nextitem=test.session)  # the server keeps running


@functools.cache
def _passes(test):
    return all(report.passed for report in _reports(test))


def notices(test, mutant):
    errors, begin = [], StoreConnection.begin

    def note_error(reply):
        if not reply.cancelled() and "user_script" in str(reply.exception()):
            errors.append(reply.exception())

    def begin_and_watch(*arguments, **options):
        reply = begin(*arguments, **options)
        reply.add_done_callback(note_error)
        return reply

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StoreConnection, "begin", begin_and_watch)
        read_posted_replies(patch, note_error)
        change_scripts(patch, mutant.apply)
        has_failed = any(report.is_assertion for report in _reports(test))
    return has_failed and not errors and _passes(test)


def name_of(test):
    return f"{test.path.name}::{test.originalname}"


def pytest_runtestloop(session):
    on_server = [test for test in session.items if server_id(SERVERS[0]) in test.name]
    tests = [test for test in on_server if not test.get_closest_marker("trial")]
    chosen = [mutant for mutant in MUTANTS if session.config.option.mutants in mutant.name]
    for mutant in chosen:
        named = NOTICED_BY.get(mutant.name)
        if not any(notices(test, mutant) for test in tests if name_of(test) == named):
            print(f"{mutant.name} is not noticed by {named}")
            session.testsfailed += 1
    print(f"{len(chosen)} mutants, {session.testsfailed} survive")
    return True
