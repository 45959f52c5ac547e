"""A stand-in for the scheduler, the kubelets and the proxy of a real control plane.

Each pod gets a machine of its own. Its agent is a real process, with the settings, the probes and
the service account that the pod specifies. All pods share loopback and the file system, so their
ports and paths are replaced. The program is a web server in this process.
"""

import asyncio
import base64
import contextlib
import itertools
import re
import signal
import subprocess
from collections import Counter, defaultdict

import aiohttp
from aiohttp import web
from lightkube import AsyncClient, KubeConfig
from lightkube.models.core_v1 import ObjectReference
from lightkube.models.meta_v1 import ObjectMeta
from lightkube.resources.core_v1 import Binding, Node, Pod, Secret
from lightkube.resources.discovery_v1 import EndpointSlice

from tests.support.ports import free_port
from tests.support.waiting import eventually, until

_POLL_S = 0.2
_GOSSIP = 7946


class Kubelet:
    """Runs the pods of one StatefulSet, and sends requests to them.

    Attributes:
        pods: the pods by name, as the API server has last listed them.
        unhealthy: images whose program never becomes ready.
        fewest: the lowest number of pods that were ready at once, since `watch` was called.
        answers: number of answers by "RELEASE ACTING", or by "failed".
    """

    def __init__(self, plane, agents, replicas):
        self.plane, self.agents = plane, agents
        self.pods, self.unhealthy, self.answers, self.fewest = {}, set(), Counter(), replicas
        self.ports = defaultdict(free_port)  # (pod name, port in the pod) -> port on loopback
        self.gossip = [self.ports[f"myapp-{one}", _GOSSIP] for one in range(replicas)]
        self.addresses = (f"192.0.2.{one}" for one in itertools.count(1))  # only names
        self._known, self._service = set(), ""

    @property
    def ready(self):
        """The version of each pod that the disruption budget counts as healthy, by name."""
        return {
            name: pod.metadata.labels["app.kubernetes.io/version"]
            for name, pod in self.pods.items()
            if not pod.metadata.deletionTimestamp
            and any(
                (one.type, one.status) == ("Ready", "True") for one in pod.status.conditions or ()
            )
        }

    def watch(self, service):
        """Begin to send requests to a Service, and start all counts over."""
        self._service, self.answers, self.fewest = service, Counter(), len(self.ready)

    @contextlib.asynccontextmanager
    async def running(self):
        """Work in the background; a failure there ends the test."""
        async with (
            AsyncClient(KubeConfig.from_file(self.plane.config)) as self.api,
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as self.http,
            asyncio.TaskGroup() as group,
        ):
            work = group.create_task(self._work())
            yield self
            work.cancel()

    async def get(self, name, port, path):
        """Return the body of a pod's answer; None unless it is a success."""
        with contextlib.suppress(aiohttp.ClientError):
            async with self.http.get(f"http://127.0.0.1:{self.ports[name, port]}{path}") as answer:
                return await answer.text() if answer.ok else None
        return None

    async def _work(self):
        async with asyncio.TaskGroup() as group:
            while True:
                self.pods = {pod.metadata.name: pod async for pod in self.api.list(Pod)}
                self.fewest = min(self.fewest, len(self.ready))
                for pod in self.pods.values():
                    if pod.metadata.uid not in self._known:
                        self._known.add(pod.metadata.uid)
                        group.create_task(_RunningPod(self, pod).live())
                if self._service:
                    await self._request()
                await asyncio.sleep(_POLL_S)

    async def _request(self):
        labels = {"kubernetes.io/service-name": self._service}
        targets = [
            (endpoint.targetRef.name, found.ports[0].port)
            async for found in self.api.list(EndpointSlice, labels=labels)
            for endpoint in found.endpoints or ()
            if endpoint.conditions.ready
        ]
        answers = [await self.get(name, port, "/") for name, port in targets]
        self.answers.update(answer or "failed" for answer in answers or [None])


class PodBinding(Binding):
    """The API server answers with a status, which lightkube reads as a binding."""

    target: ObjectReference | None = None


class _RunningPod:
    """One pod, from its binding to its deletion."""

    def __init__(self, kubelet, pod):
        self._kubelet, self._api, self._pod = kubelet, kubelet.api, pod
        self._name, self._address = pod.metadata.name, next(kubelet.addresses)
        (self._agent,), (self._program,) = pod.spec.initContainers, pod.spec.containers
        self._root = kubelet.plane.directory / pod.metadata.uid
        self._reported = None

    @property
    def _ends(self):
        return self._kubelet.pods[self._name].metadata.deletionTimestamp is not None

    async def live(self):
        machine = f"machine-{self._pod.metadata.uid}"
        await self._api.create(Node(metadata=ObjectMeta(name=machine)))
        target = ObjectReference(kind="Node", name=machine)
        await self._api.create(PodBinding(metadata=ObjectMeta(name=self._name), target=target))
        await self._start_agent()
        await eventually(self._may_start, interval_s=_POLL_S)
        if not self._ends:
            await self._run_program()

        agents = self._kubelet.agents
        agents.signal(self._name, signal.SIGTERM)
        await until(lambda: agents.running[self._name].poll() is not None)
        await self._api.delete(Pod, self._name, grace_period=0)

    async def _run_program(self):
        async with self._serving():
            while not self._ends:
                ready = await self._probe(self._agent), await self._probe(self._program)
                await self._report(*ready)
                # A drained pod looks ready until its next probe, so the budget seems unspent.
                pause_s = self._agent.readinessProbe.periodSeconds if all(ready) else _POLL_S
                with contextlib.suppress(TimeoutError):
                    await until(lambda: self._ends, pause_s)
            await asyncio.sleep(self._program.lifecycle.preStop.sleep.seconds)

    async def _start_agent(self):
        for mount in self._agent.volumeMounts:
            (self._root / mount.mountPath[1:]).mkdir(parents=True)
        for volume in self._pod.spec.volumes:
            for item in volume.secret.items if volume.secret else ():
                (mount,) = (one for one in self._agent.volumeMounts if one.name == volume.name)
                file = self._root / mount.mountPath[1:] / item.path
                file.touch(0o600)
                file.write_text(await self._secret(volume.secret.secretName, item.key))

        plane, agents = self._kubelet.plane, self._kubelet.agents
        token = await plane.run("kubectl create token", self._pod.spec.serviceAccountName)
        config = plane.write_config(self._root / "kubeconfig", token.strip())
        variables = {one.name: await self._value(one) for one in self._agent.env}
        variables["PEERUPGRADE_STEPS"] += f" kubernetes.pod={self._name}"  # not the host name here
        agents.environment = variables | {"KUBECONFIG": str(config)}
        agents.run(variables["PEERUPGRADE_NAME"])

    async def _value(self, variable):
        if variable.valueFrom is None:
            return self._localized(variable.value)
        if secret := variable.valueFrom.secretKeyRef:
            return await self._secret(secret.name, secret.key)
        labels = self._pod.metadata.labels.items()
        fields = {f"metadata.labels['{name}']": value for name, value in labels}
        fields |= {"metadata.name": self._name, "status.podIP": self._address}
        return fields[variable.valueFrom.fieldRef.fieldPath]

    async def _secret(self, name, key):
        return base64.b64decode((await self._api.get(Secret, name)).data[key]).decode()

    def _localized(self, text):
        """Replace the addresses and paths of a pod by those of this machine."""
        kubelet = self._kubelet
        if text == f"{self._pod.spec.subdomain}:{_GOSSIP}":
            return ",".join(f"127.0.0.1:{port}" for port in kubelet.gossip)
        text = re.sub(
            r"(?:\[::\]|localhost|\$\(POD_IP\)):(\d+)",
            lambda found: f"127.0.0.1:{kubelet.ports[self._name, int(found[1])]}",
            text,
        )
        paths = "|".join(one.mountPath for one in self._agent.volumeMounts)
        return re.sub(paths, lambda found: f"{self._root}{found[0]}", text)

    async def _may_start(self):
        command = [self._localized(word) for word in self._agent.startupProbe.exec.command]
        return self._ends or not await asyncio.to_thread(subprocess.call, command)

    async def _probe(self, container):
        wanted = container.readinessProbe.httpGet
        (port,) = (one.containerPort for one in container.ports if one.name == wanted.port)
        return await self._kubelet.get(self._name, port, wanted.path) is not None

    async def _report(self, *ready):
        if ready == self._reported:
            return
        agent, program = (
            {"name": one.name, "image": one.image, "ready": is_ready, "state": {"running": {}}}
            for one, is_ready in zip((self._agent, self._program), ready, strict=True)
        )
        status = {
            "phase": "Running",
            "podIP": self._address,
            "conditions": [{"type": "Ready", "status": str(all(ready))}],
            "initContainerStatuses": [agent],
            "containerStatuses": [program],
        }
        await self._api.patch(Pod.Status, self._name, {"status": status})
        self._reported = ready

    @contextlib.asynccontextmanager
    async def _serving(self):
        runner = web.ServerRunner(web.Server(self._answer), shutdown_timeout=0.1)
        await runner.setup()
        try:
            port = self._kubelet.ports[self._name, self._program.ports[0].containerPort]
            await web.TCPSite(runner, "127.0.0.1", port).start()
            yield
        finally:
            await runner.cleanup()

    async def _answer(self, _request):
        image, acting = self._program.image, self._root / "run" / "acting" / "version"
        status = 503 if image in self._kubelet.unhealthy else 200
        return web.Response(
            status=status, text=f"{image.partition(':')[2]} {acting.read_text().strip()}"
        )
