"""A job for RQ. As a program, this gives each line of its input to a process pool instead."""

import multiprocessing
import signal
import sys
from concurrent.futures import ProcessPoolExecutor

from upgrades import node
from work import start_up, work


@node.guard_sync()
def job(action, key):
    work(action, key)


node.start_in_thread()
start_up()

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with ProcessPoolExecutor(2, multiprocessing.get_context("fork")) as pool:
        for line in sys.stdin:
            with node.guard_sync():  # the children are forked inside the first guard
                pool.submit(work, *line.split())
