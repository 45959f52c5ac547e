"""`peerupgrade guide`."""

from peerupgrade.errors import ExitCode


def test_without_a_terminal_a_page_is_markdown(run):
    code, out, _ = run("guide", "store")
    assert (code, out.partition("\n")[0]) == (0, "# Choose and configure the store")


def test_an_unknown_page_is_named(run):
    code, _, err = run("guide", "nonsense")
    assert (code, err) == (
        ExitCode.NOT_FOUND,
        "peerupgrade: the guide has no page 'nonsense'; list them: peerupgrade guide\n",
    )
