"""Runs one command of the simulator: `python -m tests.sim sim` or `python -m tests.sim explore`."""

import sys

from cyclopts import App

from peerupgrade.errors import ExitCode, PeerUpgradeError
from tests.sim.commands.explore import explore
from tests.sim.commands.sim import sim


def main(name: str, *words: str) -> int:
    """Run the command `name` with these arguments, and return its exit code."""
    app = App(
        name=f"scripts/{name}",
        default_command=sim if name == "sim" else explore,
        version_flags=(),
        result_action="return_value",
        suppress_keyboard_interrupt=False,
    )
    try:
        return int(app(words) or ExitCode.OK)
    except PeerUpgradeError as error:
        sys.stderr.write(f"scripts/{name}: {error}\n")
        return error.exit_code
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
