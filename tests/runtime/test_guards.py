"""The short way of requests and gates through a node that is steady."""

import os
import subprocess
import sys
from math import inf

import pytest

from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Behaviour
from peerupgrade.runtime.process_id import remember_process_id
from peerupgrade.runtime.program.guards import Gates, Guards, Steady

AT_2 = Behaviour(parse_version("2.0"))


def steady_guards(process=None, until_s=inf):
    guards = Guards()
    guards.steady = Steady(Gates(AT_2, parse_version), process or remember_process_id(), until_s)
    return guards


def test_an_operation_is_counted_until_it_ends():
    guards = steady_guards()
    operation = guards.begin_if_steady("GET /")
    assert (guards.count, guards.current) == (1, AT_2)
    assert guards.begin_if_steady("inner") is None, "the node gives it the outer behaviour"
    guards.end(operation)
    assert (guards.count, guards.current) == (0, None)


def test_the_node_decides_after_the_end_of_its_lease_and_in_a_forked_process():
    assert steady_guards(until_s=0.0).begin_if_steady("") is None
    assert steady_guards(process=os.getppid()).begin_if_steady("") is None


def test_an_operation_does_not_begin_if_the_node_switches_in_another_thread_meanwhile():
    guards = steady_guards()

    def switch_now():
        guards.steady = None
        assert guards.are_drained(None), "so the node confirms its switch"
        return 0.0

    guards.now_s = switch_now
    assert guards.begin_if_steady("") is None
    assert (guards.count, guards.current) == (0, None)


def test_versions_that_clients_send_do_not_fill_the_memory():
    gates = Gates(AT_2, parse_version)
    assert all(gates[f"1.{minor}"] and not gates[f"3.{minor}"] for minor in range(2000))
    assert len(gates) == 1000


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_a_forked_process_does_not_know_the_id_of_its_parent(fork):
    """The second way is that of uWSGI, which runs none of Python's handlers."""
    program = f"""
import ctypes, os
from peerupgrade.runtime.process_id import KNOWN_PROCESS_ID, remember_process_id
remember_process_id()
if {fork}():
    os.wait()
os.write(1, b"%d " % (KNOWN_PROCESS_ID[0] != 0))
os._exit(0)
"""
    assert subprocess.check_output([sys.executable, "-c", program]) == b"0 1 "
