"""The files for containers are valid, and agree with the settings that the agent knows."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from lightkube import codecs

from peerupgrade import __version__
from peerupgrade.agent.config.configuration import DECLARED
from tests.support import helm
from tests.support.programs import program

DEPLOY = Path(__file__).parents[3] / "peerupgrade" / "guide" / "templates"
PROGRAMS = Path(sys.executable).parent


def succeeds(*command):
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_compose_accepts_its_file():
    command = (program("docker-compose"), "--file", DEPLOY / "compose.yaml", "config")
    found = yaml.safe_load(succeeds(*command))
    assert list(found["services"]) == ["n1", "n2", "n3", "store"]


def objects_of(manifest):
    """Return the objects of a manifest by their kinds, once their schemas have accepted them."""
    objects = codecs.load_all_yaml(manifest)  # refuses wrong types, and drops unknown fields
    found = list(yaml.safe_load_all(manifest))
    assert [one.to_dict() for one in objects] == found
    return {one["kind"]: one for one in found}


def test_the_manifest_is_the_chart_with_its_default_values():
    manifest = (DEPLOY / "kubernetes.yaml").read_text()
    assert manifest == helm.render(), "run scripts/reference"
    objects_of(manifest)


def test_an_image_can_have_a_digest():
    pinned = "registry.example/shop@sha256:0123"
    pod = objects_of(helm.render(image=pinned))["StatefulSet"]["spec"]["template"]
    assert pod["spec"]["containers"][0]["image"] == pinned
    assert pod["metadata"]["labels"]["app.kubernetes.io/version"] == "1.0"


def test_every_container_can_have_the_limits_that_a_quota_requires():
    limited = {"resources": {"limits": {"cpu": "1"}}}
    pod = objects_of(helm.render(agent=limited, container=limited))["StatefulSet"]["spec"]
    spec = pod["template"]["spec"]
    for container in (*spec["initContainers"], *spec["containers"]):
        assert container["resources"]["limits"]["cpu"] == "1"


def test_the_chart_has_no_faults():
    assert "0 chart(s) failed" in helm.run("lint", "--strict", helm.CHART)


def test_values_change_every_object_that_depends_on_them():
    found = objects_of(
        helm.render(
            "shop",
            image="registry.example/shop",
            version="2.0",
            replicas=5,
            port=80,
            health="/up?for=a, b",
            user=1000690000,
            container={
                "env": [{"name": "MODE", "value": "fast"}],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
                "lifecycle": {"preStop": {"exec": {"command": ["leave"]}}},
            },
            pod={
                "terminationGracePeriodSeconds": 600,
                "volumes": [{"name": "data", "emptyDir": {}}],
                "initContainers": [{"name": "migrate", "image": "shop"}],
                "containers": [{"name": "proxy", "image": "proxy"}],
            },
            annotations={"prometheus.io/scrape": "true"},
            storageClassName="quick",
            agent={
                "image": "agent:1",
                "env": [
                    {"name": "PEERUPGRADE_ZONE", "value": "a"},
                    {"name": "PEERUPGRADE_ON_STOP", "value": "leave"},
                ],
            },
        )
    )
    assert found["Role"]["rules"][0]["resourceNames"] == [f"shop-{number}" for number in range(5)]
    template = found["StatefulSet"]["spec"]["template"]
    assert template["metadata"]["labels"]["app.kubernetes.io/version"] == "2.0"
    assert template["metadata"]["annotations"] == {"prometheus.io/scrape": "true"}
    assert template["spec"]["terminationGracePeriodSeconds"] == 600
    assert template["spec"]["securityContext"]["runAsUser"] == 1000690000
    assert template["spec"]["volumes"][-1]["name"] == "data"
    (agent, migration), (program, proxy) = (
        template["spec"][kind] for kind in ("initContainers", "containers")
    )
    assert (migration["name"], proxy["name"]) == ("migrate", "proxy")
    settings = {one["name"]: one.get("value") for one in agent["env"]}
    assert settings["PEERUPGRADE_BOOTSTRAP_EXPECT"] == "5"
    assert settings["PEERUPGRADE_HEALTH_URL"] == "http://localhost:80/up?for=a, b"
    assert (settings["PEERUPGRADE_ZONE"], settings["PEERUPGRADE_ON_STOP"]) == ("a", "leave")
    assert len(settings) == len(agent["env"]), "the API server refuses or drops duplicates"
    assert (program["image"], program["env"]) == (
        "registry.example/shop:2.0",
        [{"name": "MODE", "value": "fast"}],
    )
    assert program["readinessProbe"]["httpGet"]["path"] == "/up?for=a, b"
    assert program["lifecycle"] == {"preStop": {"exec": {"command": ["leave"]}}}
    assert program["resources"]["limits"] == {"memory": "512Mi"}
    assert program["volumeMounts"][-1] == {"name": "data", "mountPath": "/data"}
    (claim,) = found["StatefulSet"]["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["storageClassName"] == "quick"


def test_the_platform_can_choose_the_user():
    pod = objects_of(helm.render(user=None))["StatefulSet"]["spec"]["template"]["spec"]
    assert "runAsUser" not in pod["securityContext"]
    (agent,) = pod["initContainers"]
    assert {"name": "LOGNAME", "value": "agent"} in agent["env"], "no author without a user name"


@pytest.mark.parametrize(
    "values",
    [
        {"replcas": 5},
        {"replicas": None},
        {"version": 2.0},
        {"version": "2.0+a"},
        {"pod": {"securityContext": {"fsGroup": 1}}},
        {"container": {"image": "shop:2.0"}},
    ],
)
def test_values_that_would_be_misread_are_refused(values):
    with pytest.raises(helm.HelmError, match=next(iter(values))):
        helm.render(**values)


def test_the_packed_chart_is_the_chart(tmp_path):
    packed = tmp_path / "chart.tgz"
    command = [PROGRAMS / "peerupgrade", "template", packed.name]
    with packed.open("wb") as file:
        subprocess.run(command, stdout=file, check=True)
    assert helm.render(chart=packed) == helm.render()


@pytest.mark.parametrize(
    "name", ["Dockerfile", "compose.yaml", "deployment.yaml", "exporter.yaml", "kubernetes.yaml"]
)
def test_every_variable_is_a_setting(name):
    used = set(re.findall(r"\bPEERUPGRADE_([A-Z_]+)\b", (DEPLOY / name).read_text()))
    assert used - {"ACTING"} <= {setting.upper() for setting in DECLARED}


def test_every_image_of_peerupgrade_has_the_version_of_the_package():
    text = "".join(file.read_text() for file in DEPLOY.rglob("*") if file.is_file())
    tags = set(re.findall(r"peerupgrade:(\d+(?:\.\w+)+)", text))
    assert tags == {__version__}, "run scripts/reference"
