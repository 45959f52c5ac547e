"""Instructions that one member executes for a raise, beside a member of each other program.

Unlike a time, this count does not depend on the speed of the machine or on its other work. One
member has a process of its own, which runs under Valgrind's Callgrind. The others run at full
speed. The count begins just before the last upgrade, and includes all threads and libraries of
that process, but neither the kernel nor the store. Our member saves its state in a thread, and is
neither the master nor the last node. Its gossip is on, but the others have none, because the number
of packets depends on time and chance.

It is counted twice. A plain `Node` has no more features than the other programs. A realistic one
also has a health check, a lease, an asynchronous callback, and a log that it writes to a file.

Routine work falls into some raises, and into more of them on a busy machine. It only ever adds
instructions, so the figure is the tenth percentile of the raises.
"""

from __future__ import annotations

import asyncio
import re
import shutil
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from secrets import randbelow

from benchmarks.counted import MOMENTS, SAVE, ZERO
from benchmarks.frame import Figures, Goal, Run, note, percentile
from benchmarks.peers import etcd
from peerupgrade.loadtest.crowd import Crowd, form, gathered
from peerupgrade.loadtest.hosts import Host
from peerupgrade.loadtest.processes import WorkerProcess, workers
from peerupgrade.loadtest.scenarios import Scenario
from peerupgrade.loadtest.store import StorePlace, store_place
from peerupgrade.loadtest.upgrade import upgrade

ABOUT = "instructions of one member in a raise, which noise cannot move, beside both peers"
LASTS = "about 4 min"
TAKES = ("trials",)
# These ceilings keep the counts from growing unnoticed. They hold for the build of Python that the
# guide names, and leave 3 % for the spread between runs.
GOALS = (
    Goal("peerupgrade_switched_instructions", at_most=750_000),
    Goal("peerupgrade_confirmed_instructions", at_most=1_415_000),
    Goal("realistic_switched_instructions", at_most=1_020_000),
    Goal("realistic_confirmed_instructions", at_most=2_355_000),
)
_OURS = {"peerupgrade": "", "realistic": "realistic_"}  # how the names of their ratios begin
_OTHERS, _TRIALS = 4, 40  # Python has specialised the code after about ten raises


async def run(run: Run) -> Figures:
    figures = run.figures
    if not shutil.which("valgrind"):
        note("no figures: apt install valgrind")
        return figures
    async with store_place("") as place:
        for name in _OURS:
            await _ours(run, place, name)
        await _peer(run, place.home, "redis", place.url)
        if without := etcd.missing():
            note(f"no figures of etcd: {without}")
        else:
            async with etcd.etcd() as server:
                await _peer(run, place.home, "etcd", str(server.port))
    return figures


@asynccontextmanager
async def _counted(run: Run, home: Path, name: str) -> AsyncIterator[WorkerProcess]:
    """Yield a worker under Callgrind, and afterwards note what it has counted."""
    command = (
        "env", "PYTHONHASHSEED=0", "valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no",
        f"--zero-before={ZERO.__name__}", f"--dump-before={SAVE.__name__}",
        f"--callgrind-out-file={home / name}", sys.executable,
    )  # fmt: skip
    async with workers("benchmarks.counted", [[name]], [Host(python=command)]) as (worker,):
        yield worker
    counts = _counts(home, name)
    for stages, moment in enumerate(MOMENTS, 1):
        totals = [sum(counts[at : at + stages]) for at in range(0, len(counts), len(MOMENTS))]
        run.note(f"{name}_{moment}", totals, "instructions")
        run.figures[f"{name}_{moment}_instructions"] = count = percentile(totals, 0.1)
        for member, prefix in () if name in _OURS else _OURS.items():
            ours = run.figures[f"{member}_{moment}_instructions"]
            run.figures[f"{prefix}{moment}_of_{name}"] = ours / count


def _counts(home: Path, name: str) -> list[int]:
    dumps = sorted(home.glob(f"{name}.*"), key=lambda dump: int(dump.suffix[1:]))
    return [int(re.findall(r"\ntotals: (\d+)", dump.read_text())[0]) for dump in dumps]


async def _instrument(worker: WorkerProcess) -> None:
    """Let Callgrind count from now on. It would have made the imports take minutes."""
    control = await asyncio.create_subprocess_exec(
        "vgdb", f"--pid={worker.process.pid}", "instrumentation", "on",
        stderr=asyncio.subprocess.DEVNULL,
    )  # fmt: skip
    if await control.wait():
        raise RuntimeError("vgdb could not reach Callgrind")


async def _begin_count(member: WorkerProcess) -> None:
    await asyncio.sleep(randbelow(500) / 1000)  # or the same timer might fall into every raise
    await member.ask("count")
    await asyncio.sleep(0.03)  # or it might handle the first message before it begins


@dataclass
class _Counting(Scenario):
    member: WorkerProcess

    async def upgrade_last(self, crowd: Crowd, version: str) -> None:
        # With a slow node, the end of the raise never arrives before the count has ended.
        await crowd.ask("arm", names=crowd.names[:1], version=version, callback_s=0.4)
        await _begin_count(self.member)
        await super().upgrade_last(crowd, version)


async def _ours(run: Run, place: StorePlace, name: str) -> None:
    async with (
        gathered(place, _OTHERS, 1, module="peerupgrade.loadtest.faults") as crowd,
        _counted(run, place.home, name) as member,
    ):
        cluster = await form(crowd, lock_ttl_s=30)  # its master sends few heartbeats
        home, is_realistic = str(place.home / cluster / name), name == "realistic"
        await member.ask(
            "start_node", store=place.url, cluster=cluster, home=home, is_realistic=is_realistic
        )
        await _instrument(member)
        for trial in run.each(run.trials(_TRIALS), f"raises of the member {name!r}"):
            await member.ask("install", version=f"1.{trial + 1}")
            (await upgrade(crowd, f"1.{trial + 1}", _Counting(member))).checked()
            await member.ask("until_counted")


async def _peer(run: Run, home: Path, name: str, where: str) -> None:
    module, names = f"benchmarks.peers.{name}_members", [f"m{at}" for at in range(_OTHERS)]
    async with workers(module, [names]) as (others,), _counted(run, home, name) as member:
        await others.ask("join", names=names, total=_OTHERS + 1, where=where, home=str(home))
        await member.ask("start_peer", name=name, where=where, home=str(home))
        await _instrument(member)
        for _ in run.each(run.trials(_TRIALS), f"raises with {name}"):
            await _begin_count(member)
            await others.ask("raise_all")
            await asyncio.sleep(0.2)  # the next request must not be counted
            await member.ask("until_counted")
