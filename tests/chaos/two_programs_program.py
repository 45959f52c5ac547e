"""The programs of `two_programs`: each has a job that ticks, and slow hooks for its release."""

import asyncio
import json
import logging
import sys
from itertools import count

import peerupgrade
from tests.chaos.jobs import TICK_S
from tests.chaos.journal import Journal


def register(node, journal, program, hook_s):
    runs = count(1)

    async def job(epoch):
        tick = {"job": program, "epoch": epoch, "run": next(runs)}
        try:
            while True:
                journal.write("tick", **tick)
                await asyncio.sleep(TICK_S)
        finally:
            await asyncio.sleep(4 * TICK_S)  # the next node must wait for the cleanup, too
            journal.write("tick", **tick)

    job.__qualname__ = program
    node.while_master(job)
    for phase in ("before", "migration") if hook_s else ():

        async def hook(context, phase=phase):
            for second in range(context.checkpoint or 0, hook_s):
                await asyncio.sleep(1)
                await context.save(second + 1)
            journal.write("hook done", hook=f"{phase} {context.version} {program}")

        getattr(node, phase)(node.settings.installed, name=program)(hook)


async def main(settings, journal, program, hook_s):
    node = peerupgrade.Node(settings)
    register(node, journal, program, hook_s)
    with journal.noting_stalls():
        async with node:
            print(json.dumps({"release": peerupgrade.__version__}), flush=True)
            await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    given = json.loads(sys.argv[1])
    own = peerupgrade.Settings(**given["settings"])
    notes = Journal(given["journal"], node=own.name, start=given["start"])
    asyncio.run(main(own, notes, given["program"], given["hook_s"]))
