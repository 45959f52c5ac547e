"""A tiny framework: `python kit.py NAME serve|work|prepare|check` runs one of the applications.

The file RELEASE beside it says which release this is: old, broken or corrected.
"""

import json
import os
import sqlite3
import sys
from contextlib import closing
from functools import cache
from pathlib import Path
from urllib.request import HTTPCookieProcessor, build_opener
from wsgiref.simple_server import make_server

RELEASE = Path(__file__).with_name("RELEASE").read_text()
_browser = build_opener(HTTPCookieProcessor())


def pick(*, old, broken, corrected):
    return {"old": old, "broken": broken, "corrected": corrected}[RELEASE]


def sql(statement, *values):
    with closing(sqlite3.connect(os.environ["DATABASE"], isolation_level=None)) as connection:
        return connection.execute(statement, values).fetchall()


@cache
def store():
    import redis

    return redis.Redis.from_url(os.environ["REDIS_URL"])


def enqueue(job, *arguments):
    store().rpush("jobs", json.dumps([job, *arguments]))


def get(path):
    with _browser.open(f"{sys.argv[3]}/{path}") as answer:
        return json.load(answer)


class Application:
    """Serves each method as a path. By default, its check writes a price and reads it again."""

    table = "CREATE TABLE IF NOT EXISTS item (name text, price int)"
    migration = ()
    cookie = ""

    def prepare(self):
        for statement in (self.table, *self.migration):
            sql(statement)

    def check(self):
        get("write/7")
        assert get("read") == 7

    def serve(self):
        make_server("127.0.0.1", int(os.environ["PORT"]), self._answer).serve_forever()

    def _answer(self, request, begin):
        name, *arguments = request["PATH_INFO"].strip("/").split("/")
        self.cookie = request.get("HTTP_COOKIE", "").removeprefix("session=")
        try:
            status, body = "200 OK", getattr(self, name)(*map(int, arguments))
        except FileNotFoundError:
            status, body = "404 Not Found", None
        begin(status, [("Set-Cookie", f"session={self.cookie}; Path=/")])
        return [json.dumps(body).encode()]

    def work(self):
        while True:
            if taken := store().blpop("jobs", 1):
                job, *arguments = json.loads(taken[1])
                getattr(self, job)(*arguments)


if __name__ == "__main__":
    import applications

    getattr(getattr(applications, sys.argv[1])(), sys.argv[2])()
