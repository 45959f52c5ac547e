"""The demonstration: `demo`."""

from __future__ import annotations

import asyncio
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import AsJson, flag
from peerupgrade.errors import ConfigError

_COUNT = Number(gte=1, lte=50)


@command("demo", prints="demo.result:DemoReport")
def demo(
    *,
    nodes: Annotated[int, Parameter(validator=_COUNT, help="Number of nodes.")] = 5,
    json: AsJson = False,
    kill_master: Annotated[bool, flag("Kill the master halfway.")] = False,
    keep: Annotated[bool, flag("Keep the cluster running until interrupted.")] = False,
    manual: Annotated[bool, flag("Replace the software from outside, node by node.")] = False,
) -> int:
    """Upgrade a small cluster on this machine, node by node, and show what happens.

    The cluster upgrades itself, as with `upgrade start`. With --manual the software
    is replaced from outside, and the cluster follows. With --nodes 1 there is no load
    balancer: the new release starts beside the old one, and takes over its port.

    Examples:
        peerupgrade demo --nodes 7 --kill-master
    """
    from peerupgrade.demo.scenario import DemoOptions, run_demo

    if nodes == 1 and (kill_master or manual):
        raise ConfigError("--kill-master and --manual need several nodes", hint="give --nodes 2")
    return asyncio.run(run_demo(DemoOptions(nodes, json, kill_master, keep, manual)))
