"""The command `start-over`, which deletes the stored state of a local cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from peerupgrade.base.reading.texts import variable
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import flag, option
from peerupgrade.cli.terminal.show import is_confirmed, print_message
from peerupgrade.core.model.names import join_names
from peerupgrade.errors import ExitCode, RefusedError


@command("start-over")
def start_over(
    *,
    cluster: Annotated[
        str,
        option(
            "Name of the cluster.",
            "that of the settings, else default",
            env_var="PEERUPGRADE_CLUSTER",
        ),
    ] = "",
    config: Annotated[
        str | None,
        option(
            "TOML file with the settings of a node.",
            "PEERUPGRADE_CONFIG, else ./peerupgrade.toml if it exists",
        ),
    ] = None,
    yes: Annotated[bool, flag("Do not ask for a confirmation.")] = False,
) -> int:
    """Delete a local cluster, so that its nodes can start again with any version.

    A cluster never returns to an older version by itself, so you need this command
    to repeat an experiment. Stop the nodes first. The command deletes their saved
    state and the embedded store with all shared data.

    Unless you name a cluster, it finds the cluster in the settings, as `node` does.

    It refuses if a node still runs or has used an external store, which it never
    touches. It does not delete a `state_dir` outside of the cluster's directory.

    Examples:
        peerupgrade start-over --cluster greetings --yes
        peerupgrade start-over --config node.toml
    """
    from peerupgrade.runtime.resources.connections import cluster_directory
    from peerupgrade.runtime.resources.local_state import delete_cluster, stopped_local_cluster
    from peerupgrade.settings import check_name

    for name in ("PEERUPGRADE_STORE", "PEERUPGRADE_STORE_FILE"):
        if variable(name):
            raise RefusedError(
                f"{name} names an external store, which this command never touches",
                hint="to delete a local cluster, unset that variable",
            )
    if config or not cluster:
        cluster = _configured_cluster(cluster, config)
    check_name("cluster", cluster)
    directory = cluster_directory(cluster)
    if not directory.is_dir():
        others = [entry.name for entry in directory.parent.glob("*") if entry.is_dir()]
        choice = f"; with --cluster, choose from: {join_names(others)}" if others else ""
        print_message(f"there is no local cluster {cluster!r}, so nothing was deleted{choice}")
        return ExitCode.OK
    if not yes:
        with stopped_local_cluster(directory) as nodes:
            question = f"Delete {_describe(directory, nodes)}?"
        if not is_confirmed(question):
            print_message("nothing was deleted")
            return ExitCode.FAILURE
    with stopped_local_cluster(directory) as nodes:  # a node may have started during the question
        delete_cluster(directory)
    print_message(
        f"deleted {_describe(directory, nodes)}; the next node that starts creates a new one"
    )
    return ExitCode.OK


def _configured_cluster(given: str, file: str | None) -> str:
    """Return the name of the cluster that `node` would join with these options.

    Raises:
        ConfigError: The settings cannot be read.
        RefusedError: That cluster is kept elsewhere, so a local one of its name is another cluster.
    """
    from peerupgrade.agent.config.configuration import read_configuration
    from peerupgrade.runtime.resources.connections import cluster_directory

    settings = read_configuration({"cluster": given}, file)
    cluster: str = settings.value("cluster")
    if settings.value("store"):
        raise RefusedError(
            f"the settings give cluster {cluster!r} an external store, which this command never"
            " touches",
            hint="to delete a local cluster, name it: peerupgrade start-over --cluster NAME",
        )
    if state_dir := settings.value("state_dir"):
        own = Path(state_dir).resolve()
        if not own.is_relative_to(cluster_directory(cluster).resolve()):
            raise RefusedError(
                f"the settings keep cluster {cluster!r} in the state_dir {own}, which may hold"
                " other files, so nothing was deleted",
                hint="stop the node, and remove that directory yourself",
            )
    return cluster


def _describe(directory: Path, nodes: list[str]) -> str:
    names = join_names(nodes) or "none"
    return f"cluster {directory.name!r} with its shared data (nodes: {names}) in {directory}"
