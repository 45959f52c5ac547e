"""Starts a program with listening sockets, passed as in systemd's socket activation.

    python activation.py SOCKETS DESCRIPTORS PROGRAM ...

This script runs in the program's process and then replaces itself by the program. Only there is the
process id for LISTEN_PID known, and only there is every descriptor from 3 on free. SOCKETS is the
number of sockets. DESCRIPTORS are separated by commas, the sockets first.
"""

import errno
import fcntl
import os
import sys

FIRST = 3  # file descriptor of the first socket


def main(count: str, descriptors: str, *argv: str) -> None:
    """Move the inherited file descriptors to the numbers 3, 4 and so on, then run the program.

    `descriptors` lists them, separated by commas. The first `count` of them are listening sockets,
    which the program finds as in systemd's socket activation. `argv` is the program's command line;
    the program replaces this process.
    """
    given = [int(number) for number in descriptors.split(",")]
    # Copy them out of the way first, or one could overwrite another that is still needed.
    above = [fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, FIRST + len(given)) for fd in given]
    for fd in given:
        os.close(fd)
    for number, fd in enumerate(above, FIRST):
        os.dup2(fd, number)
    os.environ |= {"LISTEN_FDS": count, "LISTEN_PID": str(os.getpid())}
    try:
        os.execvp(argv[0], argv)  # noqa: S606 - no shell is needed
    except OSError as error:
        if error.errno != errno.ENOEXEC:
            sys.exit(f"{argv[0]} cannot be run: {error.strerror}")
        os.execv("/bin/sh", ("sh", *argv))  # noqa: S606 - a script without `#!`


if __name__ == "__main__":
    main(*sys.argv[1:])
