"""The manual page and the JSON schemas, both made from the declarations."""

import json
import re
import shutil
import subprocess
from importlib.resources import files
from pathlib import Path

import pytest

from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.cli import _app
from peerupgrade.cli.commands import GROUPS
from peerupgrade.cli.look_up.man import page
from peerupgrade.errors import ExitCode
from tests.support.command_line import ARGUMENTS

COMMANDS = [command for commands in GROUPS.values() for command in commands]


@pytest.mark.parametrize(
    "words", [one.words for one in COMMANDS if one.responds and one.words != "watch"]
)
def test_a_command_prints_what_its_schema_says(run, node, words):
    jsonschema_rs = pytest.importorskip("jsonschema_rs")
    _, out, err = run(*words.split(), *ARGUMENTS.get(words, ()), "-o", "json")
    assert out, err
    printed, schema = json.loads(out), json.loads(run("schema", *words.split())[1])
    jsonschema_rs.validate(schema, printed)
    top = schema["$defs"][schema["$ref"].rpartition("/")[2]]
    assert printed.keys() == top["properties"].keys()


@pytest.mark.parametrize(
    ("words", "arguments"),
    [
        ("gates", (str(Path(__file__).parents[1] / "examples"), "-o", "json")),
        ("keyring list", ("--keyring", "gossip.keys", "-o", "json")),
        ("keyring remove", ("--keyring", "gossip.keys", "-o", "json")),
    ],
)
def test_other_commands_have_schemas_too(run, tmp_path, monkeypatch, words, arguments):
    jsonschema_rs = pytest.importorskip("jsonschema_rs")
    monkeypatch.chdir(tmp_path)
    keys = [Key.new(), Key.new()]
    KeyringFile(Path("gossip.keys")).save(Keyring(keys))
    name = (keys[1].name,) if words == "keyring remove" else ()
    _, out, err = run(*words.split(), *name, *arguments)
    assert out, err
    jsonschema_rs.validate(json.loads(run("schema", *words.split())[1]), json.loads(out))


def test_every_command_with_json_has_a_schema(run):
    with_json = {
        one.words
        for one in COMMANDS
        if re.search(r"--json|--output", run(*one.words.split(), "--help")[1])
    }
    assert with_json == {one.words for one in COMMANDS if one.responds or one.prints}


def test_every_command_that_asks_a_node_has_a_schema(run):
    asking = {
        one.words for one in COMMANDS if "Node to ask" in run(*one.words.split(), "--help-all")[1]
    }
    assert asking - {"ui"} == {one.words for one in COMMANDS if one.responds}


def test_a_command_without_a_schema_is_named(run):
    code, _, err = run("schema", "guide")
    assert code == ExitCode.NOT_FOUND
    assert "there is no schema for 'guide'; available: bake end, can-deploy, data delete" in err


def test_the_manual_page_has_every_command_and_option():
    text = page()
    for command in COMMANDS:
        assert f'.SS "peerupgrade {command.words}"\n' in text
    assert ".B \\-\\-lease\\-s SECONDS\n" in text
    assert text.count("\n.B \\-\\-output") == 4  # three commands that test, and once for all others


@pytest.mark.skipif(shutil.which("groff") is None, reason="groff is not installed")
def test_the_manual_page_is_valid():
    command = ["groff", "-man", "-Tutf8", "-ww", "-z"]
    done = subprocess.run(command, input=page(), capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_template_is_printed_by_its_name(run):
    code, out, _ = run("template")
    assert (code, "kubernetes.yaml" in out.splitlines()) == (ExitCode.OK, True)
    assert (
        run("template", "Dockerfile")[1]
        == (files("peerupgrade") / "guide" / "templates" / "Dockerfile").read_text()
    )
    assert run("template", "x")[0] == ExitCode.NOT_FOUND


COMPLETE = """
source /dev/stdin
function=$(complete -p peerupgrade | sed 's/.*-F \\([^ ]*\\).*/\\1/')
COMP_WORDS=(peerupgrade upgrade st) COMP_CWORD=2
$function peerupgrade st upgrade
echo "${COMPREPLY[@]}"
"""


def test_bash_completes_commands():
    script = _app().generate_completion(shell="bash")
    done = subprocess.run(
        ["bash", "-c", COMPLETE], input=script, capture_output=True, text=True, check=False
    )
    assert (done.stdout.split(), done.stderr) == (["start", "status"], "")


@pytest.mark.parametrize("shell", ["zsh", "fish"])
def test_other_shells_can_read_their_completion(shell, tmp_path):
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} is not installed")
    path = tmp_path / "completion"
    path.write_text(_app().generate_completion(shell=shell))
    done = subprocess.run([shell, "-n", path], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
