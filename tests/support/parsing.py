"""Saves parsing the same command line again and again, where tests are about something else."""

import asyncio
import inspect
import os

from cyclopts import App

from peerupgrade import cli


def parse_repetitions_once(monkeypatch):
    """Keep the arguments of a command that is polled; parsing is most of its work.

    The first run of each command line is unchanged.
    """
    make_app, parsed = cli._app, {}

    def run(words, **options):
        key = (tuple(words), frozenset(os.environ.items()))
        if key not in parsed:
            parsed[key] = None
            return make_app()(words, **options)
        if parsed[key] is None:
            parsed[key] = make_app().parse_args(words, **options)
        command, bound, _ = parsed[key]
        result = command(*bound.args, **bound.kwargs)
        return asyncio.run(result) if inspect.iscoroutine(result) else result

    monkeypatch.setattr(cli, "_app", lambda: run)


def prepare_options_of_node():
    """Collect the options of `node` once for all forks; each still parses its own arguments."""
    assemble, prepared = App.assemble_argument_collection, {}

    def keep(app):
        prepared[app.default_command] = assemble(app)
        return assemble(app)

    def take(app, **options):
        if options or app.default_command not in prepared:
            return assemble(app, **options)
        return prepared.pop(app.default_command)  # parsing changes them

    App.assemble_argument_collection = keep
    cli._app().parse_args(["node"])
    App.assemble_argument_collection = take
