"""`peerupgrade test-upgrade`, as a user runs it in a repository."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.support.system import all_processes
from tests.support.waiting import wait_until

MISTAKES = {
    "DroppedColumn": (2, "no column named name"),
    "RenamedColumn": (2, "no column named price"),
    "RequiredColumn": (2, "NOT NULL constraint failed"),
    "EnumValue": (3, "KeyError: 'coffee'"),
    "ChangedJson": (3, "KeyError: 'price'"),
    "MovedClass": (3, "Money"),
    "SessionFormat": (3, "v2.7"),
    "JobArgument": (3, "the old worker exited"),
    "RemovedJob": (3, "old server and new workers, the new worker exited"),
    "ChangedUnit": (3, "AssertionError"),
    "HashedFile": (3, "/static/3141"),
    "RefusedSchema": (4, "the database is newer"),
    "OpenGate": (6, "KeyError: 'euros'"),
}
SETTINGS = """
[tool.peerupgrade.test-upgrade]
from = "main"
run = "{kit} serve"
check = "{kit} check {{url}}"
prepare = "{kit} prepare"
worker = {worker}
env = {{ DATABASE = "{{data}}/db" }}
"""
COMMAND = (sys.executable, "-m", "peerupgrade", "test-upgrade")


def repository(directory, name, release):
    shutil.copytree(Path(__file__).parents[2] / "examples/mistakes", directory / "my app")
    kit = f"{sys.executable} kit.py {name}"
    settings = SETTINGS.format(kit=kit, worker=[f"{kit} work"] * ("Job" in name))
    (directory / "my app/RELEASE").write_text("old")
    for words in ("init -b main", "add .", "-c user.name=t -c user.email=t@t commit -m old"):
        subprocess.run(["git", *words.split()], cwd=directory, capture_output=True, check=True)
    (directory / "my app/RELEASE").write_text(release)
    (directory / "my app/pyproject.toml").write_text(settings)
    return directory / "my app"


def run(directory, *words, **variables):
    return subprocess.run(
        [*COMMAND, *words],
        cwd=directory,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )


def result_of(directory, *words, **variables):
    done = run(directory, "-o", "json", *words, **variables)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def nightly_but(*always):
    return [
        pytest.param(name, marks=() if name in always else pytest.mark.trial) for name in MISTAKES
    ]


@pytest.mark.parametrize("name", nightly_but("ChangedJson"))
def test_a_mistake_is_found_at_its_stage(tmp_path, name):
    status, result = result_of(repository(tmp_path, name, "broken"))
    stage, evidence = MISTAKES[name]
    assert (status, result["verdict"]) == (5, "upgrade_fails"), result
    assert [one["result"] for one in result["stages"][:stage]] == [
        *["passed"] * (stage - 1),
        "failed",
    ], result
    assert evidence in json.dumps(result["failure"])


@pytest.mark.parametrize("name", nightly_but("ChangedJson"))
def test_a_correction_passes_and_changes_no_file(tmp_path, name):
    def files():
        # Git renews the time of an object if it is asked to store the same content again.
        return {
            path: path.read_bytes() if path.match(".git/objects/??/*") else path.stat().st_mtime_ns
            for path in tmp_path.rglob("*")
        }

    directory = repository(tmp_path, name, "corrected")
    before, absent = files(), f"unix://{tmp_path}/absent"
    status, result = result_of(directory, REDIS_URL=absent, PEERUPGRADE_STORE=absent)
    last = "passed" if name == "OpenGate" else "left out"
    assert [one["result"] for one in result["stages"]] == [*["passed"] * 5, last], result
    assert (status, files()) == (0, before)


def test_an_error_that_the_check_ignores_is_shown_with_its_traceback(tmp_path):
    check = f"{sys.executable} kit.py DroppedColumn check {{url}}; true"
    done = run(repository(tmp_path, "DroppedColumn", "broken"), "--check", check)
    text = " ".join(done.stdout.split())
    assert done.returncode == 5
    assert "the old server answered GET /write/7 with status 500" in text
    assert 'File "old/my app/applications.py"' in text
    assert "Only add in this deploy" in text
    assert "stage 2: running --prepare for the new release" in done.stderr


@pytest.mark.parametrize(
    ("words", "verdict", "reason"),
    [
        (["--check", "true"], "not_tested", "sent no request"),
        (["--env", "DATABASE=db"], "not_tested", "its own copy of the database db"),
        (["--check", "KIT check {url} && mkdir {data}/once"], "release_fails", "a second time"),
        (["--run", "grep old RELEASE && KIT serve"], "release_fails", "the new server exited"),
    ],
)
def test_what_says_nothing_about_the_upgrade(tmp_path, words, verdict, reason):
    words = [word.replace("KIT", f"{sys.executable} kit.py Items") for word in words]
    status, result = result_of(repository(tmp_path, "Items", "corrected"), *words)
    assert (status, result["verdict"]) == (1, verdict)
    assert reason in result["failure"]["reason"]


@pytest.mark.trial
@pytest.mark.parametrize(
    ("name", "old", "new", "reason"),
    [
        ("ChangedUnit", 'get("write/7")', 'get("write/7"), *map(get, ["read"] * 3)', "turns of 4"),
        ("RemovedJob", "getattr(self, job)(*arguments)", "IN_THREAD", "printed a traceback"),
    ],
)
def test_a_distant_read_and_a_job_whose_worker_survives(tmp_path, name, old, new, reason):
    kit = repository(tmp_path, name, "broken") / "kit.py"
    in_thread = "__import__('threading').Thread(target=lambda: getattr(self, job)()).start()"
    kit.write_text(kit.read_text().replace(old, new.replace("IN_THREAD", in_thread)))
    status, result = result_of(kit.parent)
    assert status == 5
    assert reason in result["failure"]["reason"]


def test_ctrl_c_leaves_no_process_and_no_file(tmp_path):
    directory, temporary = repository(tmp_path, "Items", "corrected"), tmp_path / "temporary"
    temporary.mkdir()

    def processes():
        every = all_processes(["environ"])
        return [one for one in every if (one.info["environ"] or {}).get("TMPDIR") == str(temporary)]

    check = "(setsid sleep 600 &); touch $TMPDIR/../begun; sleep 600"
    variables = os.environ | {"TMPDIR": str(temporary)}
    with subprocess.Popen([*COMMAND, "--check", check], cwd=directory, env=variables) as test:
        try:
            wait_until((tmp_path / "begun").exists)
            started = {*processes(), *psutil.Process(test.pid).children()}
        finally:
            test.send_signal(signal.SIGINT)
    assert test.returncode in (130, -signal.SIGINT)
    assert len(started) >= 5
    assert [one for one in started if one.is_running() and one.status() != "zombie"] == []
    wait_until(lambda: not any(temporary.iterdir()))
