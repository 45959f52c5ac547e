"""Skipped documents are still documents: they are converted if they return, and never stranded."""

import pytest

from peerupgrade.core.model.record import Downgrade
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.repartition import ChangePartitions, change_partitions
from peerupgrade.errors import RefusedError
from tests.core.builders import V, record, snapshot
from tests.core.programs import documents, reader
from tests.support.values import replace

RETRIED = record("2.0", retried_revision=9)


def test_retried_documents_are_converted_without_an_upgrade():
    assert RETRIED.is_converting
    assert not replace(RETRIED, retried_revision=0).is_converting
    assert not replace(RETRIED, downgrade=Downgrade(V("1.0"), "ann", "", 1)).is_converting


@pytest.mark.parametrize(
    ("counts", "formats", "is_over"),
    [
        ({"1.0": 1, "2.0": 2}, ("1.0", "2.0"), False),
        ({"2.0": 3}, ("1.0", "2.0"), True),
        ({"1.0": 1, "2.0": 2}, ("2.0",), True),
    ],
)
def test_their_conversion_ends_when_no_member_has_anything_to_do(counts, formats, is_over):
    state = snapshot(RETRIED, reader("a", "2.0", *formats), collections=documents(counts))
    assert next_decision(state, 1, MasterKnowledge(data_read=False)) is None
    decision = next_decision(state, 1, MasterKnowledge())
    ended = (DecisionKind.RETRIED, record("2.0")) if is_over else None
    assert (decision and (decision.kind, decision.record)) == ended


def test_a_repartition_is_refused_while_documents_are_skipped():
    collections = documents({"1.0": 1}, "carts") | documents({}, skipped=2)
    with pytest.raises(RefusedError, match="notes has 2 skipped records") as refused:
        change_partitions(snapshot(record(), collections=collections), ChangePartitions(2, "ann"))
    assert "peerupgrade data retry --skipped notes" in refused.value.hint
