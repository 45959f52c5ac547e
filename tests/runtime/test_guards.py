"""The short way of requests and gates through a node that is steady."""

from math import inf

from peerupgrade.core.model.schemes import PEP440, parse_version
from peerupgrade.core.model.versions import Behaviour
from peerupgrade.runtime.program.guards import Gates, Guards, Steady

AT_2 = Behaviour(parse_version("2.0"))


def steady_guards(until_s=inf):
    guards = Guards()
    guards.steady = Steady(Gates(AT_2, PEP440), until_s)
    return guards


def test_an_operation_is_counted_until_it_ends():
    guards = steady_guards()
    operation = guards.begin_if_steady("GET /")
    assert (guards.count, guards.current) == (1, AT_2)
    assert guards.begin_if_steady("inner") is None, "the node gives it the outer behaviour"
    guards.end(operation)
    assert (guards.count, guards.current) == (0, None)


def test_the_node_decides_after_the_end_of_its_lease():
    assert steady_guards(until_s=0.0).begin_if_steady("") is None


def test_an_operation_does_not_begin_if_the_node_switches_in_another_thread_meanwhile():
    guards = steady_guards()

    def switch_now():
        guards.steady = None
        assert guards.have_finished(None), "so the node confirms its switch"
        return 0.0

    guards.now_s = switch_now
    assert guards.begin_if_steady("") is None
    assert (guards.count, guards.current) == (0, None)


def test_versions_that_clients_send_do_not_fill_the_memory():
    gates = Gates(AT_2, PEP440)
    assert all(gates[f"1.{minor}"] and not gates[f"3.{minor}"] for minor in range(2000))
    assert len(gates) == 1000
