"""The guide's recipe for Flask with Flask-Migrate."""

import shutil

import pytest

from tests.support.deploys import python
from tests.support.guide import programs

APP = """
import os, flask, flask_migrate, flask_sqlalchemy
app = flask.Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = os.environ["DATABASE_URL"]
db = flask_sqlalchemy.SQLAlchemy(app)
flask_migrate.Migrate(app, db)
app.get("/")(lambda: str(db.session.scalar(db.text("SELECT cents FROM account"))))
"""
REQUEST = """
import gunicorn.util, werkzeug.test
client = werkzeug.test.Client(gunicorn.util.import_app("flask_server"))
assert client.get("/").text == "700"
"""


@pytest.mark.trial
@pytest.mark.parametrize("dialect", ["postgresql"])
def test_only_the_server_starts_a_node(project, monkeypatch):
    pytest.importorskip("flask_migrate")
    monkeypatch.setenv("DATABASE_URL", project.url)
    monkeypatch.setenv("PEERUPGRADE_STANDALONE", "true")
    project.begin()
    project.path("cents").write_text(programs()["euros_to_cents"])
    ((top := project.directory) / "app.py").write_text(APP)
    for name in ("schema_upgrades", "flask_server"):
        (top / f"{name}.py").write_text(programs()[name])
    python(top, "-m", "flask", "db", "init")
    shutil.copytree(top / "versions", top / "migrations/versions", dirs_exist_ok=True)
    for command in ("upgrade", "downgrade", "current", "upgrade"):
        python(top, "-m", "flask", "db", command)
        assert ("cents" in project.columns()) == (command == "upgrade")
    python(top, "-c", REQUEST)
    assert project.columns() == {"cents", "fax"}
