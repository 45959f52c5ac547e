"""When an observer may be master.

An observer is a member that must never make the acting version rise (R54), such as a release
command or a shell. It may be the only node that runs. So it can become master, but only for work
that it depends on itself, such as forming the cluster.
"""

from __future__ import annotations

from peerupgrade.core.messages.replies import View
from peerupgrade.core.model.record import has_formed
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version


def may_elect_observer(state: Snapshot | View | None, installed: Version | None) -> bool:
    """True while the cluster needs a master so badly that even an observer may be elected.

    That is so while a new cluster has no acting version yet, while the store may have lost writes,
    during a downgrade, and to withdraw a raise that shuts out the release `installed` (R59).
    """
    record = state.record if state is not None else None
    if state is None or record is None:
        return False
    is_lowering = record.downgrade is not None or record.downgraded_from is not None
    if has_formed(record) and installed is not None:
        is_lowering |= record.acting <= installed < record.floor
    return not state.verified or record.acting is None or is_lowering
