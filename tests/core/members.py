"""Starting points for the tests of membership."""

from peerupgrade.adapters.memory_store import StoreState
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.broadcasts import RecordChanged
from tests.core.bench import Bench
from tests.core.builders import V, member, record
from tests.support.values import replace


def formed(acting="1.0", **changes):
    """A store whose cluster acts at a version."""
    made = record(acting, revision=10, **changes)
    return StoreState(record=made, members={"other": member("other", "9.0")}, members_revision=1)


def commit(store, acting, **changes):
    """Somebody else's master commits a version; gives what is broadcast."""
    now = store.record
    revision = now.revision + 1
    store.record = replace(
        now,
        revision=revision,
        acting=V(acting),
        floor=V(acting),
        raised_revision=revision,
        **changes,
    )
    return RecordChanged(store.record)


def operating(installed="2.0", store=None, **config):
    bench = Bench(store or formed(), installed=installed, **config).start().settle()
    assert bench.membership.state is NodeState.OPERATING
    return bench
