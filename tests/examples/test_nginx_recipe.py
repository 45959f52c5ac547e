"""The files and commands of the page `recipes` upgrade two copies of a service behind nginx."""

import shutil

import pytest

from tests.guide.blocks import Block, blocks
from tests.guide.reader import Reader
from tests.support.fork_server import install

APP = """\
# app.py
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

name = os.environ["PEERUPGRADE_NAME"]


class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        is_leader = self.path == "/replica" and name == "n1"
        self.send_response(503 if is_leader else 200)  # as Patroni answers
        self.end_headers()
        self.wfile.write(b"release VERSION")


ThreadingHTTPServer(("127.0.0.1", 8000 + int(name[1:])), Page).serve_forever()
"""
START = """
for version in 1.0 2.0; do
    mkdir -p build
    sed "s/VERSION/$version/" app.py >build/app.py
    tar -czf app-$version.tar.gz -C build app.py
done
mkdir -p balancer
echo "server 127.0.0.1:8001;" >balancer/n1.conf
nginx -p . -c nginx.conf -e nginx.log
for node in n1 n2; do
    export PEERUPGRADE_NAME=$node
    for step in prepare install undrain; do
        PEERUPGRADE_STEP=$step PEERUPGRADE_VERSION=1.0 sh steps.sh
    done
    peerupgrade node --config node.toml --healthy-after-s 1 2>$node.log &
done
"""
SERVING = """\
$ peerupgrade members
NAME  STATE    INSTALLED  OPERATING ...
n1    serving  1.0        1.0 ...
n2    serving  1.0        1.0 ...
"""
UPGRADE = """
peerupgrade upgrade start 2.0 --canary 1 --soak 0s --wait
peerupgrade upgrade resume
peerupgrade upgrade status --wait
peerupgrade node --name mail --cluster mail --installed 7.1 2>mail.log &
"""
# n1 is the leader, so it came last.
UPGRADED = """\
$ peerupgrade upgrade timeline --cluster app
rollout to 2.0, done, ...
n2 ...
n1 ...
$ curl -s http://127.0.0.1:8003/
release 2.0
$ peerupgrade members --cluster mail
NAME  STATE    INSTALLED  OPERATING ...
mail  serving  7.1        7.1 ...
"""


@pytest.fixture
def reader(tmp_path_factory):
    path = tmp_path_factory.mktemp("bin")
    server = install(path)
    with Reader(tmp_path_factory.mktemp("recipes"), path) as reader:
        yield reader
    server.kill()
    server.wait()


@pytest.mark.skipif(not shutil.which("nginx"), reason="apt install nginx")
def test_the_leader_is_upgraded_last_behind_nginx(reader):
    files = [block for block in blocks("recipes") if block.file]
    commands = [block for block in blocks("recipes") if not block.file]
    before = (Block("python", APP), *files, Block("sh", START), Block("console", SERVING))
    for block in (*before, *commands, Block("sh", UPGRADE), Block("console", UPGRADED)):
        reader.do(block)
