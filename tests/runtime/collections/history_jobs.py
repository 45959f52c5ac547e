"""The job queue of a generated history, with a dictionary as the reference.

A job is lost if the workers return to a release that is older than the job, or if the data version
promises that no older job is left while one is. Only the first may happen, and only to jobs that
the plan of the downgrade and `why` have counted.
"""

import asyncio
import re
from contextlib import suppress
from random import Random

from peerupgrade.api.routes import HANDLERS, Handlers
from peerupgrade.api.structs.base import NoParameters
from peerupgrade.api.structs.requests import PlanDowngrade
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.integrations.backlog import KEY, VERSION, Backlog, headers_of_new_job

_OLD_JOB_TAKES_S = 1.0  # long enough for an upgrade that does not wait to end first


class Jobs:
    def __init__(self, seed, story, is_used):
        self._rng, self._story, self._is_used = Random(seed), story, is_used
        self._open = {}  # key -> the number of the release that its sender behaved as
        self._backlogs = {}  # by node
        self._old_since_s = None

    def declare(self, node, release):
        if self._is_used:
            self._backlogs[node] = backlog = Backlog(node, ttl_s=0)
            for number in release.formats[1:]:  # jobs carry prices, so they change with them
                backlog.drain_before(f"{number}.0")

    async def send(self, node):
        for _ in range(self._rng.randrange(4) if self._is_used else 0):
            headers = await headers_of_new_job(node, self._backlogs[node])
            self._open[headers[KEY]] = _number(headers[VERSION])

    async def work(self, node, record):
        """Finish the jobs that an upgrade waits for, slowly. All others stay in the queue."""
        now_s, acting = asyncio.get_running_loop().time(), _number(record.acting)
        old = [key for key, number in self._open.items() if number < acting]
        if not old or record.data == record.acting:
            self._old_since_s = None
        elif self._old_since_s is None:
            self._old_since_s = now_s
        elif now_s > self._old_since_s + _OLD_JOB_TAKES_S:
            with suppress(PeerUpgradeError):
                for key in old:
                    await node.collection("jobs").delete(key)
                    del self._open[key]

    async def follow_restore(self, node):
        """Take over the jobs of the backup, because the queue is on the store's server."""
        if self._is_used:
            jobs = node.collection("jobs").scan()
            self._open = {job.key: _number(job.value) async for job in jobs}

    def check_drained(self, earlier, release):
        drained = max((one for one in release.formats[1:] if one > earlier.number), default=0)
        left = [number for number in self._open.values() if number < drained]
        assert not left, f"the upgrade to {drained}.0 has not waited for jobs of {left}"

    def check_refusal(self, refusal, version, migrated):
        has_migrated = any(_number(one) > _number(version) for one in migrated)
        assert has_migrated or "hooks" not in refusal.message, "a drain forbids the downgrade"

    async def hand_to_older_workers(self, node, version):
        """Lose the newer jobs, once the cluster has gone back to `version`."""
        lost = [key for key, number in self._open.items() if number > _number(version)]
        if not self._is_used:
            return
        handlers = Handlers(node.operations)
        plan = await HANDLERS["plan_downgrade"](handlers, PlanDowngrade(version=version))
        why = await HANDLERS["why"](handlers, NoParameters())
        self._story.append(f"  {len(lost)} newer jobs are open")
        for texts in (plan.warnings, [warning.text for warning in why.warnings]):
            named = sum(map(int, re.findall(r"(\d+) open jobs?", " ".join(texts))))
            assert named == len(lost), f"{len(lost)} jobs are lost, but {named} were named"
        for key in lost:
            await self._backlogs[node].remove({KEY: key})
            del self._open[key]


def _number(version):
    return int(str(version).partition(".")[0])
