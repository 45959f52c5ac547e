"""Agents in pods replace their own pod, one after the other, while clients send requests."""

import asyncio
import contextlib
import json
import os
import signal
from collections import Counter

import aiohttp
import pytest
import pytest_asyncio
import yaml
from aiohttp import web

from peerupgrade.cli import main
from peerupgrade.errors import ExitCode
from tests.support.kubernetes_api import MANIFEST, KubernetesApi
from tests.support.ports import free_port
from tests.support.waiting import eventually, until

NAMES = ("myapp-0", "myapp-1", "myapp-2")
_PRE_STOP_S = 0.2


class Machine:
    """Runs and probes the pods, as a kubelet does, and sends requests through the Service.

    Attributes:
        running: the version of each program that runs.
        unhealthy: versions whose programs never become ready.
        answers: number of requests by HTTP status.
    """

    def __init__(self, agents, directory):
        self.agents, self.directory = agents, directory
        self.api = KubernetesApi(self.replace)
        self.service = next(iter(self.api.services))  # the one for clients
        self.running, self.unhealthy, self.answers = {}, set(), Counter()
        self.requesting = asyncio.Lock()
        self.port, self.agent_ports = free_port(), {name: free_port() for name in NAMES}

    def start(self, name, version):
        """Start the containers of a pod; the program's waits for the acting version."""
        acting = self.directory / f"{name}.acting"
        acting.unlink(missing_ok=True)
        self.agents.run(
            name,
            installed=version,
            steps=f"kubernetes kubernetes.pod={name}",
            on_stop="stay",
            bootstrap_expect="3",
            listen=f"127.0.0.1:{self.agent_ports[name]}",
            health_url=f"http://127.0.0.1:{self.port}/{name}/healthz",
            health_interval_s="0.2",
            on_acting_command=f"""sh -c 'echo "$PEERUPGRADE_ACTING" >{acting}'""",
        )

    async def replace(self, name, _):
        """End an evicted pod, and make the next one."""
        await asyncio.sleep(_PRE_STOP_S)
        async with self.requesting:  # as with a real pod, the pause outlasts requests on their way
            self.running.pop(name, None)
        self.agents.signal(name, signal.SIGTERM)
        await asyncio.to_thread(self.agents.running[name].wait, timeout=120)
        self.api.make(name, ready=False)
        await asyncio.to_thread(self.start, name, self.api.pods[name]["version"])

    async def probe(self):
        """Start programs that may start, and update the readiness of all pods."""
        async with aiohttp.ClientSession() as session:
            while True:
                for name, pod in self.api.pods.items():
                    startup = self.directory / f"{name}.acting"
                    if not pod["ends"] and not pod["waiting"] and startup.exists():
                        self.running[name] = pod["version"]
                    pod["healthy"] = await self._succeeds(session, self.port, f"{name}/healthz")
                    ready = await self._succeeds(session, self.agent_ports[name], "readyz")
                    pod["ready"] = pod["healthy"] and ready
                await asyncio.sleep(0.05)

    async def _succeeds(self, session, port, path):
        with contextlib.suppress(aiohttp.ClientError):
            async with session.get(f"http://127.0.0.1:{port}/{path}") as answer:
                return answer.status == 200
        return False

    async def request(self):
        """Send requests to every pod that the Service knows."""
        async with aiohttp.ClientSession() as session:
            while True:
                async with self.requesting:
                    for name in self.api.endpoints(self.service) or ["nobody"]:
                        async with session.get(f"http://127.0.0.1:{self.port}/{name}/") as answer:
                            self.answers[answer.status] += 1
                await asyncio.sleep(0.02)

    @contextlib.asynccontextmanager
    async def serving(self):
        """Serve the requests to all programs."""
        app = web.Application()
        app.router.add_get("/{name}/{path:.*}", self._answer)
        runner = web.AppRunner(app, shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", self.port).start()
        try:
            yield
        finally:
            await runner.cleanup()

    async def _answer(self, request):
        version = self.running.get(request.match_info["name"])
        probed = request.match_info["path"] == "healthz"
        failed = version is None or (probed and version in self.unhealthy)
        return web.Response(status=503 if failed else 200)


@contextlib.asynccontextmanager
async def during(work):
    """Run a coroutine in the background, which must not end by itself."""
    task = asyncio.create_task(work)
    try:
        yield
        assert not task.done(), task.exception()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


@pytest_asyncio.fixture
async def machine(agents, tmp_path, monkeypatch):
    """Three pods that serve."""
    pytest.importorskip("lightkube")
    made = Machine(agents, tmp_path)
    async with made.serving(), made.api.serving(tmp_path) as config:
        monkeypatch.setenv("KUBECONFIG", str(config))
        for name in NAMES:
            made.api.make(name, ready=False)
            made.start(name, "1.0")
        async with during(made.probe()):
            await agents.formed(*NAMES)
            await until(lambda: all(pod["ready"] for pod in made.api.pods.values()))
            async with during(made.request()):
                yield made


@pytest.mark.asyncio
async def test_a_rollout_replaces_each_pod_once_and_no_request_fails(agents, machine):
    api = machine.api

    # The manifest of 2.0 was forgotten: every pod keeps serving.
    code, answer, _ = await agents.ask("myapp-0", "upgrade", "start", "2.0", "--wait")
    (first,) = (one for one in answer["rollout"]["members"] if one["step_state"] == "failed")
    assert (code, first["step"], api.evicted) == (ExitCode.NOT_SETTLED, "drain", [])
    assert "apply the manifest of 2.0" in first["note"]
    members = await agents.members("myapp-0")
    assert {(one["state"], one["drained"]) for one in members.values()} == {("serving", False)}

    # Its image has no valid name: only the first pod is down.
    api.apply("2.0", waiting="InvalidImageName")
    retry = ("upgrade", "retry", first["name"], "--wait")
    code, answer, _ = await agents.ask("myapp-1", *retry)
    (failed,) = (one for one in answer["rollout"]["members"] if one["step_state"] == "failed")
    assert (code, failed["step"], api.evicted) == (5, "verify", [first["name"]])
    assert "InvalidImageName" in failed["note"]

    # The disruption budget is spent: the others wait while they serve.
    api.waiting = api.pods[first["name"]]["waiting"] = ""
    api.budgets[0]["maxUnavailable"] = 0
    await agents.ask("myapp-1", "upgrade", "resume")
    await agents.ask("myapp-1", *retry[:-1])

    async def waits():
        _, answer, _ = await agents.ask("myapp-1", "why")
        return "needs 3 healthy pods and has 3 currently" in str(answer)

    await eventually(waits, 20)
    assert api.endpoints(machine.service) == list(NAMES)
    members = await agents.members("myapp-0")
    assert {one["state"] for one in members.values()} == {"serving"}

    api.budgets[0]["maxUnavailable"] = 1

    async def done():
        _, answer, _ = await agents.ask("myapp-1", "upgrade", "status")
        return answer and answer["last_rollout"] and answer["last_rollout"]["outcome"] == "done"

    await eventually(done)
    assert sorted(api.evicted) == list(NAMES)
    assert {one["installed"] for one in (await agents.members("myapp-0")).values()} == {"2.0"}
    assert set(machine.answers) == {200}


@pytest.mark.asyncio
async def test_a_bad_release_is_rolled_back_and_no_request_fails(agents, machine):
    api = machine.api
    api.apply("2.0")
    await agents.ask("myapp-0", "upgrade", "start", "2.0", "--canary", "2", "--wait")
    upgraded = list(api.evicted)
    assert len(upgraded) == 2

    machine.unhealthy.add("2.0")
    await until(lambda: len(api.endpoints(machine.service)) == 1)
    api.apply("1.0")
    code, _, err = await agents.ask("myapp-0", "upgrade", "abort", "--rollback", "--wait")
    assert code == ExitCode.OK, err
    # The pod whose failure was seen first returns first. The healthy pod is never evicted.
    assert sorted(api.evicted) == sorted(upgraded * 2)
    assert {one["installed"] for one in (await agents.members("myapp-0")).values()} == {"1.0"}
    assert set(machine.answers) == {200}


@pytest.mark.asyncio
async def test_a_release_that_never_becomes_ready_is_named_and_rolled_back(agents, machine):
    api = machine.api
    api.apply("2.0")
    machine.unhealthy.add("2.0")
    await agents.ask("myapp-0", "upgrade", "start", "2.0")

    async def named():
        _, answer, _ = await agents.ask("myapp-1", "why")
        return f"not ready in pod {api.evicted[0]}: myapp" in str(answer) if api.evicted else False

    await eventually(named)
    api.apply("1.0")
    rollback = ("upgrade", "abort", "--rollback", "--now", "--wait")
    code, _, err = await agents.ask("myapp-1", *rollback)
    assert (code, api.evicted) == (ExitCode.OK, api.evicted[:1] * 2), err
    assert set(machine.answers) == {200}


@pytest.mark.asyncio
async def test_a_restart_gives_every_pod_the_changed_template(agents, machine):
    api = machine.api
    api.apply("1.0")
    code, _, err = await agents.ask("myapp-0", "restart", "--soak", "0s")
    assert code == ExitCode.OK, err

    async def done():
        _, answer, _ = await agents.ask("myapp-1", "upgrade", "status")
        return answer and answer["last_task"] and answer["last_task"]["outcome"] == "done"

    await eventually(done)
    assert sorted(api.evicted) == list(NAMES)
    assert {pod["revision"] for pod in api.pods.values()} == {"myapp-2"}
    assert set(machine.answers) == {200}


@pytest.mark.asyncio
async def test_while_the_budget_is_spent_the_program_is_kept_and_the_rollout_can_be_aborted(
    agents, tmp_path, monkeypatch
):
    pytest.importorskip("lightkube")
    api, starts = KubernetesApi(), tmp_path / "starts"
    api.make("myapp-0")
    api.apply("2.0")
    api.budgets[0]["maxUnavailable"] = 0
    async with api.serving(tmp_path) as config:
        monkeypatch.setenv("KUBECONFIG", str(config))
        program = f"sh -c 'echo $$ >>{starts}; exec sleep 1000'"
        agents.run(
            "myapp-0", installed="1.0", steps="kubernetes kubernetes.pod=myapp-0", run=program
        )
        await agents.formed("myapp-0")
        await agents.ask("myapp-0", "upgrade", "start", "2.0")

        async def waits():
            _, answer, _ = await agents.ask("myapp-0", "why")
            return "needs 1 healthy pods" in str(answer)

        await eventually(waits, 30)
        (first,) = starts.read_text().split()
        os.kill(int(first), signal.SIGKILL)
        await until(lambda: len(starts.read_text().split()) == 2, 30)

        _, answer, err = await agents.ask("myapp-0", "upgrade", "abort", "--wait")
        assert (answer["last_rollout"]["outcome"], api.evicted) == ("aborted", []), err


@pytest.mark.asyncio
@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]"])
async def test_agents_form_a_cluster_as_the_manifest_sets_them_up(agents, tmp_path, capsys, host):
    objects = [one for one in yaml.safe_load_all(MANIFEST.read_text()) if one is not None]
    (template,) = [one["spec"]["template"] for one in objects if one["kind"] == "StatefulSet"]
    (agent,) = template["spec"]["initContainers"]
    settings = {
        one["name"].removeprefix("PEERUPGRADE_"): one["value"]
        for one in agent["env"]
        if one["name"].startswith("PEERUPGRADE_") and "value" in one
    }
    main(("keyring", "add", "--new", "--keyring", str(tmp_path / "gossip.keys")))
    capsys.readouterr()
    machine = Machine(agents, tmp_path)
    machine.running = dict.fromkeys(NAMES, "1.0")
    gossip = {name: free_port() for name in NAMES}  # these pods share one machine
    for name in NAMES:
        (tmp_path / name).mkdir()
        text = json.dumps(settings)
        for old, new in (
            ("myapp:7946", ",".join(f"{host}:{port}" for port in gossip.values())),
            ("$(POD_IP)", host.strip("[]")),
            (":7946", f":{gossip[name]}"),
            (":8008", f":{machine.agent_ports[name]}"),
            (":8000", f":{machine.port}/{name}"),
            ("/etc/peerupgrade", str(tmp_path)),
            ("/run/acting", str(tmp_path / name)),
        ):
            text = text.replace(old, new)
        agents.run(name, installed="1.0", token="secret" * 8, **json.loads(text))

    async with machine.serving(), aiohttp.ClientSession() as session:
        await agents.formed(*NAMES)
        for name, port in machine.agent_ports.items():

            async def ready(url=f"http://{host}:{port}/readyz"):
                async with session.get(url) as answer:
                    return answer.status == 200

            await eventually(ready)
            assert (tmp_path / name / "version").read_text() == "1.0\n"
