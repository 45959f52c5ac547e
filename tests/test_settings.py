"""What `Settings` refuses, how it is copied, and how it is read from the environment."""

import asyncio
import copy
import json
import pickle
from dataclasses import asdict, fields, replace
from types import MappingProxyType
from unittest import mock

import msgspec
import pytest

from peerupgrade import ConfigError, Node, Settings
from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.agent.probes.installed_version import read_installed
from peerupgrade.base.reading.sources import host_name, variable_name
from peerupgrade.settings import DECLARED, ignored_variables
from peerupgrade.testing import rolling

GIVEN = {"name": "a", "installed": "1.0"}


@pytest.mark.parametrize("name", [one.name for one in fields(Settings)])
@pytest.mark.parametrize("value", [None, object(), b"1.0"])
def test_a_value_of_another_type_is_refused_by_name(name, value):
    if value is None and name in ("changes", "bake_s", "on_stop"):
        return  # its default
    with pytest.raises(ConfigError, match=f"^{name} (is|of the type) .+: give "):
        Settings(**GIVEN | {name: value})


def test_a_number_in_place_of_a_version_is_to_be_quoted():
    with pytest.raises(ConfigError, match=r"installed is 1\.1") as no:
        Settings(name="a", installed=1.10)
    assert no.value.hint == 'give text, in quotes, such as "1.10"'


def test_a_secret_of_a_wrong_type_is_not_shown():
    with pytest.raises(ConfigError) as refused:
        Settings(**GIVEN, token=8675309)
    assert "8675309" not in f"{refused.value} {refused.value.hint}"


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"version_scheme": "roman"}, "version_scheme is 'roman'"),
        ({"version_scheme": "list"}, "version_list is missing"),
        (
            {"version_list": "versions.txt"},
            "is pep440, but version_list is versions",
        ),
    ],
)
def test_a_scheme_and_its_list_belong_together(changes, why):
    with pytest.raises(ConfigError, match=why):
        Settings(**GIVEN | changes)


def test_the_state_directory_can_be_a_path(tmp_path):
    settings = Settings(name="a", installed="1.0", state_dir=tmp_path)
    assert settings.state_dir == str(tmp_path)


@pytest.mark.parametrize("kind", [set, frozenset])
def test_a_set_of_changes_is_refused(kind):
    with pytest.raises(ConfigError, match="changes is a set"):
        Settings(name="a", changes=kind(["titles", "cents"]))
    with pytest.raises(ConfigError, match="changes is a set"):
        rolling(old=print, new=print, changes=kind(["titles", "cents"]))


# --- copies ---------------------------------------------------------------------------------------

EXAMPLES = {
    "standalone": {"standalone": True, "installed": "1.0"},
    "plain": GIVEN,
    "version 0": {"name": "a", "installed": "0"},
    "no changes yet": {"name": "a", "changes": []},
    "no changes yet, installed": {"name": "a", "changes": [], "installed": "0"},
    "ephemeral": {"ephemeral": True, "changes": ["titles", "cents"]},
    "no bake time": GIVEN | {"ephemeral": True, "bake_s": 0},
    "observer": GIVEN | {"observer": True},
    "machines": GIVEN | {"gossip_between_machines": True, "store": "redis://s"},
    "loopback": GIVEN | {"gossip_between_machines": True, "gossip": "127.0.0.1:0"},
    "the rest": {
        **GIVEN,
        **dict.fromkeys(("cluster", "zone", "state_dir", "build", "version_list", "token"), "x"),
        **dict.fromkeys(("tokens", "certificate", "certificate_key", "client_ca", "keyring"), "y"),
        **dict.fromkeys(("lock_ttl_s", "quarantine_s", "lease_s", "bake_s", "guard_max_s"), 7.5),
        **dict.fromkeys(("start_timeout_s", "stop_timeout_s"), 8),
        **dict.fromkeys(("min_replicas", "partitions", "bootstrap_expect"), 2),
        **dict.fromkeys(("listen", "address", "advertise"), "127.0.0.1:1"),
        "labels": {"upgrade": "last"},
        "lowest_supported": "0.9",
        "version_scheme": "list",
        "moved_from": "redis://old",
        "lock_servers": ("redis://b", "redis://c"),
        "conversion_pace": "full",
        "on_stop": "stay",
        "insecure_http": True,
        "join": ("127.0.0.1:2",),
    },
}


def through_yaml(settings):
    yaml = pytest.importorskip("yaml")
    return Settings(**yaml.safe_load(yaml.safe_dump(asdict(settings))))


def pydantic_model():
    class Model(pytest.importorskip("pydantic_settings").BaseSettings, env_prefix="SHOP_"):
        node: Settings

    return Model


def through_pydantic(settings):
    model = pydantic_model()
    return model.model_validate_json(model(node=settings).model_dump_json()).node


COPIES = {
    "asdict": lambda settings: Settings(**asdict(settings)),
    "replace": replace,
    "deepcopy": copy.deepcopy,
    "pickle": lambda settings: pickle.loads(pickle.dumps(settings)),
    "json": lambda settings: Settings(**json.loads(json.dumps(asdict(settings)))),
    "msgspec": lambda settings: msgspec.json.decode(msgspec.json.encode(settings), type=Settings),
    "yaml": through_yaml,
    "pydantic": through_pydantic,
}
each_example = pytest.mark.parametrize("given", EXAMPLES.values(), ids=EXAMPLES)
each_copy = pytest.mark.parametrize("copied", COPIES.values(), ids=COPIES)


def test_the_examples_give_every_field():
    assert set().union(*EXAMPLES.values()) == {one.name for one in fields(Settings)}


@each_example
@each_copy
def test_a_copy_means_the_same(given, copied):
    settings = copied(Settings(**given))
    assert settings == Settings(**given)
    assert settings.has_changes == ("changes" in given)


@each_copy
def test_a_changed_copy_gets_its_bake_time_and_opens_no_port(copied):
    assert replace(copied(Settings(**GIVEN)), ephemeral=True).bake_s == 900
    assert replace(copied(Settings(**GIVEN)), ephemeral=True, bake_s=0).bake_s == 0
    explicit = copied(Settings(**GIVEN, bake_s=0, gossip="127.0.0.1:0"))
    assert replace(explicit, ephemeral=True).bake_s == 0
    assert replace(explicit, gossip_between_machines=True).gossip == "127.0.0.1:0"


@each_copy
def test_labels_of_any_mapping_can_be_copied(copied):
    assert copied(Settings(**GIVEN, labels=MappingProxyType({"a": "b"}))).labels == {"a": "b"}


def test_programs_read_plain_defaults():
    settings = Settings(**GIVEN)
    assert (settings.changes, settings.bake_s, settings.gossip) == ((), None, "127.0.0.1:0")


@each_example
def test_pydantic_applies_the_same_defaults(given, monkeypatch):
    monkeypatch.setenv("SHOP_NODE", json.dumps(given))
    settings = pydantic_model()().node
    assert (settings, settings.has_changes) == (Settings(**given), "changes" in given)


# --- the environment ------------------------------------------------------------------------------


@each_example
def test_variables_mean_the_same_to_a_program_and_an_agent(given, monkeypatch):
    for name, value in given.items():
        monkeypatch.setenv(variable_name(name), json.dumps(value))
    of_agent = Settings(**read_configuration({}, None).node)
    assert Settings.from_env() == of_agent == Settings(**given)


def test_a_variable_overrides_a_default_unless_it_is_empty(monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_NAME", "web-{host}")
    monkeypatch.setenv("PEERUPGRADE_CHANGES", "")
    settings = Settings.from_env(name="a", changes=["cents"])
    assert (settings.name, settings.changes) == (f"web-{host_name()}", ("cents",))
    monkeypatch.setenv("PEERUPGRADE_LEASE_S", "long")
    with pytest.raises(ConfigError, match="PEERUPGRADE_LEASE_S is 'long'"):
        Settings.from_env(**GIVEN)


@pytest.mark.parametrize("name", ["store", "token"])
def test_a_variable_can_name_the_file_of_a_secret(name, monkeypatch, tmp_path):
    (tmp_path / "secret").write_text("redis://s\n")
    monkeypatch.setenv(variable_name(f"{name}_file"), str(tmp_path / "secret"))
    assert getattr(Settings.from_env(**GIVEN, **{name: "other"}), name) == "redis://s"
    monkeypatch.setenv(variable_name(name), "redis://t")
    with pytest.raises(ConfigError, match="are alternatives"):
        Settings.from_env(**GIVEN)


def test_ignored_variables_are_named_without_their_values(monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_CLUSTER", "default")
    assert ignored_variables(Settings(**GIVEN)) == ""
    monkeypatch.setenv("PEERUPGRADE_CLUSTER", "shop")
    monkeypatch.setenv("PEERUPGRADE_STORE", "redis://:hunter2@s")
    warning = ignored_variables(Settings(**GIVEN))
    assert "PEERUPGRADE_STORE and PEERUPGRADE_CLUSTER" in warning
    assert "hunter2" not in warning
    assert ignored_variables(Settings.from_env(**GIVEN)) == ""
    assert ignored_variables(Settings(**GIVEN, store="redis://t", cluster="own")) == ""


@pytest.mark.parametrize("source", ["file", "variable", "option"])
@pytest.mark.parametrize("installed", ["", "1.0"])
def test_an_agent_accepts_an_empty_list_of_changes(source, installed, monkeypatch, tmp_path):
    file, options = tmp_path / "node.toml", {"ephemeral": True, "installed": installed}
    file.write_text("changes = []" if source == "file" else "")
    monkeypatch.setenv("PEERUPGRADE_CHANGES", "[]" if source == "variable" else "")
    options |= {"changes": ("[]",)} if source == "option" else {}
    configuration = read_configuration(options, str(file))
    configuration.check_complete(steps_read_version=False)
    settings = configuration.settings_with(asyncio.run(read_installed(configuration, None)))
    assert settings.installed == (installed or "0")
    assert settings.has_changes == ("changes" in configuration.node) == (not installed)


@pytest.mark.parametrize("name", sorted(DECLARED.keys() - {*GIVEN, "ephemeral"}))
def test_a_declared_default_means_the_same_as_no_value(name):
    given = GIVEN | {"ephemeral": True}
    assert Settings(**given, **{name: DECLARED[name].default}) == Settings(**given)


def test_an_unknown_variable_is_named_without_its_value(monkeypatch, caplog):
    for name in ("STORE_URL", "SERVICE_HOST", "DEBUG", "ZONE"):
        monkeypatch.setenv(f"PEERUPGRADE_{name}", "hidden")
    Settings.from_env(**GIVEN)
    assert caplog.messages == [
        "PEERUPGRADE_STORE_URL is not a setting of this node and has no effect: did you mean"
        " PEERUPGRADE_STORE?"
    ]


@pytest.mark.parametrize("standalone", [False, True])
def test_the_settings_of_a_node_can_be_patched(standalone):
    node = Node(settings := Settings(**GIVEN, standalone=standalone))
    with mock.patch.object(node, "settings") as stand_in:
        with mock.patch.object(node, "settings", replace(settings, zone="z")):
            assert node.settings.zone == "z"
        assert node.settings is stand_in
    assert node.settings is settings


@pytest.mark.parametrize("how", COPIES)
@pytest.mark.parametrize("given", [{}, {"on_stop": "leave", "bake_s": 0}])
def test_a_copy_knows_whether_on_stop_and_bake_s_were_given(how, given):
    settings = COPIES[how](Settings(**GIVEN, **given))
    assert (settings.on_stop, settings.bake_s) == (given.get("on_stop"), given.get("bake_s"))


@pytest.mark.parametrize("given", [{"bake_s": -1}, {"bake_s": float("nan")}, {"on_stop": "go"}])
def test_a_setting_that_may_be_none_is_still_checked(given):
    with pytest.raises(ConfigError, match=next(iter(given))):
        Settings(**GIVEN, **given)


def test_a_variable_can_give_on_stop(monkeypatch):
    assert Settings.from_env(**GIVEN).on_stop is None
    monkeypatch.setenv("PEERUPGRADE_ON_STOP", "leave")
    assert Settings.from_env(**GIVEN).on_stop == "leave"
