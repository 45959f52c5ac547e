"""The guide's recipes for adding and retiring a host, with real agents and a client."""

import json
from pathlib import Path

import pytest

from tests.guide.blocks import blocks
from tests.guide.reader import Reader
from tests.support.fork_server import install

SERVER = Path(__file__).parents[1] / "acceptance" / "server.py"
# Each program answers with the name of its node. The client sends requests to the nodes that have a
# file in `balancer`, and holds a lock meanwhile, for which the drain step waits.
_HOSTS = """
mkdir balancer
cat >steps.sh <<'END'
case $PEERUPGRADE_STEP in
drain) flock busy rm -f balancer/$PEERUPGRADE_NAME && curl -fsS $URL >>drained ;;
undrain) echo $URL >balancer/$PEERUPGRADE_NAME ;;
esac
END
cat >client.sh <<'END'
for url in $(cat balancer/*); do echo "$(curl -fsS $url || echo failed)" >>answers; done
END
declare -A agents ports=([n1]=8001 [n2]=8002 [n3]=8003)
start() {
    url=http://127.0.0.1:${ports[$1]}/
    URL=$url PEERUPGRADE_HEALTHY_AFTER_S=0.5 peerupgrade node --name $1 \\
        --installed-command "cat version" --run "python3 $SERVER ${ports[$1]} $1 none 0" \\
        --health-url $url --drain-command "sh steps.sh" --undrain-command "sh steps.sh" 2>>$1.log &
    agents[$1]=$!
}
stop() { kill ${agents[$1]}; wait -f ${agents[$1]}; }
systemctl() { stop $host; }
peerupgrade() {
    case $1 in node) exec peerupgrade "$@" ;; *) command peerupgrade "$@" --node n1 ;; esac
}
echo 1.0 >version
for name in n1 n2; do
    start $name
    until test -s balancer/$name; do sleep 0.3; done
done
while sleep 0.05; do flock busy sh client.sh; done &
"""


def recipe(words):
    (block,) = (block for block in blocks("deploy") if words in block.text)
    return block.text


@pytest.fixture
def reader(tmp_path, tmp_path_factory):
    path = tmp_path_factory.mktemp("bin")
    server = install(path)
    with Reader(tmp_path, path) as made:
        yield made
    server.kill()
    server.wait()


def test_a_host_is_added_and_another_is_retired_without_a_failed_request(reader):
    reader.run(f"SERVER='{SERVER}'\n{_HOSTS}")
    reader.run("start n3; until grep -qs n3 answers; do sleep 0.1; done")

    reader.run("host=n2\n" + recipe("systemctl disable"))
    assert (reader.directory / "drained").read_text() == "n2"  # it still answered then
    assert reader.run("ls balancer").split() == ["n1", "n3"]
    reader.run("if curl -fs http://127.0.0.1:8002/; then false; fi")
    left = json.loads(reader.run("peerupgrade members --json"))
    assert [one["name"] for one in left["members"] if one["registered"]] == ["n1", "n3"]
    assert left["slots"] == []
    assert "failed" not in (reader.directory / "answers").read_text()

    # A wait for n2 would show now.
    reader.run(
        "echo 2.0 >version; kill -HUP ${agents[n1]} ${agents[n3]}\n"
        "for _ in $(seq 200); do peerupgrade status | grep 'acting *2.0' && break; sleep 0.3; done"
        "\npeerupgrade status | grep 'acting *2.0'"
    )
