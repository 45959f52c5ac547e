"""A program that writes and checks records without a pause, by the public library alone.

    {"do": "install", "version": "2.0"}
    {"do": "wait"}    until it has written each of its records once more
    {"do": "stop"}

Each program counts in records of its own. It fails if one of them is not what it has last written,
or if the count of another program falls. Every version stores a count in another form.
"""

import asyncio
import json
import os
import sys
from itertools import count

import peerupgrade

NAMES, SLOTS, NEWEST = "abc", 5, 6


def say(**what):
    print(json.dumps(what), flush=True)


def with_counts(node):
    """Declare the collection. The version N.0 stores a count as {"N": count}."""
    counts = node.collection("counts")
    counts.format("1.0")
    for number in range(2, NEWEST + 1):
        old, new = str(number - 1), str(number)
        counts.format(
            f"{number}.0",
            upgrade=lambda value, old=old, new=new: {new: value[old]},
            downgrade=lambda value, old=old, new=new: {old: value[new]},
        )
    return counts


def value_of(number):
    return {str(NEWEST): number}


class Writer:
    def __init__(self, node, written):
        self.name, self.counts = node.settings.name, with_counts(node)
        self.written, self.seen, self.goes_on = written, {}, True
        self.round_ended = asyncio.Event()

    async def write(self):
        for number in count(self.written + 1):
            for slot in range(SLOTS):
                await self.check(slot)
                await self.counts.put(f"{self.name} {slot}", value_of(number))
                await asyncio.sleep(0.005)
            self.written = number
            self.round_ended.set()
            if not self.goes_on:
                return

    async def check(self, slot):
        for name in NAMES:
            record = await self.counts.get(key := f"{name} {slot}")
            found = record.value[str(NEWEST)] if record else 0
            assert found >= self.seen.get(key, 0), key
            assert name != self.name or found == self.written, key
            self.seen[key] = found

    async def obey(self, node):
        while self.goes_on:
            command = json.loads(await asyncio.to_thread(sys.stdin.readline))
            if command["do"] == "install":
                node.installed_changed(command["version"])
            elif command["do"] == "wait":
                for _ in range(2):  # the first round has begun before this command
                    self.round_ended.clear()
                    await self.round_ended.wait()
                say(written=self.written)
            else:
                self.goes_on = False


async def main():
    settings = json.loads(os.environ["WORKER_SETTINGS"])
    written = settings.pop("written")
    node = peerupgrade.Node(peerupgrade.Settings(**settings))
    writer = Writer(node, written)
    async with node:
        say(ready=peerupgrade.__version__, url=await node.serve())
        try:
            await asyncio.gather(writer.write(), writer.obey(node))
        except Exception as error:  # noqa: BLE001 - a thread reads the input, so no exit is tidy
            print(repr(error), file=sys.stderr, flush=True)
            os._exit(1)
    say(stopped=writer.written)


if __name__ == "__main__":
    asyncio.run(main())
