"""Tests do not depend on the contributor's shell."""

import json
import os
import subprocess
import sys

PROGRAM = """
import json, os
from tests.support.environment import allow_downloads, isolate
isolate()
ordinary = dict(os.environ)
allow_downloads(allowed=True)
print(json.dumps([ordinary, dict(os.environ)]))
"""


def test_only_trials_have_proxies_and_no_test_has_settings(tmp_path):
    network = {"HTTP_PROXY": "proxy", "SSL_CERT_FILE": "company.pem"}
    own = {"PEERUPGRADE_STORE": "production", "FORCE_COLOR": "1", "TZ": "Asia/Kathmandu"}
    own["TMPDIR"] = str(tmp_path)  # too long for sockets below it
    environment = {**os.environ, **network, **own, "no_proxy": "intranet"}
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM], env=environment)
    ordinary, trial = json.loads(printed)
    assert not ordinary.items() & (network | own).items()
    assert trial.items() & (network | own).items() == network.items()
    assert trial["no_proxy"] == "127.0.0.1,localhost,intranet"
