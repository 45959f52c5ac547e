"""`doctor` agrees with `why` about members whose peerupgrade is too old."""

import pytest

from peerupgrade.core.model.member import MembershipState
from peerupgrade.runtime.operators.doctor import _check_releases
from tests.core.builders import member, record, snapshot


@pytest.mark.parametrize("other", ["0.5.0", "0.6.0"])
def test_an_outdated_member_is_reported_even_if_all_have_its_release(other):
    members = member("a", release="0.5.0"), member("b", release=other)
    (finding,) = _check_releases(snapshot(record(), *members))
    assert finding.level == "warning"
    assert "upgrade peerupgrade on a" in finding.hint
    assert ("on a and b to 0.6.0 first" in finding.hint) == (other == "0.5.0")


def test_a_stopped_member_is_not_outdated():
    stopped = member("a", release="0.5.0", membership=MembershipState.AWAY)
    (finding,) = _check_releases(snapshot(record(), stopped))
    assert finding.level == "ok"
