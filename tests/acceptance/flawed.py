"""A server whose releases are bad in different ways: flawed.py DIRECTORY PORT RELEASE.

The file RELEASE.flaw in the directory says what is wrong with a release, and RELEASE.hosts where.
"""

import os
import socket
import sys
import time
from contextlib import suppress
from pathlib import Path

home, port, release = Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
name = os.environ["PEERUPGRADE_NAME"]


def read(file):
    return (home / file).read_text().strip() if (home / file).exists() else ""


def flaw():
    return read(f"{release}.flaw") if name in read(f"{release}.hosts") else ""


def gets_unreadable_messages():
    """True while another release that breaks this one gets requests."""
    serving = {read(f"{other}.version") for other in "abc" if not read(f"{other}.drained")}
    return any(read(f"{other}.flaw") == "breaks the old nodes" for other in serving - {release})


def lacks_connections():
    """True while any machine runs a release that uses up the connections of the shared database."""
    return any(read(f"{read(f'{other}.runs')}.flaw") == "leaks connections" for other in "abc")


if flaw() != "exits":
    (home / f"{name}.runs").write_text(release)
if flaw() == "starts slowly":
    time.sleep(12)
is_whole = not read(f"{name}.partial")
is_activated = "LISTEN_FDS" in os.environ
server = socket.socket(fileno=3) if is_activated else socket.create_server(("127.0.0.1", port))
server.settimeout(0.1)
while flaw() != "exits":
    with suppress(OSError), server.accept()[0] as connection:
        connection.settimeout(5)
        is_probe = b"/health" in connection.recv(4096)
        fails = flaw() == "is never healthy" or gets_unreadable_messages() or lacks_connections()
        status = 500 if fails or not (is_whole or is_probe) else 200
        head = f"HTTP/1.0 {status} -\r\nContent-Length: {len(release)}\r\n\r\n"
        connection.sendall((head + release).encode())
sys.exit("no such table: users")
