"""A failed program is quoted by its own message, whatever language it is written in."""

import pytest

from peerupgrade.agent.output.program_message import and_printed, program_message

PYTHON = """starting
Traceback (most recent call last):
  File "/app/web.py", line 2, in load
    connect()
KeyError: 'url'

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "/app/web.py", line 9, in <module>
    load()
    ^^^^^^
sqlite3.OperationalError: no such table: users
"""
JAVA = """starting
Exception in thread "main" java.lang.IllegalStateException: cannot start
\tat com.example.App.main(App.java:5)
Caused by: java.sql.SQLException: no such table: users
\tat com.example.Db.open(Db.java:17)
\t... 1 more
"""
NODE = """/app/web.js:1
throw error
^

Error: no such table: users
    at Object.<anonymous> (/app/web.js:1:7)
    at node:internal/main/run_main_module:28:49 {
  code: 'SQLITE_ERROR'
}

Node.js v20.11.0
"""
GO = """panic: no such table: users

goroutine 1 [running]:
main.(*Db).open(0xc000012345)
\t/app/db.go:17 +0x25
main.main()
\t/app/main.go:5 +0x1d
exit status 2
"""
RUST = """thread 'main' panicked at src/main.rs:2:5:
no such table: users
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
"""
RUBY = "web.rb:2:in `load': no such table: users (RuntimeError)\n\tfrom web.rb:5:in `<main>'\n"


@pytest.mark.parametrize(
    ("output", "message"),
    [
        (PYTHON, "sqlite3.OperationalError: no such table: users"),
        (JAVA, "Caused by: java.sql.SQLException: no such table: users"),
        (NODE, "Error: no such table: users"),
        (GO, "panic: no such table: users"),
        (RUST, "no such table: users"),
        (RUBY, "web.rb:2:in `load': no such table: users (RuntimeError)"),
        ("one\ntwo\n\n  three\nfour\n", "two | three | four"),
        ("\tat com.example.Db.open(Db.java:17)", "at com.example.Db.open(Db.java:17)"),
    ],
    ids=["Python", "Java", "Node.js", "Go", "Rust", "Ruby", "no stack", "only a stack"],
)
def test_the_message_is_found(output, message):
    assert program_message(output) == message


def test_a_long_exception_keeps_its_beginning_and_other_output_its_end():
    assert program_message(f"{PYTHON.rstrip()}{'x' * 999}").startswith("sqlite3.OperationalError")
    message = program_message(f"{'x' * 999} no room")
    assert message.endswith("x no room")
    assert len(message) < 300


def test_silence_is_not_quoted():
    assert (and_printed(" \n"), and_printed("no room\n")) == ("", ' and printed "no room"')
