"""A worker without a handler for SIGTERM. It gives each line of its input to a new process pool."""

import multiprocessing
import sys

from upgrades import node
from work import start_up, work


def job(action, key):
    node.start_in_thread()
    work(action, key)


if __name__ == "__main__":
    node.start_in_thread()
    start_up()
    for line in sys.stdin:
        with multiprocessing.get_context(sys.argv[1]).Pool(1) as pool:
            pool.apply_async(job, line.split()).wait()
