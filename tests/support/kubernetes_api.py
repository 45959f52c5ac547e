"""A stand-in for the API server of Kubernetes and its controllers, set up from the manifest.

Its answers have the status codes, reasons and causes of the real server.
"""

import asyncio
import contextlib
import json
from pathlib import Path
from uuid import uuid4

import yaml
from aiohttp import web

MANIFEST = Path(__file__).parents[2] / "peerupgrade" / "guide" / "templates" / "kubernetes.yaml"
PODS = "/api/v1/namespaces/default/pods/{name}"
SETS = "/apis/apps/v1/namespaces/default/statefulsets/{name}"
VERSION = "app.kubernetes.io/version"
REASONS = {
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    409: "Conflict",
    429: "TooManyRequests",
}
TWO_BUDGETS = (
    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not"
    " support."
)


class KubernetesApi:
    """One StatefulSet with the strategy OnDelete, and its pods.

    Args:
        replace: called with the name and version of a pod, to end its processes and start new ones.

    Attributes:
        version, revision: of the template.
        waiting: why the program's container in new pods does not start; "" if it does.
        preparing: the same for a container that runs before the program's.
        budgets: specifications of the disruption budgets that select the pods.
        is_observed: whether the controllers have seen the newest template and budgets.
        refusal_status: HTTP status of the answer to a pod with two budgets: 201 or 500.
        denial: status and message of an admission webhook that denies evictions.
        answer: a handler that answers all requests instead.
        errors: status codes of the next answers.
        reserved: names of pods for which a failed eviction has spent the budget.
        evicted: names of evicted pods, in order.
        reads: how many GET requests it has answered.
    """

    def __init__(self, replace=None):
        self.replace = replace
        self.strategy, self.owner = "OnDelete", "StatefulSet"
        self.version, self.revision, self.waiting, self.preparing = "1.0", 1, "", ""
        self.is_observed, self.refusal_status = True, 201
        self.denial = self.answer = None
        self.errors, self.reserved, self.evicted = [], [], []
        self.pods, self._tasks, self.reads = {}, set(), 0
        objects = [one for one in yaml.safe_load_all(MANIFEST.read_text()) if one is not None]
        self.services = {
            one["metadata"]["name"]: one["spec"] for one in objects if one["kind"] == "Service"
        }
        self.budgets = [one["spec"] for one in objects if one["kind"] == "PodDisruptionBudget"]
        (self.rules,) = [one["rules"] for one in objects if one["kind"] == "Role"]

    def apply(self, version, waiting=""):
        """Change the template, as `kubectl apply` does; no pod changes."""
        self.version, self.waiting = version, waiting
        self.revision += 1

    def make(self, name, *, ready=True):
        """Make a pod from the template."""
        self.pods[name] = {
            "uid": str(uuid4()),
            "version": self.version,
            "revision": f"myapp-{self.revision}",
            "waiting": self.waiting,
            "healthy": ready and not self.waiting,  # the program's container
            "ready": ready and not self.waiting,  # all containers
            "ends": False,
        }

    def endpoints(self, service):
        """Return the names of the pods to which a Service sends requests."""
        if self.services[service].get("publishNotReadyAddresses"):
            return list(self.pods)
        return [name for name, pod in self.pods.items() if pod["ready"] and not pod["ends"]]

    @contextlib.asynccontextmanager
    async def serving(self, directory):
        """Serve; yields the path of a kubeconfig file."""
        app = web.Application(middlewares=[self._admit])
        app.add_routes(
            [
                web.get(PODS, self._pod),
                web.post(f"{PODS}/eviction", self._evict),
                web.get(SETS, self._set),
            ]
        )
        runner = web.AppRunner(app, shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [
                {
                    "name": "test",
                    "cluster": {"server": f"http://127.0.0.1:{runner.addresses[0][1]}"},
                }
            ],
            "users": [{"name": "test", "user": {"token": "secret"}}],
        }
        path = directory / "kubeconfig"
        path.write_text(json.dumps(config))
        try:
            yield path
        finally:
            await asyncio.gather(*self._tasks)
            await runner.cleanup()

    @web.middleware
    async def _admit(self, request, handler):
        assert request.headers["Authorization"] == "Bearer secret"
        if self.answer is not None:
            return await self.answer(request)
        if self.errors:
            return _status(self.errors.pop(0), "as the test says")
        verb = {"GET": "get", "POST": "create"}[request.method]
        resource = "statefulsets" if "statefulsets" in request.path else "pods"
        resource += "/eviction" if request.path.endswith("/eviction") else ""
        name = request.match_info["name"]
        if not any(
            resource in rule["resources"]
            and verb in rule["verbs"]
            and name in rule.get("resourceNames", [name])
            for rule in self.rules
        ):
            user = "system:serviceaccount:default:myapp-agent"
            return _status(
                403, f'{resource} "{name}" is forbidden: User "{user}" cannot {verb} resource'
            )
        self.reads += verb == "get"
        return await handler(request)

    async def _pod(self, request):
        name = request.match_info["name"]
        if name not in self.pods:
            return _status(404, f'pods "{name}" not found')
        pod = self.pods[name]
        state = {"waiting": {"reason": pod["waiting"]}} if pod["waiting"] else {"running": {}}
        container = {"name": "myapp", "image": "myapp", "imageID": "", "restartCount": 0}
        ended = {"exitCode": 137, "reason": "OOMKilled"}
        prepares = {"waiting": {"reason": self.preparing, "message": "back-off 10s"}}
        first = {**container, "name": "migrate", "ready": False, "state": prepares}
        first["lastState"] = {"terminated": ended}
        labels = {VERSION: pod["version"], "controller-revision-hash": pod["revision"]}
        owner = {"apiVersion": "apps/v1", "kind": self.owner, "name": "myapp", "uid": "uid-0"}
        return web.json_response(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {
                    "name": name,
                    "uid": pod["uid"],
                    "labels": labels,
                    "deletionTimestamp": "2030-01-01T00:00:00Z" if pod["ends"] else None,
                    "ownerReferences": [owner],
                },
                "spec": {"containers": [{"name": "myapp"}]},
                "status": {
                    "phase": "Running",
                    "conditions": [{"type": "Ready", "status": str(pod["ready"])}],
                    "initContainerStatuses": [first] if self.preparing else [],
                    "containerStatuses": [{**container, "ready": pod["healthy"], "state": state}],
                },
            }
        )

    async def _set(self, _request):
        template = {"metadata": {"labels": {VERSION: self.version}}, "spec": {"containers": []}}
        seen = self.revision if self.is_observed else self.revision - 1
        return web.json_response(
            {
                "apiVersion": "apps/v1",
                "kind": "StatefulSet",
                "metadata": {"name": "myapp", "generation": self.revision},
                "spec": {
                    "replicas": len(self.pods),
                    "selector": {},
                    "serviceName": "myapp",
                    "template": template,
                    "updateStrategy": {"type": self.strategy},
                },
                "status": {
                    "replicas": 3,
                    "observedGeneration": seen,
                    "updateRevision": f"myapp-{seen}",
                },
            }
        )

    async def _evict(self, request):
        name, body = request.match_info["name"], await request.json()
        if name not in self.pods:
            return _status(404, f'pods "{name}" not found')
        pod = self.pods[name]
        if self.denial is not None:
            return _status(*self.denial)
        if len(self.budgets) > 1:
            return _status(500, TWO_BUDGETS, http_status=self.refusal_status)
        if (refusal := self._refusal(pod)) and not pod["ends"]:
            return refusal
        if body["deleteOptions"]["preconditions"]["uid"] != pod["uid"]:
            self.reserved.append(name)
            return _status(409, "the UID in the precondition does not match the UID in record")
        if request.query.get("dryRun") == "All" or pod["ends"]:
            return _status(201, "")
        self.evicted.append(name)
        pod["ends"] = True
        if self.replace is not None:
            self._tasks.add(asyncio.create_task(self.replace(name, self.version)))
        return _status(201, "")

    def _refusal(self, pod):
        """Return the answer if the disruption budget forbids to evict a pod."""
        for budget in self.budgets:
            healthy = sum(
                one["ready"] and not one["ends"] and name not in self.reserved
                for name, one in self.pods.items()
            )
            needed = self._needed(budget)
            always = budget.get("unhealthyPodEvictionPolicy") == "AlwaysAllow"
            if not pod["ready"] and (always or healthy >= needed > 0):
                continue
            cause = ""
            if not self.is_observed:
                cause = "The disruption budget myapp is still being processed by the server."
            elif healthy <= needed:
                cause = (
                    f"The disruption budget myapp needs {needed} healthy pods and has {healthy}"
                    " currently"
                )
            if cause:
                message = "Cannot evict pod as it would violate the pod's disruption budget."
                return _status(429, message, cause)
        return None

    def _needed(self, budget):
        """Return how many pods must be healthy; both fields round a percentage up."""

        def number(value):
            percent = str(value).removesuffix("%")
            return int(value) if percent == str(value) else -(-len(self.pods) * int(percent) // 100)

        if "minAvailable" in budget:
            return number(budget["minAvailable"])
        return len(self.pods) - number(budget["maxUnavailable"])


def _status(code, message, cause="", http_status=None):
    """Make a Status object; the server sends some failures with the HTTP status of a success."""
    body = {"apiVersion": "v1", "kind": "Status", "metadata": {}, "code": code}
    body |= {"status": "Success"} if code < 400 else {"status": "Failure", "message": message}
    if code in REASONS:
        body["reason"] = REASONS[code]
    if cause:
        body["details"] = {"causes": [{"reason": "DisruptionBudget", "message": cause}]}
    return web.json_response(body, status=http_status or code)
