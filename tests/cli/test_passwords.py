"""No part of a password is printed, whatever is wrong with its URL."""

import socket
import traceback

import pytest

from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.errors import ConfigError

SIGNS = [*"[]/?#@:,% \"'<>&=$\\", "\N{FULLWIDTH SOLIDUS}", "://"]
PASSWORDS = [f"Zq1{first}Zq2{second}Zq3" for first in SIGNS for second in SIGNS]
URLS = [
    "redis://:{}@host",
    "rediss://user:{}@host:1/0?ssl_min_version=772",
    "redis://{}@host",
    "redis:/:{}@host",
    "redis+sentinel://:{}@a,b/main",
    "redis+sentinel://:{}@a",
    "redis+cluster://:{}@a,b",
    "unix://:{}@/run/r.sock",
    "unix:///:{}@/run/r.sock",
    "redis://host?password={}",
    "redis+sentinel://a/main?sentinel_password={}",
]


def shown(text):
    try:
        return str(parse_store_url(text))
    except ConfigError:
        return traceback.format_exc()


def passwords_of(url):
    """Without a colon in the URL, one in the password makes a correct URL with a user name."""
    return [password for password in PASSWORDS if "//{}" not in url or ":" not in password]


@pytest.mark.parametrize("url", URLS)
def test_neither_the_url_nor_its_error_shows_it(url):
    assert not [password for password in passwords_of(url) if "Zq" in shown(url.format(password))]


@pytest.mark.parametrize("url", URLS)
def test_it_is_masked_in_a_message_that_quotes_the_url(url):
    # Unless a colon announces a password, a space must be taken for the end of the URL.
    passwords = [password for password in passwords_of(url) if ":{}" in url or " " not in password]
    texts = [masked(f"cannot use {url.format(password)!r}") for password in passwords]
    assert not [text for text in texts if "Zq" in text]


def test_brackets_need_no_escapes():
    url = parse_store_url("redis+cluster://:k[Zq]2@[::1]:1,[::1]:2")
    assert (url.password, url.hosts) == ("k[Zq]2", (("::1", 1), ("::1", 2)))


@pytest.mark.parametrize(
    "words",
    [
        "status --store {}",
        "status --stor={}",
        "status --server {}",
        "status --node {}",
        "status {}",
        "{}",
        "node --check --name a --installed 1 --store {}",
        "node --check --name a --installed 1 --moved-from {}",
        "node --check --name a --installed 1 --store-file {}",
        "node --check --config {}",
        "start-over --store {}",
        "load-test --store {}",
    ],
)
@pytest.mark.parametrize("scheme", ["redis://", ""])
def test_no_command_prints_it(run, monkeypatch, words, scheme):
    def no_address(*_args, **_options):
        raise socket.gaierror

    monkeypatch.setattr(socket, "getaddrinfo", no_address)
    monkeypatch.setenv("PEERUPGRADE_DEBUG", "1")
    _, out, err = run(*words.format(f"{scheme}:Zq1[Zq2]@Zq3/Zq4#Zq5@store.test:6379").split())
    assert "Zq" not in out + err
