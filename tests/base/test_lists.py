"""A list in a variable or an option has one reading, or it is refused."""

import pytest

from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.errors import ConfigError


@pytest.fixture(params=["variable", "option"])
def read(request, monkeypatch):
    def read(name, text):
        if request.param == "option":
            return read_configuration({name: (text,)}, None).value(name)
        monkeypatch.setenv(f"PEERUPGRADE_{name.upper()}", text)
        return read_configuration({}, None).value(name)

    return read


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [
        ("changes", "a,b, c,", ("a", "b", "c")),
        ("changes", '["a", "b"]', ("a", "b")),
        ("changes", "[]", ()),
        ("join", "[::1]:80,[::2]:80", ("[::1]:80", "[::2]:80")),
        ("lock_servers", "redis://a, redis://b", ("redis://a", "redis://b")),
        (
            "lock_servers",
            "redis+sentinel://a,b/x,redis://c",
            ("redis+sentinel://a,b/x", "redis://c"),
        ),
        ("labels", "rack=a, upgrade=last,", {"rack": "a", "upgrade": "last"}),
        ("labels", "racks=a,b,os=x", {"racks": "a,b", "os": "x"}),
        ("labels", "key=YQ==,os=x", {"key": "YQ==", "os": "x"}),
        ("labels", "note=it's,os=don't", {"note": "it's", "os": "don't"}),
        ("labels", "a=,b=http://h/?c=d", {"a": "", "b": "http://h/?c=d"}),
        ("labels", """a="b,c=d",e=' f; g=h'""", {"a": "b,c=d", "e": " f; g=h"}),
        ("labels", """{"os": 1.10, "note": "'a' "}""", {"os": "1.10", "note": "'a' "}),
        ("steps", "pip,pip.package=app[a,b]", ("pip", "pip.package=app[a,b]")),
        ("steps", 'pip.package="a,b"', ("pip.package=a,b",)),
    ],
)
def test_a_list_with_one_reading_is_read(read, name, text, value):
    assert read(name, text) == value


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("labels", "dn=CN=a,OU=b"),
        ("labels", "dn=CN=a, OU=b"),
        ("labels", "docs=http://h,upgrade=last"),
        ("labels", "rack=a;upgrade=last"),
        ("labels", "rack=a; upgrade=last"),
        ("labels", 'note="a,os=x'),
        ("steps", "pip.package=a,systemd"),
    ],
)
def test_a_list_with_two_readings_is_refused(read, name, text):
    with pytest.raises(ConfigError, match=r"has two readings.* put its value in quotes"):
        read(name, text)


def test_a_boolean_in_json_becomes_a_text(read):
    assert read("labels", '{"rack": "r1", "ssd": true}') == {"rack": "r1", "ssd": "True"}


@pytest.mark.parametrize("text", ['["a", ', "['a']", '{"a": null}', '{"a=b": "c"}'])
def test_json_that_is_no_list_of_texts_is_refused(read, text):
    with pytest.raises(ConfigError, match="begins like JSON"):
        read("labels", text)


def test_spaces_separate_items_only_in_a_variable(monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_LABELS", 'note="a b" rack=a')
    assert read_configuration({}, None).value("labels") == {"note": "a b", "rack": "a"}
    assert read_configuration({"labels": ("note=a b",)}, None).value("labels") == {"note": "a b"}
    with pytest.raises(ConfigError, match="--labels has two readings"):
        read_configuration({"labels": ("rack=a upgrade=last",)}, None)


def test_only_spaces_separate_commands(monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_LABEL_COMMANDS", """a="echo 1,b=2" c="'my app'" """)
    assert read_configuration({}, None).agent.label_commands == {"a": "echo 1,b=2", "c": "'my app'"}
    monkeypatch.setenv("PEERUPGRADE_LABEL_COMMANDS", 'a="echo 1",b="echo 2"')
    with pytest.raises(ConfigError, match=r"has two readings.* separate several items by spaces"):
        read_configuration({}, None)


def test_the_refusal_of_a_secret_shows_none_of_it(monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_PROBE_HEADERS", "X-Key=a,c4n4ry=b;c=d")
    with pytest.raises(ConfigError, match="unclear where its item 2 ends") as refused:
        read_configuration({}, None)
    assert "c4n4ry" not in str(refused.value)
