"""What a commit changes in the record is enough for a node that has the record before."""

from hashlib import sha1

import pytest

from peerupgrade.adapters.memory_store.state import Transaction
from peerupgrade.adapters.wire import RecordChange, record_to_fields
from peerupgrade.adapters.wire.record_changes import mark_of, rollout_change, with_known
from peerupgrade.core.messages.broadcasts import RecordChanged, StoreUnverified
from peerupgrade.core.model.record import ClusterRecord
from tests.sim.seed_run import run_seed


def change_of(before, after):
    """Return what the store broadcasts when it replaces one record with the other."""
    old, new = record_to_fields(before), record_to_fields(after)
    fields = {name: text for name, text in new.items() if old[name] != text}
    rollout = rollout_change(before.rollout, after.rollout)
    if rollout:
        del fields["rollout"]
    marks = (sha1(mark_of(one).encode()).hexdigest() for one in (before, after))
    return RecordChange(*marks, fields, rollout)


@pytest.fixture(scope="module")
def commits():
    """Records that simulated masters have committed, each with the one before."""
    found, write = [], Transaction.write

    def noted(self, record, *rest, **more):
        found.append((self.state.record, record))
        write(self, record, *rest, **more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Transaction, "write", noted)
        for seed in range(8):
            run_seed(seed, alone=True)
    return [(old, new) for old, new in found if old is not None]


def test_every_commit_can_be_followed(commits):
    assert sum(new.rollout is not None for _, new in commits) > 20
    for before, after in commits:
        news = with_known(change_of(before, after), before)
        assert news == RecordChanged(after)
        assert record_to_fields(news.record) == record_to_fields(after)


def test_a_turn_costs_the_same_however_many_nodes_are_down(commits):
    size = max(
        len(rollout_change(old.rollout, new.rollout))
        for old, new in commits
        if old.rollout and new.rollout and len(new.rollout.turns) > len(old.rollout.turns)
    )
    assert size < 1000


def test_a_node_that_has_missed_a_commit_reads_the_store():
    first, second, third = (ClusterRecord("a", revision=one) for one in (1, 2, 3))
    change = change_of(second, third)
    assert with_known(change, first) == StoreUnverified()
    assert with_known(change, None) == StoreUnverified()
    assert with_known(change, second) == RecordChanged(third)
    assert with_known(change, third) == RecordChanged(third)  # it was in a reply
