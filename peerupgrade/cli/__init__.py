"""The command line.

Data goes to stdout, messages to stderr. Heavy libraries are only imported by the commands that need
them, so that `--help` is fast.
"""

from __future__ import annotations

import atexit
import errno
import gc
import os
import re
import sys
from collections.abc import Sequence
from contextvars import ContextVar
from itertools import takewhile
from typing import TYPE_CHECKING, Any, get_args

from peerupgrade.adapters.posix import IS_POSIX, unsupported
from peerupgrade.adapters.stdout import buffer_stdout, outlast_readers
from peerupgrade.base.reading.guesses import known_by_other_word
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.cli.terminal.remedies import keep_options, pasteable
from peerupgrade.core.model.names import escape_control_characters
from peerupgrade.errors import OUT_OF_FILES, ConfigError, DiskError, ExitCode, PeerUpgradeError

if TYPE_CHECKING:
    from cyclopts import App, CycloptsError, Token

_HELP = """Upgrade a cluster node by node. All nodes operate at the lowest version that is
installed anywhere, and switch to the new one once the last node has it.

Watch an upgrade:

    peerupgrade demo

Or run a node, and ask from another terminal how its cluster is doing:

    peerupgrade node --name n1 --installed 1.0
    peerupgrade status
    peerupgrade why
"""

# Commands that people guess in an emergency, and the real ones to suggest.
_MEANT = {
    "clean": "start-over",
    "help": "--help, or guide",
    "log": "upgrade logs",
    "reset": "start-over",
    "rollout": "upgrade start, or upgrade status",
    "undo": "rollback",
    "upgrade cancel": "upgrade abort",
    "upgrade revert": "rollback",
    "upgrade rollback": "rollback",
    "upgrade stop": "upgrade pause, or upgrade abort",
    "upgrade undo": "rollback",
    "version": "--version, or status for the cluster's version",
}
# What to do in place of `--dry-run`, for each command that has a preview.
_PREVIEWS = {
    "upgrade start": "`peerupgrade upgrade plan` takes the same options, and changes nothing",
    "downgrade start": "`peerupgrade downgrade plan` shows what it would do",
    "rollback": "Without --yes, it shows what it would do, and on a terminal it asks first",
    "node": "--check tests the settings, and starts nothing",
}
_SKIP, _BETWEEN = "--skip", "\0"  # no argument of a process can contain a NUL
# The whole command line, because the parser shows `_to_value` only one argument.
_WORDS = ContextVar[Sequence[str]]("words", default=())
_DISK_FULL = (errno.ENOSPC, errno.EDQUOT)
EXIT_CODES = {code: code.meaning for code in ExitCode}


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command in `argv` or in the arguments of the process, and return its exit code."""
    words = list(sys.argv[1:] if argv is None else argv)
    if words[:1] != ["node"]:  # an agent looks after its own log, and that of its program
        outlast_readers()
    buffer_stdout()
    keep_options({})
    _WORDS.set(words)
    _before_imports(words, is_own_process=argv is None)
    try:
        from cyclopts import CycloptsError
    except ModuleNotFoundError as error:
        hint = "activate the environment of peerupgrade, or install it with its dependencies"
        return _report_error(ConfigError(f"{sys.executable} lacks {error.name}", hint=hint))

    try:
        _check_version_option(words)
        result = _run(words)
        if sys.stdout is not None:
            sys.stdout.flush()
    except CycloptsError as error:
        command = " ".join(("peerupgrade", *(error.command_chain or ())))
        text = _message(error)
        text += "" if text.endswith(("?", "...")) else "."
        return _report_error(ConfigError(f"{text} See: {command} --help"))
    except PeerUpgradeError as error:
        return _report_error(error)
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    except BrokenPipeError:  # the reader of an agent's output has closed the pipe
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return ExitCode.FAILURE
    except OSError as error:
        if error.errno not in _DISK_FULL:
            return _report_bug(error)
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Python flushes it again
        return _report_error(DiskError(str(error), hint="free disk space, then try again"))
    except Exception as error:  # noqa: BLE001 - the last resort: one line instead of a traceback
        return _report_bug(error)
    return int(result) if isinstance(result, int) else ExitCode.OK


def _run(words: list[str]) -> Any:
    from peerupgrade.cli.commands import HELP_ALL, command_in

    options, command = list(takewhile(lambda word: word != "--", words)), command_in(words)
    if HELP_ALL in options:
        words[options.index(HELP_ALL)] = "--help"
    elif command is not None and command.common and {"--help", "-h"}.intersection(options):
        from peerupgrade.cli.short_help import print_short_help

        return print_short_help(_app, command)
    return _app()(_with_one_skip(words), exit_on_error=False, print_error=False)


def _before_imports(words: Sequence[str], *, is_own_process: bool) -> None:
    """Prepare the process for the imports, which take most of a command's time."""
    if words[:1] == ["node"] and IS_POSIX:
        from peerupgrade.agent.program.signals import hold_requests

        hold_requests()
    elif is_own_process:  # modules stay until the end, so collections would scan them in vain
        gc.set_threshold(20_000)
        atexit.register(gc.freeze)


def _check_version_option(words: Sequence[str]) -> None:
    """Raise `ConfigError` for `COMMAND --version 1.0`, where cyclopts would print our version."""
    words = list(takewhile(lambda word: word != "--", words))
    if "--help" in words or "-h" in words:
        return
    for at, word in enumerate(words[1:], 1):
        option, equals, version = word.partition("=")
        version = version if equals else "".join(words[at + 1 : at + 2])
        if option == "--version" and version and not version.startswith("-"):
            command = " ".join(takewhile(lambda word: not word.startswith("-"), words))
            hint = f"if the command takes a version, give it without an option: {command} {version}"
            if command == "node":
                hint = f"give the release of your program as --installed {version}"
            raise ConfigError("--version only prints the version of peerupgrade itself", hint=hint)


def _with_one_skip(words: Sequence[str]) -> list[str]:
    """Merge all `--skip` options into one argument, which `_to_value` splits again.

    A command can skip thousands of nodes, and cyclopts would be slow: for each option, it looks at
    all later words.
    """
    kept, names, first, at = list[str](), list[str](), 0, 0
    while at < len(words) and words[at] != "--":
        option, equals, name = words[at].partition("=")
        if not equals and at + 1 < len(words):
            name = words[at + 1]
        if option == _SKIP and name and not name.startswith("-"):
            first = first if names else len(kept)
            names.append(name)
            at += 1 if equals else 2
        else:
            kept.append(words[at])
            at += 1
    joined = [_SKIP, _BETWEEN.join(names)] if names else []
    return [*kept[:first], *joined, *kept[first:], *words[at:]]


def _app(help_formatter: Any = None) -> App:
    from cyclopts import App, Group, Parameter

    from peerupgrade.cli.commands import add_commands

    codes = "\n".join(f"  {code.value:>3}  {text}" for code, text in EXIT_CODES.items())
    app = App(
        name="peerupgrade",
        help=_HELP,
        help_epilogue=f"Exit codes:\n\n{codes}\n\nPEERUPGRADE_DEBUG=1 shows tracebacks.",
        help_format="plaintext",
        help_formatter=help_formatter,
        group_parameters=Group("Options", sort_key=0),
        version=_version,
        default_parameter=Parameter(converter=_to_value),
        result_action="return_value",
        suppress_keyboard_interrupt=False,
    )
    add_commands(app)
    app.register_install_completion_command(
        help="Install completion for the current shell (bash, zsh or fish)."
    )
    about = Group.create_ordered("About")
    for option in ("--help", "--version", "--install-completion"):
        app[option].group = about
    return app


def _message(error: CycloptsError) -> str:
    from cyclopts import CoercionError, MissingArgumentError, UnknownCommandError
    from cyclopts.exceptions import UnknownOptionError, UnusedCliTokensError

    from peerupgrade.cli.commands import ending_with

    if isinstance(error, UnusedCliTokensError) and error.unused_tokens:
        return f"too many arguments: {' '.join(error.unused_tokens)}"
    if isinstance(error, UnknownCommandError) and error.unused_tokens:
        words = " ".join((*(error.command_chain or ()), error.unused_tokens[0]))
        if meant := _MEANT.get(words) or ", or ".join(ending_with(error.unused_tokens[0])):
            return f'there is no command "{words}": did you mean {meant}?'
    if isinstance(error, UnknownOptionError):
        option = (error.token.keyword or error.token.value).partition("=")[0]
        names = [name for one in error.argument_collection for name in one.names]
        if meant := known_by_other_word(option, names):
            return f"Unknown option: {option}. Did you mean {meant}?"
        preview = _PREVIEWS.get(" ".join(error.command_chain or ()))
        if option == "--dry-run" and preview:
            return f"Unknown option: {option}. {preview}"
    if isinstance(error, CoercionError) and error.target_type is float and error.token is not None:
        return f"{error.token.keyword} is {error.token.value!r}, not a number"
    # If the option was given without its value, or is misspelt, the parser's own message is better.
    is_missing = isinstance(error, MissingArgumentError) and error.keyword is None
    if is_missing and error.argument is not None and not error.unused_tokens:
        return f"{error.argument.name} is required"
    text = " ".join(str(error).split())
    return text if text.endswith("...") else text.removesuffix(".")


def _version() -> str:
    from importlib.metadata import version

    return version("peerupgrade")


def _debugging() -> bool:
    return os.environ.get("PEERUPGRADE_DEBUG", "") not in ("", "0")


def _to_value(kind: Any, tokens: Sequence[Token]) -> Any:
    """Convert the words of a command-line argument to the type `kind`, and return the value.

    A value such as 4.5 is refused for an integer, because the parser, cyclopts, would round it.
    """
    from cyclopts import convert

    from peerupgrade.base.reading.texts import visible_variable
    from peerupgrade.cli.options.empty import check_not_empty

    for token in tokens:
        if token.source == "cli":
            check_not_empty(_WORDS.get(), token.keyword, token.value)
    tokens = [
        token.evolve(value=visible_variable(token.keyword))
        if token.keyword and token.source == "env"
        else token
        for token in tokens
    ]
    if any(token.keyword == _SKIP for token in tokens):
        tokens = [
            token.evolve(value=name) for token in tokens for name in token.value.split(_BETWEEN)
        ]
    numbers = tokens if int in (kind, *get_args(kind)) else ()
    for token in numbers:
        if re.fullmatch("[+-]?[0-9]+", token.value) is None:
            given = (
                f"{token.keyword} is {token.value!r}, " if token.keyword else f"{token.value!r} is "
            )
            raise ConfigError(f"{given}not a whole number")
    return convert(kind, tokens)


def _print_traceback(error: Exception) -> None:
    import traceback

    print(masked("".join(traceback.format_exception(error))), end="", file=sys.stderr)


def _one_line(text: str) -> str:
    """Join the lines of a text. Other spaces stay, because a quoted name may contain them."""
    return escape_control_characters(" ".join(filter(None, map(str.strip, text.splitlines()))))


def _report_error(error: PeerUpgradeError) -> int:
    if _debugging():
        _print_traceback(error)
    print(f"peerupgrade: {pasteable(_one_line(str(error)))}", file=sys.stderr)
    for note in getattr(error, "__notes__", ()):
        print(*map(escape_control_characters, masked(note).split("\n")), sep="\n", file=sys.stderr)
    return error.exit_code


def _report_bug(error: Exception) -> int:
    if isinstance(error, OSError) and error.errno in OUT_OF_FILES:
        return _report_error(ConfigError(str(error)))
    if _debugging():
        _print_traceback(error)
    if not IS_POSIX:  # the command has probably used something that Windows lacks
        return _report_error(unsupported("this command"))
    text = _one_line(masked(f"{type(error).__name__}: {error}"))
    print(
        f"peerupgrade: internal error, please report this bug: {text};"
        " PEERUPGRADE_DEBUG=1 shows the traceback",
        file=sys.stderr,
    )
    return ExitCode.INTERNAL
