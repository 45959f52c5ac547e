"""When an observer may be master.

An observer is a member that must never cause a raise (R54), such as a release command or a shell.
It is master only for work without which it could not do its own, in case no other node runs.
"""

from __future__ import annotations

from peerupgrade.core.messages.replies import View
from peerupgrade.core.model.snapshot import Snapshot


def needs_caretaker(state: Snapshot | View | None) -> bool:
    """True while the cluster needs a master so badly that even an observer may be elected.

    An observer is a node, such as a shell, that normally only follows the acting version. It may be
    master while the cluster must be formed, its store verified, or a downgrade finished.
    """
    record = state.record if state is not None else None
    if state is None or record is None:
        return False
    is_lowering = record.downgrade is not None or record.downgraded_from is not None
    return not state.verified or record.acting is None or is_lowering
