"""The live page behind a real nginx with TLS, with the settings that the guide asks for."""

import shutil
import socket
import subprocess

import pytest

from peerupgrade.api import boards, server, ui
from peerupgrade.core.messages.requests import SetHold
from tests.api.fake_node import HOLD, RECORD, FakeNode, serving
from tests.support.certificates import write_certificate
from tests.support.ports import free_port
from tests.support.values import replace
from tests.support.waiting import wait_until

NGINX = shutil.which("nginx")
CONFIGURATION = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log access.log;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    server {
        listen 127.0.0.1:PORT ssl;
        ssl_certificate proxy.pem;
        ssl_certificate_key proxy.key;
        location /upgrades/ {
            proxy_pass NODE/;
            proxy_set_header Host $http_host;
        }
    }
}
"""


@pytest.fixture
def node(monkeypatch):
    """A node that sends only keep-alives while nothing changes, and those more often."""
    for module in (server, ui):
        monkeypatch.setattr(module, "KEEP_ALIVE_S", 0.2)
    monkeypatch.setattr(boards, "_QUIET_MESSAGES_MAX", 10**9)
    return FakeNode()


@pytest.fixture
def address(node, tmp_path):
    if NGINX is None:
        pytest.skip("nginx is not installed")
    port = free_port()

    def listens():
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    write_certificate(tmp_path, "proxy")
    with serving(node) as (url, _):
        text = CONFIGURATION.replace("PORT", str(port)).replace("NODE", url)
        (tmp_path / "nginx.conf").write_text(text)
        with subprocess.Popen([NGINX, "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr"]) as nginx:
            try:
                wait_until(listens)
                yield f"https://upgrades.example:{port}/upgrades/"
            finally:
                nginx.terminate()


def test_the_stream_stays_live_and_an_action_works(open_page, node, address, tmp_path):
    page = open_page(f"{address}ui/#token=secret", ignore_https_errors=True)
    page.wait_for_selector("#connection:text-is('Live from n1')")
    asked = []
    page.on("request", lambda request: asked.append(request.url))
    page.wait_for_timeout(6500)  # longer than the page bears silence
    node.knows(record=replace(RECORD, hold=HOLD))
    page.wait_for_selector(".holds >> text=month-end closing")
    assert asked == [], "it had to connect again"

    page.click("text=Hold the acting version")
    page.fill("[name=by]", "bob")
    page.fill("[name=reason]", "closing")
    page.keyboard.press("Enter")
    page.wait_for_selector("#done >> text=is held at 1.0")
    assert node.asked == [SetHold("bob", "closing", 0)]

    page.goto(f"{address}guide/")
    page.wait_for_selector("h1:text-is('The peerupgrade guide')")
    assert "secret" not in (tmp_path / "access.log").read_text()
