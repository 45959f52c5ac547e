"""A small process that empties a pipe once this process no longer does, so that writers live on."""

from __future__ import annotations

import subprocess
import sys
from threading import Thread

# It waits for the end of its standard input, which also comes if this process is killed. It ignores
# the signals that stop a whole service, because a daemon may print while it shuts down. It forks,
# so that it is no child of this process, which may not be there to collect its exit status.
_SOURCE = """# peerupgrade: discards what a daemon prints after its command has ended
import os, signal, sys
for number in signal.SIGTERM, signal.SIGINT, signal.SIGHUP: signal.signal(number, signal.SIG_IGN)
if os.fork(): os._exit(0)
os.read(0, 1)
os.set_blocking(pipe := int(sys.argv[1]), True)
while os.read(pipe, 65536): pass
"""


class PipeDrain:
    """Stands by to discard what arrives at the read end `pipe`, until the last writer has ended.

    It begins when this process calls `take_over`, dies, or replaces itself. If it cannot be
    started, the constructor raises `OSError`.
    """

    def __init__(self, pipe: int) -> None:
        self._process = subprocess.Popen(
            (sys.executable, "-ISc", _SOURCE, str(pipe)),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=(pipe,),
            cwd="/",
            start_new_session=True,
        )
        Thread(target=self._process.wait, name="pipe-drain", daemon=True).start()

    def take_over(self) -> None:
        """Let the drain begin. It ends at once if the pipe has no writer left."""
        assert self._process.stdin is not None
        self._process.stdin.close()
