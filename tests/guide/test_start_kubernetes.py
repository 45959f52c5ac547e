"""The page for a Deployment, word for word on a real API server, while a client counts answers.

This file plays the reader's application and registry. Everything else comes from the page, from the
templates that it prints, and from the variables of the Dockerfile.
"""

import asyncio
import os
import shutil
import sys
from collections import Counter
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import aiohttp
import pytest

from peerupgrade import __version__
from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.guide.blocks import blocks
from tests.guide.reader import Reader
from tests.guide.starters import append, edit, prose, quoted_from
from tests.guide.test_start_celery import variables_of_the_image
from tests.support.control_plane import ControlPlane
from tests.support.ports import free_port
from tests.support.programs import program
from tests.support.waiting import until

PAGE = "start-kubernetes"
BIN = Path(sys.executable).parent
TEXT, quoted = prose(PAGE), partial(quoted_from, PAGE)
EUROS, CENTS = "1.50 euros", "150 cents"

# A release with the file "bug" fails its requests. Each answer names the release that gave it.
WEB = {
    "FastAPI": """
import os
from fastapi import FastAPI, Response

app = FastAPI()
app.get("/health")(lambda: None)

@app.get("/")
async def index():
    return Response(f"{open('name').read()}: {price()}", 500 if os.path.exists("bug") else 200)
""",
    "Django": """
import os
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

def index(request):
    status = 500 if os.path.exists("bug") else 200
    return HttpResponse(f"{open('name').read()}: {price()}", status=status)

urlpatterns = [path("", index), path("health", lambda request: HttpResponse())]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], MIDDLEWARE=["upgrades.middleware"])
application = get_wsgi_application()
""",
    # This program knows nothing of peerupgrade. Its bug shows once its pod has a file "broken".
    "sidecar": """
import os
from aiohttp import web

def status():
    return 500 if os.path.exists(os.environ["POD_ROOT"] + "/broken") else 200

async def index(request):
    return web.Response(text=f"{open('name').read()}: {price()}", status=status())

async def health(request):
    return web.Response(status=status())

app = web.Application()
app.add_routes([web.get("/", index), web.get("/health", health)])
""",
}
SERVERS = {
    "FastAPI": "uvicorn web:app --port $PORT --no-access-log",
    "Django": "gunicorn web --workers 2 --bind 127.0.0.1:$PORT",
    "sidecar": "gunicorn web:app -k aiohttp.GunicornWebWorker --bind 127.0.0.1:$PORT",
}
WITHOUT_GATE = f"def price():\n    return {EUROS!r}"
GATE_IN_FILE = f"""
def price():
    acting = open(os.environ["POD_ROOT"] + "/run/acting/version").read().strip()
    return {CENTS!r} if acting in ("cents", "coupons") else {EUROS!r}
"""


class Team:
    """Edits, commits and pushes the application, and sends requests to its Service."""

    def __init__(self, reader, registry, kind):
        self.reader, self.registry, self.kind = reader, registry, kind
        self.home, self.port, self.answers = reader.directory, free_port(), []

    async def run(self, commands):
        return await asyncio.to_thread(self.reader.run, commands)

    async def follow(self, block):
        await asyncio.to_thread(self.reader.do, block)

    def add_node(self, middleware):
        manifest, upgrades = self.home / "deployment.yaml", self.home / "upgrades.py"
        edit(manifest, "replicas: 3", "replicas: 2")
        append(self.home / "web.py", WEB[self.kind], WITHOUT_GATE)
        if self.kind == "sidecar":
            return
        kept, mark, _ = manifest.read_text().partition("# CHANGE: if your program has an embedded")
        assert mark
        manifest.write_text(kept)
        self.reader.run(quoted("peerupgrade template upgrades.py >upgrades.py"))
        if self.kind == "Django":
            assert quoted('"upgrades.middleware"') in WEB["Django"]
            for line in ("from peerupgrade.integrations.django", "middleware ="):
                edit(upgrades, f"# {line}", line)
            lines = quoted("from upgrades import node"), quoted("node.start_in_thread()")
            middleware = "\n".join(lines)
        append(self.home / "web.py", middleware)

    def add_cents(self, gate):
        if self.kind == "sidecar":
            edit(self.home / "deployment.yaml", '"[]"', '"cents"')
        else:
            changes = quoted('CHANGES = ["cents"]')
            edit(self.home / "upgrades.py", "CHANGES: list[str] = []", changes)
        append(self.home / "web.py", GATE_IN_FILE if self.kind == "sidecar" else gate)

    def add_faulty_coupons(self):
        if self.kind == "sidecar":
            edit(self.home / "deployment.yaml", '"cents"', '"cents,coupons"')
        else:
            edit(self.home / "upgrades.py", '["cents"]', '["cents", "coupons"]')
        (self.home / "bug").touch()

    async def push(self, name):
        (self.home / "name").write_text(name)
        await self.run(f"git add -- *.py *.yaml name; git commit -qm {name}; git tag {name}")
        commit = (await self.run("git rev-parse --short HEAD")).strip()
        shutil.copytree(self.home, self.registry / commit, ignore=shutil.ignore_patterns("run"))

    def pull(self, name):
        from tests.support.containers import Image

        variables = variables_of_the_image() | {"PATH": f"{BIN}:{os.defpath}"}
        if name == f"peerupgrade:{__version__}":
            return Image("peerupgrade node", self.registry, variables)
        return Image(SERVERS[self.kind], self.registry / name.rpartition(":")[2], variables)

    async def ask_all_the_time(self):
        while True:
            try:
                async with aiohttp.request("GET", f"http://127.0.0.1:{self.port}/") as answer:
                    text = await answer.text()
                    self.answers.append(text if answer.ok else f"{text.partition(':')[0]}: failed")
            except aiohttp.ClientError as error:
                self.answers.append(repr(error))
            await asyncio.sleep(0.05)

    async def next_answers(self):
        """Return the kinds of answers to the next requests, which reach every pod."""
        first = len(self.answers) + 1  # one is on its way
        await until(lambda: len(self.answers) >= first + 20)
        return set(self.answers[first:])


@pytest.mark.trial
@pytest.mark.asyncio
@pytest.mark.parametrize("kind", WEB)
async def test_the_page_fails_no_request(tmp_path, kind):
    pytest.importorskip("lightkube")
    from tests.support.containers import Machines

    set_up, middleware, deploy, listed, gate, end_bake, why, undo, switch, release = blocks(PAGE)
    wait = quoted("peerupgrade upgrade status --until-active cents --timeout 20m")
    for name in ("repository", "registry"):
        (tmp_path / name).mkdir()
    async with AsyncExitStack() as stack:
        store = await stack.enter_async_context(EmbeddedServer(tmp_path / "store", tcp=True))
        plane = await stack.enter_async_context(ControlPlane(tmp_path / "plane").running())
        reader = stack.enter_context(Reader(tmp_path / "repository", program("kubectl").parent))
        team = Team(reader, tmp_path / "registry", kind)
        machines = await stack.enter_async_context(Machines(plane, team.pull).running(team.port))
        await team.run(
            f"export KUBECONFIG={plane.config} HOME={tmp_path}; git init -q;"
            " git config user.name reader; git config user.email reader@example.org"
        )

        await team.run(set_up.text.replace("redis://127.0.0.1:6379", store.url))
        team.add_node(middleware.text)
        await team.push("first")
        await team.follow(deploy)
        await team.follow(listed)
        stack.callback(asyncio.create_task(team.ask_all_the_time()).cancel)
        assert await team.next_answers() == {f"first: {EUROS}"}

        team.add_cents(gate.text)
        await team.push("good")
        await team.follow(deploy)
        too_early = await team.run(f"{wait.replace('20m', '1s')}; echo status $?")
        assert "status 5" in too_early
        assert set(team.answers) == {f"first: {EUROS}", f"good: {EUROS}"}
        await team.follow(end_bake)
        await team.run(f"{wait} || false")
        assert await team.next_answers() == {f"good: {CENTS}"}

        team.add_faulty_coupons()
        await team.push("bad")
        await team.follow(deploy)
        await until(lambda: len(machines.pods) == 2)
        (plane.directory / min(machines.pods) / "broken").touch()
        await team.run("until peerupgrade why | grep -E 'failed|unhealthy'; do sleep 1; done")
        await team.follow(why)
        await team.follow(undo)
        await until(lambda: len(machines.pods) == 2)
        assert await team.next_answers() == {f"good: {CENTS}"}

        pods = set(machines.pods)
        await team.follow(switch)
        assert await team.next_answers() == {f"good: {EUROS}"}
        assert set(machines.pods) == pods
        since = len(team.answers)
        await team.run("git checkout -q first")
        await team.follow(deploy)
        await until(lambda: len(machines.pods) == 2)
        await team.follow(release)
        assert await team.next_answers() == {f"first: {EUROS}"}
        assert set(team.answers[since:]) <= {f"good: {EUROS}", f"first: {EUROS}"}
    print(Counter(team.answers))
    worked = {answer for answer in team.answers if answer.endswith((EUROS, CENTS))}
    assert set(team.answers) - worked == {"bad: failed"}
    assert f"bad: {EUROS}" not in worked


def test_the_page_is_short_and_needs_no_other():
    assert len(TEXT.split()) <= 1000
    assert "](" not in TEXT
