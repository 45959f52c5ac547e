"""A deploy without a new version may rename the function of a job or a hook."""

import asyncio
import re
import runpy

import pytest

JOB = """
import asyncio

def release(node):
    @node.while_master({arguments})
    async def {name}(epoch):
        running.add({name!r})
        try:
            await asyncio.Event().wait()
        finally:
            running.remove({name!r})
"""
HOOK = """
def release(node):
    @node.{arguments}("2.0")
    async def {name}(context):
        running.add({name!r})
"""


@pytest.fixture
def running():
    return set()


@pytest.fixture
def build(tmp_path, running):
    def write(text, name, arguments="", file="app.py"):
        path = tmp_path / name / file
        path.parent.mkdir()
        path.write_text(text.format(name=name, arguments=arguments))
        return runpy.run_path(str(path), {"running": running})["release"]

    return write


async def test_a_job_runs_under_one_name_at_a_time(cluster, build, running):
    await cluster.start("monday", "1.0", build(JOB, "send"))
    tuesday = await cluster.start("tuesday", "1.0", build(JOB, "deliver"))
    for _ in range(100):
        await cluster.advance(seconds=0.5)
        assert running == {"send"}
    paused, _ = (await tuesday.operations.report()).jobs
    assert "@node.while_master(name='deliver')" in paused.remedy
    await cluster.stop("monday", leave=True)
    await cluster.advance(seconds=60)
    assert running == {"deliver"}


@pytest.mark.parametrize("other", [{"file": "worker.py"}, {"arguments": "name='deliver'"}])
async def test_the_jobs_of_two_programs_both_run(cluster, build, running, other):
    await cluster.start("web", "1.0", build(JOB, "send"))
    await cluster.start("worker", "1.0", build(JOB, "deliver", **other))
    await cluster.advance(seconds=60)
    assert running == {"send", "deliver"}


@pytest.mark.parametrize("phase", ["before", "migration"])
async def test_the_raise_waits_until_a_hook_has_one_name(cluster, build, running, phase):
    await cluster.start("old", "1.0")
    await cluster.start("monday", "2.0", build(HOOK, "fill", phase), ephemeral=True, bake_s=0)
    await cluster.advance(seconds=1)
    new = await cluster.start(
        "tuesday", "2.0", build(HOOK, "top_up", phase), ephemeral=True, bake_s=0
    )
    await cluster.stop("old", leave=True)
    await cluster.advance(seconds=60)
    (blocker,) = (await new.operations.report()).blockers
    assert re.search("'fill' for 2.0 on monday.* the same as 'top_up' on tue", blocker.evidence)
    await cluster.stop("monday", leave=True)
    await new.wait_migrated("2.0", 600)
    assert running == {"top_up"}


async def test_a_renamed_job_waits_for_its_former_self_at_every_deploy(cluster, build, running):
    def web(node):
        for name in ("one", "two"):
            node.while_master(asyncio.sleep, name=name)

    slow = JOB.replace("running.remove", "await asyncio.sleep(3); running.remove")
    await cluster.start("web", "1.0", web)
    await cluster.start("old", "1.0", build(slow, "bill"))
    await cluster.advance(seconds=30)
    await cluster.install("web", "2.0")
    new = build(slow, "invoice")
    for _ in range(2):
        await cluster.advance(seconds=60)
        assert running == {"bill"}
        await cluster.start("new", "2.0", new)
        for _ in range(60):
            await cluster.advance(seconds=0.5)
            assert len(running) <= 1
        assert running == {"invoice"}
        await cluster.stop("new", leave=True)
