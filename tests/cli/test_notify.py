"""`notify`, and what `why` says of refused notifications."""

from peerupgrade.errors import ExitCode


def test_a_test_message_is_accepted_or_refused(run, node):
    code, out, _ = run("notify", "hello", "--by", "ann")
    assert (code, node.asked) == (ExitCode.OK, [("hello", "ann")])
    assert out == "notify_url  accepted\n"
    node.receivers = {"notify_url": "status 400: empty message", "notify_command": ""}
    code, out, _ = run("notify")
    assert code == ExitCode.NOT_SETTLED
    assert "status 400: empty message" in out


def test_without_a_receiver_it_names_the_settings(run, node):
    node.receivers = {}
    code, _, err = run("notify")
    assert code == ExitCode.NOT_FOUND
    assert "set notify_url or notify_command" in err


def test_why_shows_what_receivers_refuse(run, node):
    node.refused = ["status 400: empty message"]
    code, out, err = run("why")
    assert (code, "older_version" in out) == (ExitCode.NOT_SETTLED, True)
    assert "1 notification could not be sent: status 400: empty message" in err
