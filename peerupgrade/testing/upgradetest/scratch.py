"""The temporary directory of a test, whose removal does not hold up the result.

Installed packages have tens of thousands of files, and a busy disk may need longer to delete them
than the test has taken. They are therefore deleted by a process that can outlive this one.
"""

from __future__ import annotations

import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

_WAIT_S = 2.0
# Some installers make directories read-only. Files keep their mode, since they may be hard links.
_REMOVE = r'rm -rf "$0" || { find "$0" -type d -exec chmod u+rwx {} \; ; rm -rf "$0"; }'


@contextmanager
def scratch_directory(progress: Callable[[str], None]) -> Iterator[Path]:
    """Create a private directory, and delete it afterwards: in the background, if that is slow."""
    directory = Path(tempfile.mkdtemp(prefix="test-upgrade-")).resolve()
    try:
        yield directory
    finally:
        remover = subprocess.Popen(
            ["/bin/sh", "-c", _REMOVE, directory],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,  # an inherited pipe would make our caller wait
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        waiter = threading.Thread(target=remover.wait, daemon=True)
        waiter.start()
        waiter.join(_WAIT_S)
        if waiter.is_alive():
            progress(f"deleting {directory} in the background")
