"""Replaces the pod in which the agent runs, with a new one from the template of its StatefulSet.

Theory of operation: with the update strategy `OnDelete`, a StatefulSet replaces a pod only once
that pod is gone. So the agent evicts its own pod, and ends in the middle of the upgrade. The agent
in the new pod finds the unfinished step in its state directory, which is on a volume, sees that the
pod is new, and continues:

    prepare    checks the template before a rollback lowers the acting version
    drain      checks the template, and evicts the pod once the disruption budget allows it
    install    waits for the end of the pod, and evicts it if no drain step has done so
    restart    does the same if no version is installed, for a template that changed otherwise
    verify     waits until all containers of the new pod are ready

The eviction must come while the pod is still ready. It is the only request that checks the budget
and spends it at once: a dry run reserves nothing, so two agents, or an agent and `kubectl drain`,
could both pass it. And after the drain step the pod is not ready, so its eviction is always
allowed. The price is that the pod may end before the node has recorded any later step.

The installed version is the label `app.kubernetes.io/version` of the pod, which the agent receives
in its environment.
"""

from __future__ import annotations

import asyncio
import logging
import re
import socket
import tempfile
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from packaging.utils import canonicalize_version
from packaging.version import InvalidVersion, Version

from peerupgrade.agent.steps import check_options
from peerupgrade.base.reading import bounded
from peerupgrade.core.model.rollout_kinds import TurnKind
from peerupgrade.errors import ConfigError, ProgramError
from peerupgrade.runtime.program.turn_callbacks import TurnContext

if TYPE_CHECKING:
    from httpx2 import Response
    from lightkube import AsyncClient
    from lightkube.models.core_v1 import ContainerStatus, PodTemplateSpec
    from lightkube.models.meta_v1 import ObjectMeta, Status
    from lightkube.resources.apps_v1 import StatefulSet
    from lightkube.resources.core_v1 import Pod


log = logging.getLogger("peerupgrade")

_T = TypeVar("_T")

_VERSION = "app.kubernetes.io/version"
_REVISION = "controller-revision-hash"  # set by the StatefulSet on each of its pods
_POLL_S = 1.0
_GONE = (404, 409)  # 409: another pod has the name now
_CHANGED = "the object has been modified"  # also 409, but the same request can succeed later
_BUDGET_SPENT, _SERVER_ERROR = 429, 500
_REFUSED = (401, 403)  # an API server that has just started knows no tokens and roles yet
_REFUSALS_MAX = 30
_NO_RIGHT = "is forbidden: User"
_TWO_BUDGETS = "more than one PodDisruptionBudget"
_NEEDS = re.compile(r"disruption budget \S+ needs ([0-9]+) healthy pods")
_NO_POD = "00000000-0000-0000-0000-000000000000"  # a UID that Kubernetes never assigns
_ANSWER_BYTES_MAX = 16 * bounded.MIB  # by default, etcd stores no object above 1.5 MiB
_PULLS = frozenset(("ErrImagePull", "ImagePullBackOff"))  # repeated, as a registry can be down
_PULL_POLLS_MAX = 120
# Reasons of a container that does not become ready by itself.
_HOPELESS = frozenset(
    (
        "CrashLoopBackOff",
        "CreateContainerConfigError",
        "CreateContainerError",
        "InvalidImageName",
    )
)


class Kubernetes:
    """Upgrade steps that let Kubernetes replace the StatefulSet pod in which the agent runs.

    The only option is `pod`. Its default is the host name, which Kubernetes sets to the pod's name.

    Raises:
        ConfigError: An option is unknown, or the client library is missing.
    """

    replaces_agent = True

    def __init__(self, options: Mapping[str, str]) -> None:
        check_options("kubernetes", options, (), ("pod",))
        self._name = options.get("pod") or socket.gethostname()
        self._replicas = 0  # of the StatefulSet, once it was read
        if find_spec("lightkube") is None:
            raise ConfigError(
                "steps 'kubernetes' need the package lightkube",
                hint="install it: pip install lightkube",
            )
        logging.getLogger("httpx2").setLevel(logging.WARNING)  # it logs each request

    async def prepare(self, context: TurnContext) -> str | None:
        """Before a rollback, check that the StatefulSet's template has the requested version.

        A mistyped version thus fails before anything has changed. The template is not checked for
        an upgrade, because an upgrade may be prepared long before its manifest is applied. Return a
        status message for operators, or None if nothing was checked.

        Raises:
            ConfigError: The template has another version.
        """
        try:
            if Version(context.version) >= Version(context.before):
                return None
        except InvalidVersion:
            return None  # the drain step checks it
        return await self._check_template(context, await self._pod(context))

    async def drain(self, context: TurnContext) -> str:
        """Ask Kubernetes to evict this pod, and wait while its disruption budget forbids that.

        The pod keeps serving during the wait. Return a status message for operators.

        Raises:
            ConfigError: Kubernetes would not replace the pod by one with the requested version.
        """
        pod = await self._pod(context)
        note = await self._check_template(context, pod)
        kind = TurnKind.of(context.task)
        if kind is TurnKind.RESTART:
            _task_mark(pod).touch()
        # A named task needs its pod. The API server spends the budget before it compares the UID,
        # so the eviction of a pod that does not exist only reserves it, for two minutes. By then
        # the pod counts as not ready.
        keeps_pod = not kind.restarts_program
        await self._evict(context, _NO_POD if keeps_pod else _metadata(pod).uid)
        return note

    async def _check_template(self, context: TurnContext, pod: Pod) -> str:
        workload = await self._workload(context, pod)
        name, spec = _metadata(workload).name, workload.spec
        self._replicas = spec.replicas or 0
        if spec.updateStrategy is None or spec.updateStrategy.type != "OnDelete":
            raise ConfigError(
                f"StatefulSet {name} replaces its pods by itself",
                hint="set spec.updateStrategy.type to OnDelete",
            )
        label = (_metadata(spec.template).labels or {}).get(_VERSION, "")
        if not _is_same(label, context.version):
            nodes = "--all" if context.step == "prepare" else self._name
            raise ConfigError(
                f"the template of StatefulSet {name} has the label {_VERSION}={label or 'none'},"
                f" not {context.version}",
                hint=f"apply the manifest of {context.version}, then run: peerupgrade upgrade retry"
                f" {nodes}",
            )
        return f"StatefulSet {name} makes pods of {label}"

    async def install(self, context: TurnContext) -> None:
        """Wait for Kubernetes to replace this pod, evicting it if necessary.

        The agent ends with its pod, so this returns only if the pod already has the version.

        Raises:
            ConfigError: Kubernetes refuses the eviction for good.
        """
        pod = await self._pod(context)
        if _keeps_version(pod, context.version):
            return
        if not _metadata(pod).deletionTimestamp:  # a rollback can begin with this step
            await self._check_template(context, pod)
        await self._replace(context, pod)

    async def restart(self, context: TurnContext) -> None:
        """Evict this pod if necessary, and wait for it to end; this never returns.

        Only `peerupgrade restart`, which installs nothing, needs this step. After an installation,
        the pod is already new.
        """
        await self._replace(context, await self._pod(context))

    async def _replace(self, context: TurnContext, pod: Pod) -> None:
        if not _metadata(pod).deletionTimestamp:
            await self._evict(context, _metadata(pod).uid)
        log.info("Kubernetes replaces pod %s", self._name)
        await asyncio.Event().wait()

    async def verify(self, context: TurnContext) -> str:
        """Wait until the pod's other containers are ready; raise `ProgramError` if one fails."""
        pulls, fewest = 0, None
        while True:
            pod = await self._pod(context)
            assert pod.spec is not None
            statuses = _containers(pod)
            pulls = 0 if _PULLS.isdisjoint(map(_waits_because, statuses)) else pulls + 1
            for container in statuses:
                self._check(container, may_pull=pulls < _PULL_POLLS_MAX)
            ready = {container.name for container in statuses if container.ready}
            unready = [
                container.name for container in pod.spec.containers if container.name not in ready
            ]
            if not unready:
                return f"all containers of pod {self._name} are ready"
            if fewest is None or len(unready) < fewest:  # a report extends the time limit
                fewest = len(unready)
                context.report_wait(f"not ready in pod {self._name}: {', '.join(unready)}")
            await asyncio.sleep(_POLL_S)

    async def is_done(self, context: TurnContext) -> bool:
        """After an interruption of an upgrade step, return True if the pod was already replaced."""
        if context.step == "drain" and TurnKind.of(context.task) is TurnKind.INSTALL:
            return _keeps_version(await self._pod(context), context.version)
        if context.step not in ("install", "restart"):
            return False
        pod = await self._pod(context)
        if context.step == "restart":
            return not _task_mark(pod).exists()
        while True:
            workload = await self._workload(context, pod)
            status = workload.status
            # Until the controller has seen the newest template, its revision is that of an old one.
            if status and status.observedGeneration == _metadata(workload).generation:
                return (_metadata(pod).labels or {}).get(_REVISION) == status.updateRevision
            await asyncio.sleep(_POLL_S)

    def _check(self, container: ContainerStatus, *, may_pull: bool) -> None:
        reason = _waits_because(container)
        if reason in _HOPELESS or (reason in _PULLS and not may_pull):
            assert container.state is not None
            assert container.state.waiting is not None
            ended = container.lastState.terminated if container.lastState is not None else None
            last = f" (last: {ended.reason}, exit status {ended.exitCode})" if ended else ""
            raise ProgramError(
                f"container {container.name} does not start: {reason}:"
                f" {container.state.waiting.message or 'no message'}{last}",
                hint=f"correct the template, then run: kubectl delete pod {self._name}; peerupgrade"
                f" upgrade retry {self._name}",
            )

    # --- the API server ---------------------------------------------------------------------------

    async def _pod(self, context: TurnContext) -> Pod:
        from lightkube.resources.core_v1 import Pod

        return await self._ask(context, lambda client: client.get(Pod, self._name))

    async def _workload(self, context: TurnContext, pod: Pod) -> StatefulSet:
        from lightkube.resources.apps_v1 import StatefulSet

        owners = _metadata(pod).ownerReferences or []
        name = next((owner.name for owner in owners if owner.kind == "StatefulSet"), None)
        if name is None:
            raise ConfigError(
                f"pod {self._name} does not belong to a StatefulSet",
                hint="start from the manifest in: peerupgrade guide kubernetes",
            )
        return await self._ask(context, lambda client: client.get(StatefulSet, name))

    async def _evict(self, context: TurnContext, uid: str | None) -> None:
        """Ask Kubernetes to evict the agent's pod, provided that the pod has this UID.

        The UID protects a new pod of the same name from being evicted; with None, it is not
        checked. The request is repeated for as long as the pod's disruption budget forbids the
        eviction.
        """
        from lightkube import ApiError
        from lightkube.models.meta_v1 import DeleteOptions, ObjectMeta, Preconditions, Status
        from lightkube.resources.core_v1 import PodEviction

        class Eviction(PodEviction):
            """The request to evict a pod, extended by the fields of the API server's answer.

            The fields are needed because the answer can report a failure despite HTTP status 201.
            """

            status: str | None = None
            code: int | None = None
            message: str | None = None

        eviction = Eviction(
            metadata=ObjectMeta(name=self._name),
            deleteOptions=DeleteOptions(preconditions=Preconditions(uid=uid)),
        )

        async def evict(client: AsyncClient) -> None:
            answer = await client.create(eviction, self._name)
            if answer.status == "Failure":
                raise ApiError(status=Status(code=answer.code, message=answer.message))

        with suppress(_GoneError):  # for example, the answer to an earlier request was lost
            await self._ask(context, evict)

    async def _ask(self, context: TurnContext, call: Callable[[AsyncClient], Awaitable[_T]]) -> _T:
        """Send a request to the Kubernetes API server with `call`, and return the answer.

        The request is repeated while the server cannot answer, or while the pod's disruption budget
        forbids an eviction.

        Raises:
            _GoneError: The requested object does not exist.
            ConfigError: Kubernetes refuses the request, or the agent does not run in a pod.
        """
        from httpx2 import TransportError
        from lightkube import ApiError, AsyncClient
        from lightkube import ConfigError as NotInPodError

        try:
            client = AsyncClient()
        except NotInPodError as error:
            raise ConfigError(
                f"no Kubernetes API server is known: {error}",
                hint="steps 'kubernetes' work in a pod with a service account",
            ) from error
        _limit_answers(client)
        refusals, waited = 0, False
        async with client:
            while True:
                try:
                    answer = await call(client)
                except ApiError as error:
                    code = error.status.code or error.response.status_code
                    refusals = refusals + 1 if code in _REFUSED else 0
                    reason = _reason(error.status)
                    if not 0 < refusals < _REFUSALS_MAX:
                        self._check_passes(code, reason)
                    needed = _NEEDS.search(reason)
                    if needed and int(needed[1]) >= self._replicas > 0:
                        reason += ": it never allows to replace one, so set its maxUnavailable to 1"
                except TransportError as error:
                    reason = f"the API server does not answer: {str(error) or type(error).__name__}"
                else:
                    if waited:
                        context.report_wait("")
                    return answer
                context.report_wait(reason)
                waited = True
                await asyncio.sleep(_POLL_S)

    def _check_passes(self, code: int, reason: str) -> None:
        """Raise an error for the HTTP status of a failed request, unless it is temporary."""
        if _CHANGED in reason:
            return
        if code in _GONE:
            raise _GoneError(f"Kubernetes does not find it: {reason}")
        if _TWO_BUDGETS in reason:
            raise ConfigError(
                f"Kubernetes refuses it: {reason}",
                hint=f"list them with `kubectl get pdb`, and keep one that selects {self._name}",
            )
        if code < _SERVER_ERROR and code != _BUDGET_SPENT:
            hint = f"remove the cause, then run: peerupgrade upgrade retry {self._name}"
            if _NO_RIGHT in reason:
                hint = (
                    "compare the Role in: peerupgrade template kubernetes.yaml; it must name"
                    f" {self._name}"
                )
            raise ConfigError(f"Kubernetes refuses it: {reason}", hint=hint)


def _limit_answers(client: AsyncClient) -> None:
    """Limit the size of the answers that the Kubernetes client reads, and turn compression off."""
    # lightkube has no option for this, and a transport of our own would lose its settings for TLS
    # and proxies. If a later release hides its HTTP client elsewhere, rollouts must still work.
    with suppress(AttributeError):
        http = client._client._client  # noqa: SLF001
        http.headers["Accept-Encoding"] = "identity"
        http.event_hooks["response"].append(_read_answer)


async def _read_answer(response: Response) -> None:
    from httpx2 import AsyncByteStream, ByteStream

    stream = response.stream
    assert isinstance(stream, AsyncByteStream)
    try:
        response.stream = ByteStream(await bounded.joined(stream, _ANSWER_BYTES_MAX))
    except bounded.TooLargeError as error:
        raise ConfigError(
            f"the answer of the API server is too large: {error.strerror}",
            hint=f"check what answers at {response.url.host}",
        ) from error
    finally:
        await stream.aclose()
    response.headers.pop("Content-Encoding", None)


def _is_same(label: str, version: str) -> bool:
    return canonicalize_version(label) == canonicalize_version(version)


def _keeps_version(pod: Pod, version: str) -> bool:
    """True if the pod has this `app.kubernetes.io/version`, and is not being deleted."""
    metadata = _metadata(pod)
    label = (metadata.labels or {}).get(_VERSION, "")
    return _is_same(label, version) and not metadata.deletionTimestamp


def _containers(pod: Pod) -> list[ContainerStatus]:
    """Return the status of all containers of a pod, including init containers, which can fail."""
    status = pod.status
    if status is None:
        return []
    return [*(status.initContainerStatuses or []), *(status.containerStatuses or [])]


def _waits_because(container: ContainerStatus) -> str:
    waiting = container.state.waiting if container.state is not None else None
    return (waiting.reason if waiting is not None else None) or ""


def _reason(status: Status) -> str:
    """Return the API server's reasons for a failure, such as a disruption budget's numbers."""
    causes = (status.details.causes if status.details is not None else None) or []
    return "; ".join(cause.message for cause in causes if cause.message) or status.message or ""


def _task_mark(pod: Pod) -> Path:
    """Return the path of a file that marks a pod as still to be replaced by a rolling restart.

    The file exists from the step that takes the pod out of service (drain) until the pod ends.
    """
    return Path(tempfile.gettempdir(), f"task-{_metadata(pod).uid}")


def _metadata(resource: Pod | StatefulSet | PodTemplateSpec) -> ObjectMeta:
    """Return the metadata of a Kubernetes object, which the API server always includes."""
    assert resource.metadata is not None
    return resource.metadata


class _GoneError(ConfigError):
    """When: a Kubernetes object does not exist. State after: unchanged.

    What to do: see the message.
    """
