"""A table of branches and settings, each with the only verdict that is true of it."""

import json
import re
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.testing.upgradetest.test_command import result_of, run

APP = """
import os, pathlib, sqlite3, time, traceback, uuid
from wsgiref.simple_server import make_server

def answer(request, begin):
    path, status = request["PATH_INFO"], "200 OK"
    with sqlite3.connect(os.environ["DB"]) as db:
        if request["REQUEST_METHOD"] == "POST":
            db.execute("INSERT INTO item (name, price) VALUES (?, 5)", [path])
        row = db.execute("SELECT price FROM item WHERE name = ?", [path]).fetchone()
    # more
    begin(status if row else "404 Not Found", [])
    return [f"<b>{row}</b> <i>{time.ctime()}</i> <u>{uuid.uuid4()}</u>".encode()]

make_server("127.0.0.1", int(os.environ["PORT"]), answer).serve_forever()
"""
CHECK = """
import sys, time
from urllib.request import urlopen
url = f"{sys.argv[1]}/{time.time_ns()}"
urlopen(url, b"")
assert b"(5,)" in urlopen(url).read()
"""
MIGRATE = """
import os, pathlib, sqlite3
db = sqlite3.connect(os.environ["DB"])
for number, file in enumerate(sorted(pathlib.Path("migrations").iterdir()), 1):
    if (number,) > db.execute("PRAGMA user_version").fetchone():
        db.executescript(f"{file.read_text()}; PRAGMA user_version = {number}")
"""
SHOP = {
    ".gitignore": ".env",
    "app.py": APP,
    "check.py": CHECK,
    "migrate.py": MIGRATE,
    "migrations/1.sql": "CREATE TABLE item (name text, price int, fax text)",
}
SETTINGS = {
    "from": "main",
    "run": "python3 -S app.py",
    "check": "python3 -S check.py {url}",
    "prepare": "python3 -S migrate.py",
    "env.DB": "{data}/db",
}
SCHEMA_ONLY = {"run": "", "check": ""}
AT_START = {"prepare": "", "run": "python3 -S migrate.py && python3 -S app.py"}
DROP = {"migrations/2.sql": "ALTER TABLE item DROP fax"}
ADD = {"migrations/2.sql": "ALTER TABLE item ADD note text"}
ZERO = {"migrations/2.sql": "UPDATE item SET price = 0"}
EDIT = {"migrations/1.sql": SHOP["migrations/1.sql"].replace("fax", "note text, fax")}
TWINS = {"migrations/2.sql": "INSERT INTO item (price) VALUES (1), (1)"}
UNIQUE = {"migrations/2.sql": "", "migrations/3.sql": "CREATE UNIQUE INDEX one ON item (price)"}
OWN_FILE = SCHEMA_ONLY | {"env.DB": "db"}
UPLOADS = """file = pathlib.Path(path[1:])
    row = (file.touch() or row) if request["REQUEST_METHOD"] == "POST" else file.exists() and row"""
FAILING_JOB = """try: pathlib.Path(os.environ["DB"] + ".job").exists() and {}["job"]
    except KeyError: traceback.print_exc()"""
NEW_JOB = 'pathlib.Path(os.environ["DB"] + ".job").touch()'
BROWSER = f"""{CHECK}
try: urlopen(sys.argv[1] + "/" + urlopen(sys.argv[1] + "/page").read().decode().split("|")[1])
except OSError: pass"""
PAGE = 'row = row or path in ("/page", "/{0}.js") and "|{0}.js|"'.format


def app(code):
    return {"app.py": APP.replace("# more", code)}


NAMES_FAX = app('path == "/fax" and db.execute("SELECT fax FROM item")')
NAMES_NOTE = app('path == "/note" and db.execute("SELECT note FROM item")')
KEY = {"migrations/2.sql": "CREATE UNIQUE INDEX one ON item (name)"}
NO_KEY = {"migrations/3.sql": "DROP INDEX one"}
UPSERT = {"job.py": '"INSERT INTO item (name) VALUES (?) ON CONFLICT (name) DO NOTHING"'}
CACHE = app('sqlite3.connect("cache").execute("CREATE TABLE IF NOT EXISTS page (url)")')
MIGRATES = {"app.py": "import migrate; migrate.db.close()" + APP}
UNSEEN = {
    name: text.replace('os.environ["DB"]', '(os.environ["DB"] + ".db")')
    for name, text in (SHOP | MIGRATES).items()
}


def case(name, verdict, evidence, new=(), old=(), settings=(), *, ci=False):
    values = verdict, evidence, dict(old), dict(new), dict(settings)
    return pytest.param(*values, id=name, marks=() if ci else pytest.mark.trial)


CASES = [
    case(
        "check that fails once",
        "release_fails",
        "the check exited",
        settings={"check": "python3 check.py {url} && ! mkdir {data}/once"},
    ),
    case("edit", "upgrade_fails", "differs item.note", EDIT, settings=OWN_FILE, ci=True),
    case("edit, with a check", "upgrade_fails", "differs item.note", EDIT),
    case("edit, at the start", "upgrade_fails", "differs item.note", EDIT, settings=AT_START),
    case(
        "edit of a comment",
        "passed",
        "do to rows",
        ADD | {"migrations/1.sql": f"/* Items. */ {SHOP['migrations/1.sql']}"},
        settings=OWN_FILE,
    ),
    case("edit that cannot run", "passed", "On empty data", {"migrations/1.sql": "?"}),
    case("no change", "passed", "lacks a migration", settings=SCHEMA_ONLY),
    case("forgotten migration", "not_tested", "unmigrated item.note", NAMES_NOTE, (), SCHEMA_ONLY),
    case("forgotten, and the check misses it", "not_tested", "unmigrated item.note", NAMES_NOTE),
    case("not forgotten", "passed", "Only the schema was", NAMES_NOTE | ADD, (), SCHEMA_ONLY),
    case("unused key", "passed", "gave 1 warning", NO_KEY, KEY, SCHEMA_ONLY),
    case("key of an upsert", "upgrade_fails", "not-unique item.name", NO_KEY, KEY | UPSERT),
    case("branch is behind", "passed", "merge or rebase", dict.fromkeys(ADD), ADD, SCHEMA_ONLY),
    case("advice on a crash", "upgrade_fails", "works on an empty", UNIQUE, TWINS, OWN_FILE),
    case("advice on a drop", "upgrade_fails", "Only add in this", DROP, NAMES_FAX, AT_START),
    case("advice on a file", "not_tested", "read the path from", settings={"env.DB": "db"}),
    case(
        "advice without a check",
        "release_fails",
        "Correct the new release, or its commands.",
        {"migrations/2.sql": "?"},
        settings=SCHEMA_ONLY,
    ),
    case("added column", "passed", '"answers": 1', ADD),
    case("column that the check ignores", "upgrade_fails", "dropped item.fax", DROP, NAMES_FAX),
    case("column that nothing names", "passed", "old release does not name", DROP),
    case("unnamed, without a check", "upgrade_fails", "item.fax", DROP, settings=SCHEMA_ONLY),
    case(
        "unnamed, but used",
        "upgrade_fails",
        "status 500",
        DROP | app("pass"),
        app('db.execute("SELECT * FROM item UNION SELECT 1, 2, 3")'),
    ),
    case("private cache", "passed", "own copy", ADD, CACHE),
    case("new private cache", "passed", "own copy", CACHE),
    case(
        "unseen migration at the start",
        "passed",
        "no SQL database was found",
        ADD,
        UNSEEN,
        {"prepare": "", "env.DB": "{data}/../unseen"},
    ),
    case(
        "accepted",
        "passed",
        '"accepted"',
        DROP,
        settings=SCHEMA_ONLY | {"accept": ["dropped item.fax"]},
        ci=True,
    ),
    case("zeroed prices", "upgrade_fails", "has changed in <b>", ZERO, ci=True),
    case("lost rows", "upgrade_fails", "emptied item", {"migrations/2.sql": "DELETE FROM item"}),
    case("drop at the start", "upgrade_fails", "dropped item.fax", DROP, NAMES_FAX, AT_START),
    case(
        "the same without a check",
        "upgrade_fails",
        "dropped item.fax",
        DROP,
        settings=AT_START | {"check": ""},
    ),
    case("zeroed at the start", "upgrade_fails", "has changed in", ZERO, settings=AT_START),
    case("added at the start", "passed", 'prepared", "result": "left out', ADD, settings=AT_START),
    case(
        "no prepare",
        "not_tested",
        "nothing has run",
        DROP,
        settings={"prepare": "", "reset": "cd {old} && python3 migrate.py"},
    ),
    case(
        "migrated before",
        "not_tested",
        "nothing has run",
        DROP,
        settings=SCHEMA_ONLY | {"reset": "python3 migrate.py"},
        ci=True,
    ),
    case(
        "migrated before, with a check",
        "not_tested",
        "nothing has run",
        DROP,
        settings={"reset": "python3 migrate.py"},
    ),
    case("no database", "not_tested", "no database", settings=SCHEMA_ONLY | {"prepare": "true"}),
    case(
        "second database",
        "not_tested",
        "of its own",
        {"migrate.py": MIGRATE.replace('"DB"]', '"DB"] + "2"')},
        settings=SCHEMA_ONLY,
    ),
    case(
        "private database",
        "not_tested",
        "own copy",
        settings={"env.DB": "db", "reset": "touch {data}/other"},
    ),
    case(
        "raised dependency",
        "not_tested",
        "requirements.txt",
        {"requirements.txt": "a==2"},
        {"requirements.txt": "a==1"},
    ),
    case("private uploads", "not_tested", "is the old one", old=app(UPLOADS), ci=True),
    case("failed job", "upgrade_fails", "traceback of KeyError", app(NEW_JOB), app(FAILING_JOB)),
    case("usual traceback", "passed", "", old=app(f"{NEW_JOB}\n    {FAILING_JOB}")),
    case(
        "lost script",
        "upgrade_fails",
        ".js with status 404",
        app(PAGE("b")),
        app(PAGE("a")) | {"check.py": BROWSER},
    ),
    case(
        "new endpoint",
        "passed",
        "own check was used",
        app('row = row or path == "/new"') | {"check.py": CHECK + 'urlopen(sys.argv[1] + "/new")'},
    ),
    case(
        "first check",
        "upgrade_fails",
        "has changed in",
        ZERO | {"first.py": CHECK},
        settings={"check": "python3 {new}/first.py {url}"},
    ),
    case(
        "only refusals",
        "not_tested",
        "no request of the check",
        old=app("row = None"),
        settings={"check": "python3 check.py {url} || true"},
    ),
    case(
        "missing variables",
        "release_fails",
        "Your .env",
        {".env": ""},
        settings={"prepare": ". ./.env"},
    ),
    case(
        "slow start",
        "release_fails",
        "starts slowly",
        settings={"prepare": "", "run": "sleep 600", "timeout_s": 1},
    ),
]


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        if text is None:
            (directory / name).unlink()
        else:
            (directory / name).write_text(text)


def commit(directory, files):
    write(directory, files)
    for words in ("init -b main", "add .", "-c user.name=t -c user.email=t@t commit -m old"):
        subprocess.run(["git", *words.split()], cwd=directory, capture_output=True, check=True)


@pytest.mark.parametrize(("verdict", "evidence", "old", "new", "settings"), CASES)
def test_the_verdict_is_true(tmp_path, verdict, evidence, old, new, settings):
    lines = [f"{key} = {json.dumps(value)}" for key, value in (SETTINGS | settings).items()]
    commit(tmp_path, SHOP | old)
    write(
        tmp_path, new | {"pyproject.toml": "\n".join(["[tool.peerupgrade.test-upgrade]", *lines])}
    )
    _, result = result_of(tmp_path)
    assert result["verdict"] == verdict, result
    assert evidence in json.dumps(result)


@pytest.mark.parametrize("is_run", [pytest.param(True, marks=pytest.mark.trial), False])
def test_the_line_that_accepts_can_be_pasted_for_any_name(tmp_path, is_run):
    name = "a: 'b' \\ \x1b(0\x7f\x9b\u2028\t\n🙂" + " long" * 20
    file = f"migrations/3 {name}.sql"
    commit(tmp_path, SHOP | {"migrations/2.sql": f'ALTER TABLE item ADD "{name}"'})
    settings = '[tool.peerupgrade.test-upgrade]\naccept = ["earlier"]'
    write(tmp_path, {file: f'ALTER TABLE item DROP "{name}"', "pyproject.toml": settings})
    prepare = SETTINGS["prepare"] if is_run else f"cd {{old}} && {SETTINGS['prepare']}"
    done = run(tmp_path, "--from", "main", "--env", "DB={data}/db", "--prepare", prepare)
    assert not re.search(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]", done.stdout + done.stderr)
    pasted = tomllib.loads(re.search(r"accept = .*", done.stdout)[0])
    assert pasted["accept"] == ["earlier", f"dropped item.{name}" if is_run else f"not-run {file}"]


def test_the_first_command_of_the_guide_finds_a_dropped_column(tmp_path):
    def revision(name, parent, statement):
        head = f"from alembic import op\nrevision, down_revision = {name!r}, {parent!r}"
        return {f"db/versions/{name}.py": f"{head}\ndef upgrade(): op.execute({statement!r})"}

    page = (Path(__file__).parents[3] / "peerupgrade/guide/testing.md").read_text()
    words = shlex.split(re.search(r"(?m)^peerupgrade test-upgrade (.*)", page)[1])
    subprocess.run([sys.executable, "-m", "alembic", "init", "db"], cwd=tmp_path, check=True)
    ini = re.sub(r"driver://.*", "sqlite:///shop.db", (tmp_path / "alembic.ini").read_text())
    commit(tmp_path, {"alembic.ini": ini} | revision("a", None, SHOP["migrations/1.sql"]))
    write(tmp_path, revision("b", "a", DROP["migrations/2.sql"]))
    done = run(tmp_path, *words)
    assert done.returncode == 5, done
    assert 'accept = ["dropped item.fax"]' in done.stdout
    log = Path(done.stdout.split()[-1], "02-prepare-for-the-new-release.log")
    assert "Running upgrade a -> b" in log.read_text()
