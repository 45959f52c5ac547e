"""A server that listens where its agent does: activated.py RELEASE.

It answers each request with its release, after a moment, and finishes them on SIGTERM. Release 3.0
ends immediately, 4.0 is never healthy, 5.0 dies at a request for /die, and 6.0 ignores its
sockets. No release has the page /elsewhere.
"""

import os
import signal
import socket
import sys
import threading
import time

release = sys.argv[1]
assert os.environ["LISTEN_PID"] == str(os.getpid())
print(os.environ["LISTEN_FDS"], "at", os.environ["LISTEN_FDNAMES"], flush=True)
if release == "3.0":
    sys.exit("no such table: users")

over = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: over.set())


def answer(connection):
    asked = connection.recv(4096)
    if not asked:
        connection.close()
        return
    if b"/die" in asked:
        os._exit(7)
    time.sleep(0.02)
    status = 500 if release == "4.0" else 200
    if b"/elsewhere" in asked:
        status = 404
    head = f"HTTP/1.1 {status} -\r\nContent-Length: {len(release)}\r\nConnection: close\r\n\r\n"
    connection.sendall((head + release).encode())
    connection.close()


def serve(listening):
    listening.settimeout(0.05)
    while not over.is_set():
        try:
            connection, _ = listening.accept()
        except TimeoutError:
            continue
        connection.settimeout(None)
        threading.Thread(target=answer, args=(connection,)).start()


serving = [
    threading.Thread(target=serve, args=(socket.socket(fileno=3 + number),))
    for number in range(int(os.environ["LISTEN_FDS"]))
    if release != "6.0"
]
for thread in serving:
    thread.start()
while not over.is_set():  # signals are handled in this thread
    time.sleep(0.05)
for thread in serving:  # they may still start threads
    thread.join()
