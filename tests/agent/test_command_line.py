"""Commands as settings give them: what is refused, and how they are split."""

import pytest

from peerupgrade.agent.config.command_line import check_placeholders, split_command
from peerupgrade.errors import ConfigError

IN_A_SHELL = [
    "make && make install",
    "grep x file | wc -l",
    "app > app.log",
    "app 2>&1",
    "app >>log",
    "app &",
    "cd /opt; app",
    "app $HOME/x",
    "app ${HOME}",
    "app $(cat port)",
    "app `cat port`",
    "~/bin/app",
]


@pytest.mark.parametrize("command", IN_A_SHELL)
def test_a_command_that_needs_a_shell_is_refused(command):
    with pytest.raises(ConfigError, match=r"it runs without a shell: use sh -c"):
        split_command("run", command)


@pytest.mark.parametrize("command", IN_A_SHELL)
def test_a_shell_may_be_given_as_the_program(command):
    assert split_command("run", f'sh -c "{command}"')[:2] == ["sh", "-c"]
    assert split_command("run", f"sh -c '{command}'") == ["sh", "-c", command]


@pytest.mark.parametrize(
    "command",
    [
        "awk -F '|' '{print $2}' file",
        'app "a;b" --price "5$"',
        r"find . -name x -exec cat {} \;",
        "curl http://127.0.0.1/health?a=1&b=2",
        "app --name=<none>",
    ],
)
def test_similar_arguments_are_no_version_options(command):
    assert len(split_command("run", command)) > 1


def test_an_unknown_placeholder_is_refused():
    with pytest.raises(ConfigError, match=r"\{versoin\}: did you mean \{version\}\?"):
        check_placeholders("run", "app {versoin}", "version")
    with pytest.raises(ConfigError, match=r"in braces: the only placeholder is \{version\}"):
        check_placeholders("run", "app {port}", "version")
    check_placeholders("run", "sh -c 'app {version} ${HOME}'", "version")


@pytest.mark.parametrize("command", ["sh -c “exit 1”", "df –h"])  # noqa: RUF001
def test_typographic_quotes_and_hyphens_are_refused(command):
    with pytest.raises(ConfigError, match="text programs and web pages replace them"):
        split_command("run", command)


def test_typographic_signs_in_texts_are_fine():
    assert split_command("run", "say it’s “so” 'a –b'") == ["say", "it’s", "“so”", "a –b"]  # noqa: RUF001
