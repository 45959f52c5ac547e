"""Collects states of the simulator, and renders every screen of an operator in each of them."""

import asyncio
import html
import io
import json
import re
from contextlib import aclosing
from functools import cache

from rich.console import Console

from peerupgrade.api.discovery import find
from peerupgrade.cli.inspect.top import TopScreen, _ask
from peerupgrade.cli.options.target import Target, connect
from peerupgrade.core.liveness.conditions import condition_of
from peerupgrade.core.model.member import ProbeAnswer
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.model.snapshot import is_formed
from tests.sim.advice.operator import Operator
from tests.sim.seed_run import STORIES, recreate_story
from tests.support.values import replace
from tests.support.waiting import until

NEXT = "99.0"
REDIRECT = ProbeAnswer("health_url", "status 301, a redirect to https://shop/", proves_nothing=True)
_LOOKS_S = 0.7


def conditions(report):
    snapshot = report.snapshot
    return {
        name: condition_of(snapshot.record, member, report.liveness, snapshot.now_ms)
        for name, member in snapshot.members.items()
    }


def _kind(report):
    """Return what tells a state from the others, as far as a screen should care."""
    record = report.snapshot.record
    return (
        report.live,
        frozenset((one.code, one.is_urgent) for one in report.blockers),
        frozenset(conditions(report).values()),
        record.rollout and record.rollout.phase,
        record.rollout_end and record.rollout_end.phase,
    )


@cache
def states(seed):
    """Return one report for each kind of state that the stories of a seed pass through."""
    found = {}
    for name in STORIES:
        story = recreate_story(name, seed)
        operator, agenda = Operator(story.world), story.world.agenda

        def look(operator=operator, agenda=agenda):
            report = operator.why()
            if is_formed(report.snapshot) and report.snapshot.record.scheme == PEP440.text:
                found.setdefault(_kind(report), report)
            agenda.inspect_at_s = agenda.now_s + _LOOKS_S

        agenda.inspect, agenda.inspect_at_s = look, _LOOKS_S
        story.play()
    return found


def with_other_probes(report, rng):
    """Give the agents other probes, which changes nothing but what the screens may claim."""

    def varied(member):
        health = member.health
        if health is not None and rng.random() < 0.2:
            health = replace(health, answers=(REDIRECT,))
        return replace(member, health=health, asks_version=bool(health) and rng.random() < 0.5)

    members = {name: varied(member) for name, member in report.snapshot.members.items()}
    return replace(report, snapshot=replace(report.snapshot, members=members))


def render(node, run, report, only=()):
    """Return the exit code and the text of each screen, with one space between words."""
    record = report.snapshot.record
    node.the_report, node.the_gossip, node.findings = report, None, []
    node.node_status = replace(node.node_status, record=record)
    node.entries = []
    commands = {
        "status": ("status",),
        "why": ("why",),
        "doctor": ("doctor",),
        "upgrade status": ("upgrade", "status"),
    }
    if report.live and record.rollout is None:
        commands["plan"] = ("upgrade", "plan", NEXT)
        commands["start"] = ("upgrade", "start", NEXT)
    if report.live:
        commands["rollback"] = ("rollback", "1.9")
    if record.rollout is None and record.rollout_end is not None:
        commands["wait"] = ("upgrade", "status", "--timeout", "0.001s")
    screens = {}
    for name in only or commands:
        words = commands[name]
        code, out, err = run(*words)
        screens[name] = code, f"{out}\n{err}"
    if not only:
        screens |= {name: (0, text) for name, text in asyncio.run(_other_screens(node)).items()}
    return {name: (code, re.sub(" +", " ", text)) for name, (code, text) in screens.items()}


def states_of_verdict(node, run, folder):
    """Return the state of the verdict in each place that has it as a value, after `render`."""
    file = folder / "fleet.toml"
    file.write_text(f'[[clusters]]\nname = "blue"\nservers = ["{find()[0].url}"]')
    (of_fleet,) = json.loads(run("fleet", "status", "--file", str(file), "-o", "json")[1])[
        "clusters"
    ]
    found = {"fleet": of_fleet["verdict"]}
    for words in ("status", "why", "upgrade status"):
        found[words] = json.loads(run(*words.split(), "--json")[1])["assessment"]["verdict"][
            "state"
        ]
    return found | asyncio.run(_other_states(node)), of_fleet["state"]


async def _other_states(node):
    client = connect(Target())
    await until(lambda: not node.followers)
    async with aclosing(client.board()) as boards:
        board = await anext(boards)
    metric = re.findall(
        r'^peerupgrade_verdict{state="(\w+)"} 1', await client.metrics(), re.MULTILINE
    )
    return {"page": board.headline.verdict, "metric": " ".join(metric)}


async def _other_screens(node):
    console = Console(file=io.StringIO(), width=2000, height=200)
    console.print(TopScreen(await _ask(Target())))
    client = connect(Target())
    plain = html.unescape(re.sub("<[^>]+>", "\n", (await client.ui_plain()).partition("</h1>")[2]))
    # Until the node notices that the previous viewer has left, a new one gets the previous state.
    await until(lambda: not node.followers)
    async with aclosing(client.board()) as boards:
        board = await anext(boards)
    notes = (*board.warnings, *board.why.unchecked)
    page = (
        board.headline.shown_text,
        *(f"{' '.join(one.subjects)}: {one.evidence}" for one in board.concerns),
        *(f"{one.subject} {one.text} {one.hint}" for one in notes),
        *(f"{one.name} {one.state}" for one in board.members if one.state != "serving"),
    )
    top = console.file.getvalue().removeprefix("blue: ")
    return {"top": top, "plain page": plain.strip(), "page": "\n".join(page)}
