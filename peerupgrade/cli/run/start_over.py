"""The command `start-over`, which deletes the stored state of a local cluster."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import flag
from peerupgrade.cli.terminal.show import is_confirmed, print_message
from peerupgrade.core.model.names import join_names
from peerupgrade.errors import ExitCode, RefusedError
from peerupgrade.reading.texts import variable


@command("start-over")
def start_over(
    *,
    cluster: Annotated[
        str, Parameter(env_var="PEERUPGRADE_CLUSTER", help="Name of the cluster.")
    ] = "default",
    yes: Annotated[bool, flag("Do not ask for a confirmation.")] = False,
) -> int:
    """Delete a local cluster, so that its nodes can start again with any version.

    A cluster never returns to an older version by itself, so you need this command
    to repeat an experiment. Stop the nodes first. The command deletes their saved
    state and the embedded store with all shared data.

    It refuses if a node still runs or has used an external store, which it never
    touches. It does not know about nodes that have a `state_dir` of their own.

    Examples:
        peerupgrade start-over --cluster greetings --yes
    """
    from peerupgrade.runtime.connections import cluster_directory
    from peerupgrade.runtime.local_state import delete_cluster, stopped_local_cluster
    from peerupgrade.settings import check_name

    cluster = cluster or "default"
    check_name("cluster", cluster)
    for name in ("PEERUPGRADE_STORE", "PEERUPGRADE_STORE_FILE"):
        if variable(name):
            raise RefusedError(
                f"{name} names an external store, which this command never touches",
                hint="to delete a local cluster, unset that variable",
            )
    directory = cluster_directory(cluster)
    if not directory.is_dir():
        others = [entry.name for entry in directory.parent.glob("*") if entry.is_dir()]
        choice = f"; --cluster can name {join_names(others)}" if others else ""
        print_message(f"there is no local cluster {cluster!r}, so nothing was deleted{choice}")
        return ExitCode.OK
    with stopped_local_cluster(directory) as nodes:
        what = f"cluster {cluster!r} with its shared data (nodes: {join_names(nodes) or 'none'})"
        if not (yes or is_confirmed(f"Delete {what}?")):
            print_message("nothing was deleted")
            return ExitCode.FAILURE
        delete_cluster(directory)
    print_message(f"deleted {what}; the next node that starts creates a new one")
    return ExitCode.OK
