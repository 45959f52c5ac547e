"""Secrets are masked in output, and the rest stays readable."""

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peerupgrade.base.wording import secrecy
from peerupgrade.base.wording.secrecy import keep_secret, masked


@pytest.fixture(autouse=True)
def _nothing_configured(monkeypatch):
    monkeypatch.setattr(secrecy, "_configured", set())


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("cannot fetch https://ann:hunter2@pypi/simple: 403", "https://***@pypi/simple: 403"),
        ("git clone https://ghp_hunter2@github.com/a/b", "https://***@github.com/a/b"),
        ("redis://:hun/ter2@db:6379/0 refused", "redis://***@db:6379/0 refused"),
        ("postgres://a:hunter2@x,b:hunter2@y/db", "postgres://***@y/db"),
        ("password=hunter2 user=ann", "password=*** user=ann"),
        ("PGPASSWORD=hunter2 psql", "PGPASSWORD=*** psql"),
        ('{"password": "hunter2, too", "user": "ann"}', '{"password": ***, "user": "ann"}'),
        ("db.password: 'hunter2'", "db.password: ***"),
        ("?token=hunter2&page=2", "?token=***&page=2"),
        ("AWS_SECRET_ACCESS_KEY=hunter2", "AWS_SECRET_ACCESS_KEY=***"),
        ("X-Api-Key: hunter2", "X-Api-Key: ***"),
        ("Authorization: Basic aHVudGVyMg== sent", "Authorization: *** sent"),
        ("'Authorization': 'Bearer hunter2', 'Accept': 'a/b'", "'***', 'Accept': 'a/b'"),
        ("got Bearer hunter2.x.y back", "got Bearer *** back"),
        ("deploy --token hunter2 --force", "deploy --token *** --force"),
        ("curl -u ann:hunter2 http://x", "curl -u *** http://x"),
        ("Server=db;Uid=sa;Pwd=hunter2;", "Pwd=***;"),
        (
            "a -----BEGIN RSA PRIVATE KEY-----\nhunter2\n-----END RSA PRIVATE KEY----- b",
            "a *** b",
        ),
    ],
    ids=lambda text: text[:24],
)
def test_credentials_are_recognized_by_their_position(text, shown):
    assert shown in masked(text)
    assert "hunter2" not in masked(text)
    assert masked(masked(text)) == masked(text)


@pytest.mark.parametrize(
    "text",
    [
        "http://localhost:4873/@scope/pkg answers 404",
        "https://registry/@scope/pkg",
        "PWD=/home/ann",
        "redis://ann:***@db:6379/0",
        "mail ann@example.com, 3 tokens left",
        "no room on /var: 12 MB are left",
        "cannot read token_file /run/secrets/token.txt: No such file or directory",
        "/etc/app/password: Permission denied",
        "/run/credentials: Input/output error at 7",
        "the credentials: they are too old",
        "docker run --user 1000:1000 shop",
        "POSTGRES_PASSWORD_FILE=/run/secrets/db: Is a directory",
        "SyntaxError: Unexpected token: }",
        "bearer tokens are required",
        "authorization: none was given",
    ],
)
def test_other_text_stays_readable(text):
    assert masked(text) == text


_SOUGHT = [
    re.compile(pattern, re.IGNORECASE | re.DOTALL)
    for pattern, _ in secrecy._PATTERNS
    if "(?<=://)" not in pattern
]


@pytest.mark.parametrize("pattern", _SOUGHT, ids=lambda pattern: pattern.pattern[:24])
@settings(max_examples=10)
@given(data=st.data())
def test_no_pattern_is_left_out(pattern, data):
    """A text is only searched if it contains one of the hints."""
    assert secrecy._HINTS.search(data.draw(st.from_regex(pattern)))


def test_configured_secrets_are_masked_everywhere():
    keep_secret("s3cret/word", "", "pw")
    assert masked("it said s3cret/word, s3cret%2Fword and pw") == "it said ***, *** and ***"
    assert masked("pwn is no pw1") == "pwn is no pw1"


def test_a_secret_that_is_a_word_is_masked_only_as_a_word():
    keep_secret("pass")
    assert masked("the password is pass") == "the password is ***"
