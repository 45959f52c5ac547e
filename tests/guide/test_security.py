"""Every sentence of the page about security has a test."""

import re
import stat
from inspect import getmembers

import pytest

from peerupgrade.adapters.disk import FileDisk
from peerupgrade.api.endpoints import Contract
from peerupgrade.api.tokens import Scope
from peerupgrade.runtime.operators.serving import read_access
from peerupgrade.settings import Settings
from tests.guide.blocks import PAGES, ROOT

_ORDERS = (
    "acceptance/test_security.py::test_a_client_of_the_store_needs_no_token_to_order_any_version"
)
_DAMAGED = (
    "acceptance/test_security.py::test_a_damaged_version_runs_nothing_and_the_program_serves_on"
)
_ROUTES = "api/test_server.py::test_every_route_asks_for_the_token_where_it_is_needed"
_SCOPES = "api/test_access.py::test_a_token_allows_what_its_scope_says"
_NEEDS = "guide/test_security.py::test_what_needs_which_scope"
_RECORD = "acceptance/test_gossip.py::test_gossip_brings_the_record_to_a_node_without_the_store"
_KEYRING = "acceptance/test_gossip.py::test_gossip_without_the_keyring_is_refused_and_counted"
_OPEN = "runtime/test_open_servers.py::"
_STEPS = "agent/test_step_commands.py::"
# The beginning of each sentence, and its tests.
TESTS = {
    "A node trusts its settings": (_ORDERS, _SCOPES, _RECORD),
    "It runs only the commands in its own settings": (
        _DAMAGED,
        "agent/test_tasks.py::test_a_task_that_the_settings_lack_is_refused_also_after_the_drain",
    ),
    "Whoever can write to the store": (_ORDERS,),
    "`peerupgrade doctor` therefore warns": (
        f"{_OPEN}test_sentinels_and_lock_servers_are_named",
        f"{_OPEN}test_the_server_is_asked_whatever_the_url_says",
        f"{_OPEN}test_a_required_client_certificate_replaces_the_password",
    ),
    "A [user with least privilege]": (
        "acceptance/test_guide.py::test_the_documented_redis_user_has_enough_rights",
    ),
    "A version is checked": (
        "adapters/wire/test_stored_versions.py::test_every_stored_version_is_checked",
    ),
    "`{version}` is replaced": (
        f"{_STEPS}test_a_version_stays_within_its_argument",
        f"{_STEPS}test_a_shell_gets_a_version_as_it_was_written",
    ),
    "A command gets the name of a task": (
        f"{_STEPS}test_a_command_gets_only_tasks_that_the_settings_name",
    ),
    "Names, reasons and other free text": (
        "agent/test_notification_senders.py::test_free_text_reaches_a_command_only_as_a_variable",
    ),
    "`upgrade logs` sends": (
        "acceptance/test_security.py::test_the_token_goes_to_a_stored_address_only_if_it_is_named",
    ),
    "If the cluster record is damaged": (_DAMAGED,),
    "As in an outage of the store": (
        "acceptance/test_security.py::test_a_lease_stops_the_program_while_the_record_is_damaged",
    ),
    "A damaged history": (
        "acceptance/test_security.py::test_damaged_notes_and_history_end_no_agent",
    ),
    "Every change through the HTTP interface": (_ROUTES,),
    "Without verified TLS": (
        "acceptance/test_security.py::test_the_token_goes_to_a_stored_address_only_if_it_is_named",
        "acceptance/test_security.py::test_no_token_goes_to_the_port_of_a_node_that_has_ended",
    ),
    "Each token in the setting": (_SCOPES,),
    "`read` allows": (_SCOPES, _NEEDS),
    "`operate` also allows": (_SCOPES, _NEEDS),
    "`admin` also allows": (_SCOPES, _NEEDS),
    "[The exporter]": (
        "acceptance/test_exporter.py::test_it_offers_only_metrics_and_writes_nothing",
        "acceptance/test_exporter.py::test_public_metrics_are_served_under_any_host_name",
    ),
    "The key encrypts gossip": (
        _KEYRING,
        "adapters/wire/test_frames.py::test_a_sealed_packet_is_unreadable",
    ),
    "Whoever has the key": (_RECORD,),
    "Only its turn in a rollout": (
        "core/test_turn_table.py::test_a_turn_that_is_known_only_by_gossip_does_not_begin",
    ),
    "Without a keyring": (
        "contract/test_gossip_key.py::test_a_node_follows_one_that_came_first_to_a_wiped_store",
    ),
    "If that is too many people": (_KEYRING,),
    "Without a token, a node on loopback": (
        _ROUTES,
        "acceptance/test_security.py::test_no_page_quotes_a_program_without_a_token",
    ),
    "The user who runs the node": (
        "api/test_discovery.py::test_only_the_user_can_read_the_token",
        "guide/test_security.py::test_a_node_on_loopback_makes_a_token_for_admins",
    ),
    "Other users cannot read": (
        "guide/test_security.py::test_the_state_directory_is_private",
        "adapters/test_embedded.py::test_only_the_owner_may_enter",
        "adapters/test_shared_server.py::test_only_the_owner_can_read_the_password",
    ),
    "Gossip has a key on loopback": (
        "adapters/wire/test_frames.py::test_plain_frames_are_refused",
        "contract/test_gossip_key.py::test_nodes_that_start_without_the_store_trust_nobody_until_it_returns",
    ),
}


def test_every_sentence_has_a_test():
    text = re.sub(r"(?m)^(#.*|- )", "", PAGES["security"].read_text())
    sentences = re.split(r"(?<=\.) |(?<=scope:) ", " ".join(text.split()))
    beginnings = [next(filter(one.startswith, TESTS), one) for one in sentences]
    assert beginnings == list(TESTS)


def test_the_named_tests_exist():
    for test in {test for tests in TESTS.values() for test in tests}:
        path, name = test.split("::")
        assert f"def {name}(" in (ROOT / "tests" / path).read_text(), test


@pytest.mark.parametrize(
    ("scope", "paths"),
    [
        (Scope.READ, ["cluster", "members", "history"]),
        (Scope.OPERATE, ["upgrade/start", "upgrade/pause", "upgrade/abort", "output"]),
        (Scope.ADMIN, ["exclude", "downgrade/start", "data/delete"]),
    ],
)
def test_what_needs_which_scope(scope, paths):
    scopes = {one.path: one.scope for _, one in getmembers(Contract) if hasattr(one, "scope")}
    assert {scopes[f"/v1/{path}"] for path in paths} == {scope}


def test_a_node_on_loopback_makes_a_token_for_admins():
    (token,) = read_access(Settings(name="a", installed="1.0"))
    assert token.scope is Scope.ADMIN


def test_the_state_directory_is_private(tmp_path):
    tmp_path.chmod(0o755)
    FileDisk(tmp_path).close()
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o700
