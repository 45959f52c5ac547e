"""Plays a transcript, and returns it with the screens that its commands print now.

A transcript is a text file with these lines:

    # A comment.
    nodes n1 n2 n3 at 1.0     something happens; the methods of `Story` are all that can
    $ upgrade start 2.0       a command of peerupgrade, followed by
      its standard output
    ! its standard error
    = exit 5, after 12s       its exit code unless that is 0, and its time if it has waited

Write only the first three kinds. `scripts/test tests/transcripts --rewrite` adds the others.

A story begins on Monday, 2030-01-07, at 09:00 UTC, and knows the releases in `VERSIONS`. The
operator is ann, on the first node. Each command and each event begins at a whole second.
"""

import math
import re
import shlex
from dataclasses import replace
from pathlib import Path

from peerupgrade.api.discovery import publish, withdraw
from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.model.rollout import TurnStep
from tests.sim.agenda import Agenda
from tests.sim.releases.programs import Flaw
from tests.transcripts.cluster import VERSIONS, VISITOR, Cluster, Kind
from tests.transcripts.terminal import STDERR, STDOUT, TOKEN, run_command

_RESULT = "= "
_FIRST_PORT = 8001
_START_S = 15.0  # for new nodes to join, and to become healthy
_UNITS_S = {"s": 1, "m": 60, "h": 3600}
_EVENTS = []


def _event(pattern):
    """Decorator: call a method of `Story` for each line that matches, with the match's groups."""

    def register(method):
        _EVENTS.append((re.compile(pattern), method))
        return method

    return register


class Story:
    """The clusters of a transcript, and what can happen to them."""

    def __init__(self):
        self._agenda = Agenda()
        self._clusters = {}
        self._cluster_name = "shop"
        self._listeners = []  # the cluster and the name of the node at each port
        self._user, self._host = "ann", ""

    @property
    def _cluster(self):
        return self._clusters[self._cluster_name]

    def _machines(self, names):
        return [self._cluster.machines[name] for name in names.split()]

    def _pass(self, duration_s):
        self._agenda.run_until(self._agenda.now_s + duration_s)

    def _next_second(self):
        self._agenda.run_until(math.floor(self._agenda.now_s) + 1.0)

    def _url(self, cluster, name):
        return f"http://127.0.0.1:{_FIRST_PORT + self._listeners.index((cluster, name))}"

    def _view_at(self, port):
        cluster, name = dict(enumerate(self._listeners, _FIRST_PORT)).get(port, (None, ""))
        machine = cluster and cluster.machines[name]
        return cluster.view(machine) if machine and machine.node else None

    def command(self, text):
        """Run a command, and return the lines that follow it in the transcript."""
        cluster, began_s = self._cluster, self._agenda.now_s
        local = VISITOR if cluster.kind is Kind.CONTAINERS else self._host
        file = publish(cluster.name, local, self._url(cluster, local), TOKEN)
        login = f"{self._user}@{self._host}"
        code, lines = run_command(shlex.split(text), self._agenda, self._view_at, login)
        withdraw(file)
        took_s = round(self._agenda.now_s - began_s)
        result = [f"exit {code}"] * bool(code) + [f"after {took_s}s"] * bool(took_s)
        self._next_second()
        while lines and not lines[-1]:  # it could not be told from an empty line of the author
            lines.pop()
        return [*lines, _RESULT + ", ".join(result)] if result else lines

    def happen(self, line):
        """Let the event of a line happen."""
        for pattern, method in _EVENTS:
            if match := pattern.fullmatch(line):
                method(self, *match.groups())
                return
        known = "\n".join(pattern.pattern for pattern, _ in _EVENTS)
        raise ValueError(f"{line!r} is neither a command nor one of these events:\n{known}")

    # --- time, and the operator -------------------------------------------------------------------

    @_event(r"run (\d+)([smh])")
    def _run(self, count, unit):
        self._pass(int(count) * _UNITS_S[unit])

    @_event(r"in (\d+)([smh]) (.+)")
    def _later(self, count, unit, line):
        """The event happens while a later command waits. It must take no time itself."""
        self._agenda.after(int(count) * _UNITS_S[unit], lambda: self.happen(line))

    @_event(r"login (\w+)@(\w+)")
    def _login(self, user, host):
        """Commands ask the node on this host. Containers are asked through their store."""
        self._user, self._host = user, host

    # --- clusters ---------------------------------------------------------------------------------

    @_event(r"cluster (\w+)")
    def _choose_cluster(self, name):
        """The following lines concern this cluster, instead of the cluster `shop`."""
        self._cluster_name = name
        if name in self._clusters:
            self._host = next(iter(self._cluster.machines))

    @_event(r"(nodes|containers|programs) ([\w ]+) at (\S+)(?: without (.+))?")
    def _join(self, kind, names, version, lacking):
        """All members of a cluster are of one `Kind`."""
        lacks = set(lacking.split(" or ")) if lacking else set()
        assert lacks <= {"an install step", "a version probe", "`run`"}
        installs, asks_version = "an install step" not in lacks, "a version probe" not in lacks
        names, name = names.split(), self._cluster_name
        if name not in self._clusters:
            self._clusters[name] = Cluster(
                name, Kind(kind), len(names), self._agenda, runs="`run`" not in lacks
            )
            self._host = "desk" if kind == Kind.CONTAINERS else names[0]
            names += [VISITOR] * (kind == Kind.CONTAINERS)
        assert self._cluster.kind == kind
        began_s = self._agenda.now_s
        for node in names:
            self._listeners.append((self._cluster, node))
            self._cluster.join(node, version, installs=installs, asks_version=asks_version)
            self._pass(0.1)
        self._agenda.run_until(began_s + _START_S)

    @_event(r"fleet ([\w ]+) with soak_s = (\d+)")
    def _write_fleet(self, names, soak_s):
        """Write `fleet.toml`."""
        text = f"soak_s = {soak_s}\n"
        for cluster in map(self._clusters.get, names.split()):
            servers = [self._url(cluster, name) for name in cluster.machines]
            text += f"[[clusters]]\nname = '{cluster.name}'\nservers = {servers}\n"
            text += "token_file = 'token'\n"
        Path("fleet.toml").write_text(text)
        Path("token").write_text(TOKEN)

    @_event(r"release (\S+) (.+)")
    def _release(self, version, flaw):
        """The words after the version are those of a `Flaw`. They apply to agents."""
        self._cluster.programs.flaws[VERSIONS.index(version)] = Flaw(flaw)

    @_event("the programs stop writing")
    def _stop_writing(self):
        """Otherwise they replace the old records before a conversion gets to them."""
        self._cluster.config = replace(self._cluster.config, writes=False)

    @_event("the store stops")
    def _stop_store(self):
        self._cluster.store.up, self._cluster.down_since_s = False, self._agenda.now_s

    @_event("the store starts")
    def _start_store(self):
        self._cluster.store.restart()
        self._cluster.network.resubscribe(*self._cluster.machines.values())

    # --- machines ---------------------------------------------------------------------------------

    @_event(r"kill ([\w ]+)")
    def _kill(self, names):
        for machine in self._machines(names):
            self._cluster.kill(machine)

    @_event(r'stop ([\w ]+?)(?: with on_stop = "(stay|leave)")?')
    def _stop(self, names, on_stop):
        for machine in self._machines(names):
            self._cluster.feed(machine, Stop(on_stop != "stay", is_expected_back=not on_stop))

    @_event(r"start ([\w ]+)")
    def _start(self, names):
        for machine in self._machines(names):
            self._cluster.revive(machine)

    @_event(r"install (\S+) on ([\w ]+)")
    def _install(self, version, names):
        """Another tool installs the release, and restarts one node after the other."""
        for machine in self._machines(names):
            self._stop(machine.name, None)
            self._pass(1.0)
            self._cluster.install_by_hand(machine, version)
            self._pass(5.0)

    @_event(r"probes fail on ([\w ]+)")
    def _fail_probes(self, names):
        for machine in self._machines(names):
            machine.unhealthy = True

    @_event(r"conversions fail on ([\w ]+)")
    def _fail_conversions(self, names):
        for machine in self._machines(names):
            machine.codec_fails = True

    @_event(r"the (\w+) step fails on ([\w ]+)")
    def _fail_step(self, step, names):
        self._cluster.failing_steps |= dict.fromkeys(names.split(), TurnStep(step))

    @_event(r"repair ([\w ]+)")
    def _repair(self, names):
        """Probes, conversions and steps work again."""
        for machine in self._machines(names):
            machine.unhealthy = machine.codec_fails = False
            self._cluster.failing_steps.pop(machine.name, None)


def play(transcript):
    """Return a transcript with the present screens in place of those that it has."""
    story, played = Story(), []
    for line in _without_screens(transcript):
        played.append(line)
        try:
            if line.startswith("$ "):
                played += story.command(line.removeprefix("$ "))
            elif line and not line.startswith("#"):
                story.happen(line)
        except Exception as error:
            error.add_note(f"The line of the transcript is {line!r}.")
            raise
    return "".join(f"{line}\n" for line in played)


def _without_screens(transcript):
    """Return the lines that the author has written. An empty line may be part of a screen, too."""
    kept = []
    for line in transcript.splitlines():
        if line.startswith((STDOUT, STDERR.rstrip(), _RESULT)):
            while kept and not kept[-1]:
                kept.pop()
        else:
            kept.append(line)
    return kept
