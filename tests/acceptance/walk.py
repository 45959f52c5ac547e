"""Real nodes in this process, and an operator who follows the remedies of their blockers."""

import shlex

from peerupgrade.errors import ExitCode
from tests.runtime.collections.conftest import Cluster

WALKED = set()


def walks(*codes):
    """Note the codes that a test causes. Together the tests must cause all."""
    WALKED.update(codes)
    return lambda test: test


class Walk(Cluster):
    """Nodes, and an operator who follows the remedies of their blockers."""

    def __init__(self, server, directory, agents):
        super().__init__(server, directory)
        self.agents = agents

    async def start(self, name, installed="1.0", register=None, **changes):
        """Start a node without waiting until it operates."""
        node = self.make(name, installed, register, **changes)
        await node.start()
        await node.serve()
        return node

    async def form(self, *names, register=None, installed="1.0", **changes):
        for name in names:
            await self.start(name, installed, register, bootstrap_expect=len(names), **changes)
        for name in names:
            await self.nodes[name].wait_operating()

    async def again(self, name, installed, register=None, **changes):
        """Stop a node in order, and start it with another version."""
        await self.stop(name)
        return await self.start(name, installed, register, **changes)

    async def why(self, asked=None):
        """Return the blockers of a node. Default: the first node."""
        node = self.nodes[asked] if asked else next(iter(self.nodes.values()))
        return {(one.code, one.subject): one for one in (await node.operations.report()).blockers}

    async def blocked(self, code, subject, *remedy, asked=None):
        """Wait for a blocker whose remedy contains these words, and return it."""
        found = {}

        async def named():
            nonlocal found
            found = await self.why(asked)
            blocker = found.get((code, subject))
            return blocker is not None and all(words in blocker.remedy for words in remedy)

        try:
            await self.until(named)
        except TimeoutError:
            raise AssertionError(f"{code} {subject!r} {remedy} is not in {found}") from None
        return found[code, subject]

    async def freed(self, code, subject="", asked=None):
        """Wait until a blocker is gone."""

        async def gone():
            return (code, subject) not in await self.why(asked)

        try:
            await self.until(gone)
        except TimeoutError:
            raise AssertionError(f"{code} {subject!r} stays: {await self.why(asked)}") from None

    async def confirmed(self, name):
        """Wait until the store knows that a new member operates. Its blocker may appear late."""

        async def is_known():
            member = (await self.nodes[name].operations.report()).snapshot.members.get(name)
            return member is not None and member.operating is not None

        await self.until(is_known)
        await self.freed("not_confirmed", name)

    async def command(self, *words):
        (name, *_) = self.nodes
        code, _, said = await self.agents.ask(name, *words)
        if code == ExitCode.UNAVAILABLE:  # the server was away a moment ago: as it says, once more
            code, _, said = await self.agents.ask(name, *words)
        assert code == ExitCode.OK, said

    async def has_master(self):
        record = await self.record()
        return record is not None and record.master != ""

    async def exclude(self, name):
        await self.command("exclude", name, "--confirm-stopped", "--reason", "gone for good")

    async def obey(self, code, subject="", *, command):
        """Run a command from a remedy, and wait until the blocker is gone."""
        await self.blocked(code, subject, command)
        confirmation = ("--yes",) if command.startswith("rollback") else ()  # there is no terminal
        await self.command(*shlex.split(command), *confirmation)
        await self.freed(code, subject)
