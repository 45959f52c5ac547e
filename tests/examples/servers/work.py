"""What every server does for a request or a job. The answers go to files, whatever the server."""

import json
import os
import signal
import sys
import time
from contextlib import closing
from pathlib import Path

from upgrades import node, notes

BUSY_S = 0.05  # so that requests overlap, and reach every worker


def start_up():
    """Do what a bad release of `test_verdicts.py` does at the end of its startup."""
    if os.environ["CONDUCT"] == "exit 1":
        signal.signal(signal.SIGURG, lambda *_: sys.exit(1))
    if os.environ["CONDUCT"] == "failed startup":
        node.expect_startup()
        Path("failed").touch()
        raise OSError("the database does not answer")


def gates():
    return [change for change in ("note-titles", "cents") if node.is_active(change)]


async def note(key):
    await notes.put(key, "milk")
    return (await notes.get(key)).value


def query():
    """Ask a database through Django, which refuses that in a thread with a running event loop."""
    from django.conf import settings
    from django.db.utils import ConnectionHandler

    if not settings.configured:
        settings.configure()
    databases = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}
    with closing(ConnectionHandler(databases)["default"]) as database, database.cursor() as cursor:
        return cursor.execute("SELECT 150").fetchone()[0]


def answer(key, value):
    draft = Path(f"{key}.draft")
    draft.write_text(json.dumps([os.getpid(), value]))
    draft.rename(key)


def work(action, key, **more):
    time.sleep(BUSY_S)
    actions = {"gates": gates, "note": lambda: node.run_sync(note(key)), "query": query, **more}
    try:
        answer(key, actions[action]())
    except Exception as error:
        answer(key, type(error).__name__)
        raise
