"""Time until many nodes that join together are all admitted, and the load on the store.

They join a cluster with one node, which is the master. For comparison, a loop calls the same
scripts for as many members, one after the other on one connection. There is no goal: a real
node also connects, subscribes and saves its state, which the loop does not.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import aclosing
from secrets import token_hex

from msgspec.structs import replace
from redis.asyncio import Redis

from benchmarks.crowd import gathered
from benchmarks.frame import Figures, Run, percentile
from benchmarks.rest import commands
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.store import RedisStore
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.core.messages.replies import Admitted
from peerupgrade.core.messages.requests import Admit, Init, ReadRecord
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.loadtest.crowd import PROCESSES, Crowd, begin
from peerupgrade.loadtest.store import StorePlace, store_place

ABOUT = "many nodes join together, compared to a loop that calls the same scripts"
LASTS = "about 2 min"
TAKES = ("nodes", "trials", "processes", "store")
GOALS = ()
_NODES = (10, 100, 1_000)
_TRIALS = 3
_VERSION = parse_version("1.0")


async def run(run: Run) -> Figures:
    figures = run.figures
    trials = run.trials(_TRIALS)
    for nodes in run.nodes(_NODES):
        joined, bare, asked, busy = [], [], [], []
        for _ in run.each(trials, f"{nodes} join"):
            async with store_place(run.store) as place:
                async with (
                    gathered(place, nodes + 1, run.processes(PROCESSES)) as crowd,
                    Redis.from_url(place.url) as client,
                ):
                    before = await _load(client)
                    joined.append(await _join(crowd))
                    after = await _load(client)
                asked.append((after[0] - before[0]) / nodes)
                busy.append(after[1] - before[1])
                bare.append(await _bare_loop(place, nodes))
        figures |= run.note(f"join_{nodes}", [one * 1000 for one in joined])
        figures |= run.note(f"bare_loop_{nodes}", [one * 1000 for one in bare])
        ratio = percentile(joined, 0.5) / percentile(bare, 0.5)
        figures[f"join_{nodes}_of_bare_loop"] = ratio
        figures[f"store_commands_per_node_{nodes}"] = percentile(asked, 0.5)
        figures[f"store_cpu_{nodes}_s"] = percentile(busy, 0.5)
    return figures


async def _join(crowd: Crowd) -> float:
    """Let all nodes join the first one; return the seconds until the last is admitted."""
    first = crowd.names[0]
    cluster = crowd.place.new_cluster()
    home = next(worker for worker in crowd.workers if first in worker.names)
    await begin(crowd, home, [first], cluster)
    await crowd.until(lambda: _is_master(crowd, first), "be master")
    began_s = time.monotonic()
    await asyncio.gather(
        *(
            begin(crowd, worker, [n for n in worker.names if n != first], cluster, at_once=True)
            for worker in crowd.workers
        )
    )

    async def admitted() -> bool:
        return all(at for share in await crowd.ask("admitted") for at in share)

    await asyncio.sleep(0.2)
    await crowd.until(admitted, "were admitted")
    return max(at for share in await crowd.ask("admitted") for at in share) - began_s


async def _is_master(crowd: Crowd, name: str) -> bool:
    masters = [one for share in await crowd.ask("masters") for one in share.items()]
    return any(at for one, at in masters if one == name)


async def _load(client: Redis) -> tuple[int, float]:
    """Return the number of commands from clients, and the CPU time of the store."""
    used = await client.info("cpu")
    asked = sum((await commands(client)).values())
    return asked, float(used["used_cpu_user"]) + float(used["used_cpu_sys"])


async def _bare_loop(place: StorePlace, nodes: int) -> float:
    cluster = place.new_cluster()
    link = RedisLink(parse_store_url(place.url), timeout_s=5.0, slot_key=Keys(cluster).record)
    async with aclosing(RedisStore(link, cluster, timeout_s=5.0)) as store:
        await store.call(Init(token_hex(8), 1, 0))
        asked = [_admit(f"n{number:04}") for number in range(nodes)]
        began_s = time.monotonic()
        await _ask_in_turn(store, asked)
        return time.monotonic() - began_s


async def _ask_in_turn(store: RedisStore, asked: Sequence[Admit]) -> None:
    for one in asked:
        await store.call(ReadRecord())
        reply = await store.call(replace(one, token=token_hex(16)))
        if not isinstance(reply, Admitted):
            raise RuntimeError(f"the store did not admit {one.id}: {reply}")  # noqa: TRY004


def _admit(name: str) -> Admit:
    return Admit(
        id=name, token="", earlier_tokens=(), incarnation=0, generation="", number=1,
        installed=_VERSION, lowest=parse_version("0"), lease_ms=0,
    )  # fmt: skip
