"""The steps that replace a pod, with the real client library and a stand-in for the API server."""

import asyncio
import contextlib
import gzip

import pytest
import pytest_asyncio
from aiohttp import web

from peerupgrade.agent.steps import kubernetes, load_steps
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.turn_callbacks import TurnContext
from tests.support.kubernetes_api import KubernetesApi
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio


def context(step, version="2.0", waits=None, task=""):
    return TurnContext(step, version, "1.0", 1, (waits if waits is not None else []).append, task)


@pytest_asyncio.fixture
async def api(tmp_path, monkeypatch):
    pytest.importorskip("lightkube")
    monkeypatch.setattr(kubernetes, "_POLL_S", 0.01)
    made = KubernetesApi()
    made.make("myapp-0")
    async with made.serving(tmp_path) as config:
        monkeypatch.setenv("KUBECONFIG", str(config))
        yield made


@pytest.fixture
def steps():
    pytest.importorskip("lightkube")
    return load_steps(["kubernetes.pod=myapp-0"])["kubernetes"]


async def test_the_template_is_checked_before_anything_is_taken_down(api, steps):
    with pytest.raises(ConfigError, match=r"version=1\.0, not 2\.0; apply the manifest of 2\.0"):
        await steps.drain(context("drain"))
    api.apply("2.0.0")
    assert await steps.drain(context("drain")) == "StatefulSet myapp makes pods of 2.0.0"


async def test_the_budget_is_asked_while_the_node_serves(api, steps):
    api.apply("2.0")
    for name in ("myapp-1", "myapp-2"):
        api.make(name, ready=name == "myapp-1")
    waits = []
    draining = asyncio.create_task(steps.drain(context("drain", waits=waits)))
    await until(lambda: len(waits) > 1)
    assert set(waits) == {"The disruption budget myapp needs 2 healthy pods and has 2 currently"}
    assert not draining.done()
    api.pods["myapp-2"]["ready"] = True
    await draining
    assert (waits[-1], api.evicted) == ("", ["myapp-0"])


@pytest.mark.parametrize(("version", "task"), [("2.0", ""), ("1.0", "restart"), ("1.0", "vacuum")])
async def test_of_two_agents_that_drain_at_once_only_one_gets_the_budget(api, version, task):
    api.apply(version)
    for name in ("myapp-1", "myapp-2"):
        api.make(name)
    first, second = (load_steps([f"kubernetes.pod=myapp-{n}"])["kubernetes"] for n in (0, 1))
    await first.drain(context("drain", version, task=task))
    waits = []
    draining = asyncio.create_task(second.drain(context("drain", version, waits, task)))
    await until(lambda: waits or draining.done())
    assert not draining.done()
    draining.cancel()
    assert api.evicted == ([] if task == "vacuum" else ["myapp-0"]), "a named task keeps its pod"


async def test_a_pod_that_ends_before_its_drain_is_recorded_is_replaced_once(api, steps):
    assert await steps.is_done(context("drain")) is False
    api.apply("2.0")
    await steps.drain(context("drain"))
    api.make("myapp-0")
    assert await steps.is_done(context("drain")) is True
    await asyncio.wait_for(steps.install(context("install")), 60)
    assert api.evicted == ["myapp-0"]


async def test_a_rollback_does_not_count_on_a_pod_that_is_about_to_end(api, steps):
    api.apply("2.0")
    await steps.drain(context("drain"))
    api.apply("1.0")
    assert await steps.is_done(context("drain", "1.0")) is False
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(steps.install(context("install", "1.0")), 0.3)


async def test_only_an_older_version_is_prepared_by_checking_the_template(api, steps):
    assert await steps.prepare(context("prepare")) is None
    with pytest.raises(ConfigError, match=r"version=1\.0, not 0\.9; .* retry --all"):
        await steps.prepare(context("prepare", "0.9"))
    api.apply("0.9")
    assert await steps.prepare(context("prepare", "0.9")) == "StatefulSet myapp makes pods of 0.9"
    assert api.evicted == []


async def test_an_answer_without_end_is_refused(api, steps):
    async def endless(request):
        answer = web.StreamResponse()
        await answer.prepare(request)
        with contextlib.suppress(ConnectionError):
            for _ in range(64):
                await answer.write(b" " * 2**20)
        return answer

    api.answer = endless
    with pytest.raises(ConfigError, match=r"too large: it has more than 16,777,216 bytes"):
        await steps.verify(context("verify"))


async def test_an_answer_is_never_unpacked(api, steps):
    accepted = []

    async def packed(request):
        accepted.append(request.headers["Accept-Encoding"])
        body = gzip.compress(b'{"spec": {"containers": []}}')
        return web.Response(body=body, headers={"Content-Encoding": "gzip"})

    api.answer = packed
    with pytest.raises(ValueError, match="JSON is malformed"):
        await steps.verify(context("verify"))
    assert accepted == ["identity"]


@pytest.mark.parametrize(
    "budget", [{"maxUnavailable": 0}, {"maxUnavailable": "0%"}, {"minAvailable": "90%"}]
)
async def test_a_budget_that_allows_nothing_is_named(api, steps, budget):
    api.budgets, waits = [budget], []
    for name in ("myapp-1", "myapp-2"):
        api.make(name)
    draining = asyncio.create_task(steps.drain(context("drain", "1.0", waits=waits)))
    await until(lambda: waits)
    assert waits[0] == (
        "The disruption budget myapp needs 3 healthy pods and has 3 currently: it never allows to"
        " replace one, so set its maxUnavailable to 1"
    )
    api.budgets = [{"maxUnavailable": "25%"}]
    await draining


async def test_the_step_ends_with_the_pod(api, steps):
    api.apply("2.0")
    installing = asyncio.create_task(steps.install(context("install")))
    await until(lambda: api.evicted == ["myapp-0"])
    await asyncio.sleep(0.05)
    assert not installing.done()
    installing.cancel()


async def test_an_unhealthy_pod_is_replaced_whatever_the_budget_says(api, steps):
    for name in ("myapp-0", "myapp-1", "myapp-2"):
        api.make(name, ready=name == "myapp-2")
    await steps.drain(context("drain", "1.0"))
    assert api.evicted == ["myapp-0"]


@pytest.mark.parametrize("http_status", [201, 500])
async def test_two_budgets_for_one_pod_are_an_error(api, steps, http_status):
    api.budgets *= 2
    api.refusal_status = http_status
    with pytest.raises(ConfigError, match=r"more than one PodDisruptionBudget.*kubectl get pdb"):
        await steps.drain(context("drain", "1.0"))


async def test_a_budget_that_was_just_changed_is_waited_for(api, steps):
    api.is_observed, waits = False, []
    draining = asyncio.create_task(steps.drain(context("drain", "1.0", waits)))
    await until(lambda: waits)
    assert waits[0] == "The disruption budget myapp is still being processed by the server."
    api.is_observed = True
    await draining


async def test_only_a_new_pod_completes_the_installation(api, steps):
    assert await steps.is_done(context("install")) is True  # no newer template
    api.apply("2.0")
    assert await steps.is_done(context("install")) is False
    api.make("myapp-0")
    assert await steps.is_done(context("install")) is True
    assert await steps.is_done(context("verify")) is False


async def test_a_restart_is_complete_once_there_is_another_pod(api, steps):
    await steps.drain(context("drain", "1.0", task="restart"))
    assert await steps.is_done(context("restart", "1.0", task="restart")) is False
    api.make("myapp-0")
    assert await steps.is_done(context("restart", "1.0", task="restart")) is True


async def test_a_template_that_no_controller_has_seen_completes_nothing(api, steps):
    api.apply("2.0")
    api.is_observed = False
    asking = asyncio.create_task(steps.is_done(context("install")))
    await until(lambda: api.reads > 2)  # of the pod, and twice of the StatefulSet
    api.is_observed = True
    assert await asking is False


@pytest.mark.parametrize("reason", ["CrashLoopBackOff", "ImagePullBackOff"])
async def test_a_container_that_cannot_start_fails_the_verification(api, steps, reason):
    api.apply("2.0", waiting="ContainerCreating")
    api.make("myapp-0")
    verifying = asyncio.create_task(steps.verify(context("verify")))
    await until(lambda: api.reads > 1)
    assert not verifying.done()
    api.pods["myapp-0"]["waiting"] = reason
    with pytest.raises(ConfigError, match=f"myapp does not start: {reason}"):
        await verifying


async def test_a_container_that_fails_before_the_program_is_named(api, steps):
    api.preparing = "CrashLoopBackOff"
    api.make("myapp-0", ready=False)
    with pytest.raises(
        ConfigError, match=r"migrate does not .* \(last: OOMKilled, exit status 137"
    ):
        await steps.verify(context("verify"))


async def test_an_image_may_come_late(api, steps):
    api.apply("2.0", waiting="ErrImagePull")
    api.make("myapp-0")
    waits = []
    verifying = asyncio.create_task(steps.verify(context("verify", waits=waits)))
    await until(lambda: waits)
    api.pods["myapp-0"]["waiting"], reads = "ImagePullBackOff", api.reads
    await until(lambda: api.reads > reads + 1)
    api.pods["myapp-0"] |= {"waiting": "", "healthy": True}
    await verifying
    assert waits == ["not ready in pod myapp-0: myapp"], "each report extends the time limit"


async def test_the_denial_of_a_webhook_is_shown(api, steps):
    api.denial = 403, 'admission webhook "evictions.test" denied the request: not now'
    with pytest.raises(ConfigError, match="denied the request: not now; remove the cause"):
        await steps.drain(context("drain", "1.0"))


async def test_a_pod_that_another_one_has_replaced_is_not_evicted(api, steps):
    api.denial = 409, "the UID in the precondition does not match the UID in record"
    api.apply("2.0")
    installing = asyncio.create_task(steps.install(context("install")))
    await asyncio.sleep(0.1)
    assert not installing.done()
    installing.cancel()
    assert api.evicted == []


async def test_a_pod_that_changes_while_it_is_evicted_is_evicted_later(api, steps):
    text = 'Operation cannot be fulfilled on pods "myapp-0": the object has been modified; please'
    api.denial, waits = (409, text), []
    api.apply("2.0")
    installing = asyncio.create_task(steps.install(context("install", waits=waits)))
    await until(lambda: waits)
    api.denial = None
    await until(lambda: api.evicted == ["myapp-0"])
    installing.cancel()


async def test_an_api_server_that_fails_is_asked_again(api, steps):
    api.errors = [401, 403, 500, 503, 429]  # the first two while it starts
    assert await steps.verify(context("verify")) == "all containers of pod myapp-0 are ready"


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"strategy": "RollingUpdate"}, r"set spec\.updateStrategy\.type to OnDelete"),
        ({"owner": "ReplicaSet"}, "does not belong to a StatefulSet"),
        ({"errors": [403] * 100}, "as the test says; remove the cause"),
        ({"rules": []}, 'pods "myapp-0" is forbidden: .* it must name myapp-0'),
        ({"pods": {}}, 'pods "myapp-0" not found'),
    ],
)
async def test_a_wrong_setup_is_named(api, steps, change, message):
    vars(api).update(change)
    with pytest.raises(ConfigError, match=message):
        await steps.drain(context("drain"))


async def test_requests_are_not_logged(api, steps, caplog):
    caplog.set_level("INFO")
    await steps.verify(context("verify"))
    assert "httpx2" not in {record.name for record in caplog.records}


async def test_outside_kubernetes_the_steps_say_so(steps, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "missing"))
    with pytest.raises(ConfigError, match="work in a pod with a service account"):
        await steps.drain(context("drain"))
