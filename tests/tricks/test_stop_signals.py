"""The limit of wrapping a signal's handler that the guide names, and its remedy."""

import subprocess
import sys

import pytest

PROGRAM = """
import ctypes, errno, os, signal, sys, threading, time, peerupgrade
from peerupgrade.testing import Cluster

signal.signal(signal.SIGTERM, lambda *_: None)
signal.siginterrupt(signal.SIGTERM, False)  # as in a worker of gunicorn
settings = peerupgrade.Settings(ephemeral=True, installed="1.0", bake_s=0, quarantine_s=0)
node = peerupgrade.Node(settings, connect=Cluster().connect)
exec(sys.argv[1])

def signal_and_write():
    for _ in range(50):
        signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
        time.sleep(0.01)
    os.write(writer, b"x")

reader, writer = os.pipe()
read, buffer = ctypes.CDLL(None, use_errno=True).read, ctypes.create_string_buffer(1)
threading.Thread(target=signal_and_write).start()
print("read" if read(reader, buffer, 1) == 1 else errno.errorcode[ctypes.get_errno()])
"""


@pytest.mark.parametrize(
    ("code", "result"),
    [
        ("", "read"),
        ("node.start_in_thread()", "EINTR"),
        ("node.start_in_thread(); signal.siginterrupt(signal.SIGTERM, False)", "read"),
    ],
)
def test_a_call_into_c_is_interrupted_unless_the_flag_is_set_again(code, result):
    words = [sys.executable, "-c", PROGRAM, code]
    ran = subprocess.run(words, capture_output=True, text=True, check=True, timeout=60)
    assert ran.stdout.strip() == result
