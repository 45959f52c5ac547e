"""The chart on a real API server, with real Helm, as the guide uses it.

Starting Kubernetes takes long, so one cluster goes through all kinds of rollouts.
"""

import asyncio
import json
import secrets

import pytest

from peerupgrade.cli import main
from peerupgrade.errors import ExitCode
from tests.support.control_plane import ControlPlane
from tests.support.helm import CHART
from tests.support.kubelet import Kubelet
from tests.support.waiting import eventually, until

pytestmark = [pytest.mark.trial, pytest.mark.asyncio]

NAMES = ("myapp-0", "myapp-1", "myapp-2")
TOO_FAST = ("--budget", "2", "--soak", "0s")  # the chart's disruption budget allows one pod


class Operator:
    """Does what the guide says, and checks the result."""

    def __init__(self, plane, kubelet, agents):
        self.run, self.kubelet, self.agents = plane.run, kubelet, agents
        self.directory = plane.directory

    async def ask(self, *words):
        """Run a command in a pod that is ready, and return its answer; None if there is none."""
        await until(lambda: self.kubelet.ready)
        _, answer, _ = await self.agents.ask(next(iter(self.kubelet.ready)), *words)
        return answer

    async def order(self, *words):
        code, _, err = await self.agents.ask(next(iter(self.kubelet.ready)), *words)
        assert code == ExitCode.OK, err

    async def says(self, text, *words):
        async def found():
            return text in json.dumps(await self.ask(*words))

        await eventually(found, interval_s=0.5)

    async def set_version(self, version):
        upgrade = "helm upgrade myapp --reset-then-reuse-values --set-string"
        await self.run(upgrade, f"version={version}", CHART)

    async def allow(self, pods):
        change = json.dumps({"spec": {"maxUnavailable": pods}})
        await self.run("kubectl patch pdb myapp --type merge --patch", change)

    async def settles_at(self, version):
        """Wait for the end of a rollout, and return the answers that clients got meanwhile."""
        kubelet = self.kubelet

        async def settled():
            if list(kubelet.ready.values()) != [version] * 3:
                return False
            answer = await self.ask("upgrade", "status")
            return answer and not answer["rollout"] and answer["acting"] == version

        await eventually(settled, interval_s=0.5)
        await until(lambda: kubelet.answers[f"{version} {version}"])
        assert kubelet.fewest >= 2, "the disruption budget was broken"
        answers = set(kubelet.answers)
        kubelet.watch("myapp-http")
        return answers

    async def install(self, store, keys):
        values = self.directory / "values.json"
        await self.run(
            "kubectl create secret generic myapp-agent",
            f"--from-file={keys}",
            f"--from-literal=store={store}",
            f"--from-literal=token={secrets.token_hex(32)}",
        )
        settings = {"HEALTH_INTERVAL_S": "0.2", "TASK_COMMANDS": "nap='sleep 600'"}
        added = [{"name": f"PEERUPGRADE_{key}", "value": one} for key, one in settings.items()]
        pause = {"lifecycle": {"preStop": {"sleep": {"seconds": 2}}}}
        values.write_text(json.dumps({"agent": {"env": added}, "container": pause}))
        await self.run("kubectl label namespace default pod-security.kubernetes.io/warn=restricted")
        assert "warning" not in (await self.run("helm install myapp", CHART, "-f", values)).lower()
        await until(lambda: len(self.kubelet.ready) == 3)
        await self.agents.formed(*NAMES)
        await self.run("kubectl wait pdb myapp --for=jsonpath={.status.currentHealthy}=3")
        self.kubelet.watch("myapp-http")

    async def upgrade_while_a_machine_is_drained(self):
        await self.set_version("2.0")
        await self.allow(0)  # so that two agents and kubectl all want the same free place
        await self.order("upgrade", "start", "2.0", *TOO_FAST)
        await self.says("needs 3 healthy pods", "why")
        machine = self.kubelet.pods["myapp-1"].spec.nodeName
        drain = self.run("kubectl drain --delete-emptydir-data", machine)
        await asyncio.gather(drain, self.allow(1))
        assert await self.settles_at("2.0") == {"1.0 1.0", "2.0 1.0", "2.0 2.0"}

    async def give_up_a_bad_release(self):
        self.kubelet.unhealthy.add("myapp:3.0")
        await self.set_version("3.0")
        await self.order("upgrade", "start", "3.0", *TOO_FAST)
        await self.says("not ready in pod", "why")
        await self.run("helm rollback myapp")
        await self.order("upgrade", "abort", "--rollback", "--now")
        assert await self.settles_at("2.0") == {"2.0 2.0"}

    async def return_after_the_raise(self):
        await self.set_version("1.0")
        await self.order("rollback", "1.1", "--yes")
        await self.says("version=1.0, not 1.1", "why")
        await self.order("upgrade", "abort")
        assert await self.settles_at("2.0") == {"2.0 2.0"}

        await self.order("rollback", "1.0", "--yes", *TOO_FAST)
        assert await self.settles_at("1.0") - {"2.0 2.0"} == {"2.0 1.0", "1.0 1.0"}

    async def restart(self):
        before = self.uids()
        await self.order("restart", *TOO_FAST)
        await until(lambda: not before & self.uids())
        assert await self.settles_at("1.0") == {"1.0 1.0"}

    async def begin_a_task(self):
        before = self.uids()
        await self.order("restart", "--task", "nap", *TOO_FAST)
        await self.says("needs 2 healthy pods", "why")
        await until(lambda: len(self.kubelet.ready) < 3)
        assert (self.kubelet.fewest, self.uids()) == (2, before)
        assert not any(pod.metadata.deletionTimestamp for pod in self.kubelet.pods.values())

    def uids(self):
        return {pod.metadata.uid for pod in self.kubelet.pods.values()}


async def test_no_rollout_breaks_the_disruption_budget_or_fails_a_request(
    agents, store, tmp_path, capsys
):
    keys = tmp_path / "gossip.keys"
    main(("keyring", "add", "--new", "--keyring", str(keys)))
    capsys.readouterr()
    async with (
        ControlPlane(tmp_path / "kubernetes").running() as plane,
        Kubelet(plane, agents, len(NAMES)).running() as kubelet,
    ):
        operator = Operator(plane, kubelet, agents)
        await operator.install(store.url, keys)
        await operator.upgrade_while_a_machine_is_drained()
        await operator.give_up_a_bad_release()
        await operator.return_after_the_raise()
        await operator.restart()
        await operator.begin_a_task()
