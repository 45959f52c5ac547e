"""What the program and the steps print is kept, in memory and on disk."""

import asyncio
import sys

import pytest

from peerupgrade.agent.commands.command_runs import StepPrograms
from peerupgrade.agent.output import output_log, program_output
from peerupgrade.agent.output.output_log import OutputLog
from peerupgrade.agent.output.program_output import Lines, ProgramOutput
from peerupgrade.base.wording.secrecy import keep_secret
from tests.support.waiting import until


def texts(log, newer_than=0, count=100):
    return [(line.source, line.text) for line in log.newer(newer_than, count)]


def test_lines_have_ascending_ids_and_the_newest_are_kept(monkeypatch):
    monkeypatch.setattr(output_log, "_LINES_MAX", 3)
    log = OutputLog()
    log.add("program", "a\nb\n\nc\nd\n")
    assert texts(log) == [("program", "b"), ("program", "c"), ("program", "d")]
    assert texts(log, count=1) == [("program", "d")]
    first, second, third = (line.id for line in log.newer(0, 3))
    assert first < second < third
    assert texts(log, newer_than=first, count=1) == [("program", "c")]
    assert texts(log, newer_than=third) == []


def test_the_next_agent_continues_the_file(tmp_path):
    log = OutputLog()
    log.keep_in(tmp_path)
    log.add("install_command", "unpacks 2.0")
    again = OutputLog()
    again.keep_in(tmp_path)
    again.add("program", "listens on port 80")
    assert texts(again) == [
        ("install_command", "unpacks 2.0"),
        ("program", "listens on port 80"),
    ]
    assert again.newer(0, 2)[0] == log.newer(0, 1)[0]


def test_the_file_is_bounded_and_damaged_lines_are_skipped(tmp_path, monkeypatch):
    monkeypatch.setattr(output_log, "_FILE_BYTES_MAX", 2000)
    log = OutputLog()
    log.keep_in(tmp_path)
    for number in range(200):
        log.add("program", f"line {number}")
    sizes = [path.stat().st_size for path in tmp_path.iterdir()]
    assert sum(sizes) < 4200
    with (tmp_path / "output.log").open("a") as file:
        file.write("2026-12-2")
    again = OutputLog()
    again.keep_in(tmp_path)
    assert texts(again)[-1] == ("program", "line 199")


def test_secrets_are_masked():
    keep_secret("s3cr3t-of-the-shop")
    log = OutputLog()
    log.add("program", "connects with s3cr3t-of-the-shop")
    assert texts(log) == [("program", "connects with ***")]


def test_lines_are_split_where_they_end(monkeypatch):
    log = OutputLog()
    monkeypatch.setattr(program_output, "OUTPUT_LOG", log)
    lines = Lines("program")
    for part in (b"first li", b"ne\nsecond", b" line\nth"):
        lines.add(part)
    assert [text for _, text in texts(log)] == ["first line", "second line"]
    lines.end()
    assert texts(log)[-1] == ("program", "th")


@pytest.mark.asyncio
async def test_what_a_step_prints_is_there_while_it_runs(monkeypatch, tmp_path):
    log = OutputLog()
    monkeypatch.setattr(program_output, "OUTPUT_LOG", log)
    go_on = tmp_path / "go on"
    script = (
        "import pathlib, time; print('begins', flush=True)\n"
        f"while not pathlib.Path({str(go_on)!r}).exists(): time.sleep(0.01)\n"
        "print('ends')"
    )
    (tmp_path / "step.py").write_text(script)
    command = f"'{sys.executable}' {tmp_path}/step.py"
    running = asyncio.create_task(
        StepPrograms().run("install_command", command, timeout_s=30, variables={})
    )
    await until(lambda: texts(log) == [("install_command", "begins")])
    go_on.touch()
    await running
    assert texts(log) == [("install_command", "begins"), ("install_command", "ends")]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux opens the output again")
@pytest.mark.asyncio
async def test_a_program_that_opens_its_output_again_erases_nothing():
    output = ProgramOutput()
    script = "echo cause; echo failed >/dev/stderr"
    program = await asyncio.create_subprocess_shell(script, stdout=output.to, stderr=output.to)
    output.start()
    await program.wait()
    assert await output.tail() == "cause\nfailed\n"
