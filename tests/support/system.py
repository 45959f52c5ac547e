"""Processes of this machine."""

import psutil


def is_alive(pid):
    """True while a process runs; a zombie has ended."""
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def all_processes(fields):
    """Yield every process, with these fields in its `info`.

    A process that psutil has cached in an earlier test cannot be killed if its id has been reused.
    """
    psutil.process_iter.cache_clear()
    return psutil.process_iter(fields)
