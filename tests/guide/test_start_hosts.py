"""The starter for hosts works word for word, and no request fails meanwhile."""

import re
import shutil
from collections import Counter

import pytest

from tests.guide.blocks import blocks
from tests.support.machines import machines, needs_machines

pytestmark = [
    pytest.mark.trial,
    needs_machines,
    pytest.mark.skipif(
        not all(map(shutil.which, ("haproxy", "redis-server", "git"))),
        reason="apt install haproxy redis-server git python3-venv",
    ),
]

HOSTS = ("web1", "web2", "web3")
REPOSITORY = """
ssh root@lb 'git init -q --bare /srv/shop.git && git daemon --detach --export-all --base-path=/srv'
git init -q ~/shop
echo flask >~/shop/requirements.txt
tag() {{
    git -C ~/shop add .
    git -C ~/shop -c user.name=test -c user.email= commit -q --allow-empty -m $1
    git -C ~/shop tag $1
    git -C ~/shop push -q root@lb:/srv/shop.git $1
}}
cat >~/shop/app.py <<'END'
{app}
app.post("/")(home)
END
tag v1.0.0
"""
# They never repeat a request, and haproxy repeats no POST that it has sent.
CLIENT = """
cat >~/client.py <<'END'
import sys, time, urllib.request
request = urllib.request.Request("http://lb/", method=sys.argv[1])
for _ in range(100_000):
    try:
        print(urllib.request.urlopen(request, timeout=20).read().decode().strip(), flush=True)
    except Exception as error:
        print(request.method, "failed:", error, flush=True)
    time.sleep(0.02)
END
for method in GET POST; do python3 ~/client.py $method >>~/answers 2>&1 & done
"""
# What the page tells its reader to do in words, by a part of the block that follows.
BEFORE = {
    "apt-get": "sed -i '/^repository=.*CHANGE/s#https[^ ]*#git://lb/shop.git#' steps.sh",
    "start 1.1.0": CLIENT + "tag v1.1.0",
    "start 1.2.0": "echo 'raise RuntimeError(\"no such table\")' >>~/shop/app.py; tag v1.2.0",
}
SESSION = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
ON_WEB1 = "ssh root@web1 peerupgrade"


def follow(desk, block):
    for part, commands in BEFORE.items():
        if part in block.text:
            desk.run(commands)
    if block.file:
        desk.run(REPOSITORY.format(app=block.text))
    elif block.language == "sh":
        print(desk.run(block.text))
    else:
        for command, shown in SESSION.findall(block.text):
            status, printed = desk.attempt(command)
            print(f"$ {command}\n{printed}")
            assert status == (5 if "rolled back" in shown else 0)
            wanted = re.escape(" ".join(shown.split())).replace(r"\.\.\.", ".*")
            assert re.fullmatch(wanted, " ".join(printed.split()))


@pytest.fixture(scope="module")
def desk(tmp_path_factory):
    """The workstation of a reader who has reached the end of the page."""
    directory = tmp_path_factory.mktemp("hosts")
    with machines(directory, "lb", *HOSTS, packages=("flask", "gunicorn")) as desk:
        for block in blocks("start-hosts"):
            follow(desk, block)
        # Any test may be the first, so none may find the answers from the page.
        desk.seen_on_the_page = releases_seen(desk)
        yield desk


def releases_seen(desk):
    """Return the releases that have answered the clients since the last call; none may fail."""
    answers = Counter(desk.run("cat ~/answers; : >~/answers").splitlines())
    print(answers)
    assert [answer for answer in answers if not answer.startswith("Welcome")] == []
    return {answer.split()[-1] for answer in answers}


def running(desk):
    return {desk.run(f"curl -fsS http://{host}:8000/version") for host in HOSTS}


def test_no_request_fails_on_the_page(desk):
    assert desk.seen_on_the_page == {"1.0.0", "1.1.0"}
    assert running(desk) == {"1.0.0"}
    report = desk.run(f"{ON_WEB1} doctor")
    print(report)
    assert "not checked" not in report


def test_a_release_that_answers_only_errors_gets_no_request(desk):
    desk.run(
        "sed -i 's/^step_timeout_s = 180/step_timeout_s = 45/' hosts.toml\n"
        "sh install-on-hosts --steps steps.sh peerupgrade-*.whl hosts.toml root@web{1,2,3}\n"
        "git -C ~/shop checkout -q v1.1.0 .\n"
        "echo 'app.before_request(lambda: 1 / 0)' >>~/shop/app.py; tag v1.3.0"
    )
    status, printed = desk.attempt(f"{ON_WEB1} upgrade start 1.3.0 --on-unhealthy all --wait")
    assert status == 5, printed
    assert releases_seen(desk) == running(desk) == {"1.0.0"}


def test_both_spellings_work_and_a_release_that_was_cleaned_up_is_built_again(desk):
    desk.run("git -C ~/shop checkout -q v1.1.0 .; tag v2.0.0")
    for host in HOSTS:
        desk.run(
            f"ssh root@{host} 'cd /opt/myapp/releases && runuser -u peerupgrade mkdir 0.{{1..5}}'"
        )
    desk.run(f"{ON_WEB1} upgrade start v2.0.0 --soak 0s --wait")
    assert running(desk) == {"2.0.0"}
    kept = desk.run("ssh root@web2 ls /opt/myapp/releases").split()
    assert len(kept) == 5
    assert {"1.0.0", "2.0.0"} <= set(kept)
    assert "1.1.0" not in kept

    desk.run(f"{ON_WEB1} rollback v1.1.0 --yes --soak 0s --wait")
    assert running(desk) == {"1.1.0"}
    assert releases_seen(desk) <= {"1.0.0", "1.1.0", "2.0.0"}


def test_a_running_host_is_not_moved_to_another_cluster(desk):
    printed = desk.run(
        "sed '/^cluster =/d' hosts.toml >other.toml\n"
        "sh install-on-hosts peerupgrade-*.whl other.toml root@web3 2>&1 || true"
    )
    assert 'Write cluster = "myapp" in the settings' in printed
    assert "myapp" in desk.run("ssh root@web3 grep ^cluster /etc/peerupgrade/peerupgrade.toml")


def test_a_unit_for_the_workstation_and_unreadable_settings_are_repaired(desk):
    desk.run(
        "peerupgrade init >/dev/null\n"
        "ssh root@web3 'systemctl stop peerupgrade; chown root /etc/peerupgrade/peerupgrade.toml'\n"
        "scp -q peerupgrade.service root@web3:/etc/systemd/system/"
    )
    printed = desk.run("sh install-on-hosts peerupgrade-*.whl hosts.toml root@web3")
    assert printed.count("peerupgrade.service is not used, because this host lacks") == 2
    assert "its program is healthy" in printed
    assert desk.run("ssh root@web3 systemctl show -P User peerupgrade") == "peerupgrade\n"
    assert "GET failed" not in desk.run("cat ~/answers")
