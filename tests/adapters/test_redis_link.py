"""Store URLs, and connections to a single server."""

import asyncio
import os
import signal
import socket
import ssl
import time

import pytest

from peerupgrade.adapters.redis.errors import ProtocolError, ReplyError, redis_errors
from peerupgrade.adapters.redis.link import Access, RedisLink
from peerupgrade.adapters.redis.preflight import ServerFacts, ServerProblem, preflight, problems
from peerupgrade.adapters.redis.url import StoreUrl, parse_store_url
from peerupgrade.errors import ConfigError, UnavailableError
from tests.adapters.topologies import (
    KEY,
    PASSWORD,
    PATIENCE_S,
    connected,
    link_to,
    port_of,
    started,
)
from tests.support.authority import own_authority
from tests.support.ports import free_port
from tests.support.server import answering, greet
from tests.support.servers import on_every_server

on_both_addresses = pytest.mark.parametrize("tcp", [False, True], ids=["unix", "tcp"])


class TestUrl:
    """URLs of stores."""

    @pytest.mark.parametrize(
        ("text", "url", "redacted"),
        [
            (
                "redis://localhost",
                StoreUrl("tcp", hosts=(("localhost", 6379),)),
                "redis://localhost:6379/0",
            ),
            (
                "redis://:p%40ss@h:1/3",
                StoreUrl("tcp", hosts=(("h", 1),), db=3, password="p@ss"),
                "redis://:***@h:1/3",
            ),
            (
                "rediss://ann:pw@[::1]:7000?db=2",
                StoreUrl(
                    "tcp",
                    tls=True,
                    hosts=(("::1", 7000),),
                    db=2,
                    username="ann",
                    password="pw",
                ),
                "rediss://ann:***@[::1]:7000/2",
            ),
            ("unix:///run/r.sock", StoreUrl("unix", path="/run/r.sock"), "unix:///run/r.sock"),
            (
                "unix://:pw@/a%20b/r.sock?db=1",
                StoreUrl("unix", path="/a b/r.sock", db=1, password="pw"),
                "unix://:***@/a%20b/r.sock?db=1",
            ),
            (
                "redis+sentinel://:pw@a:1,b/main",
                StoreUrl("sentinel", hosts=(("a", 1), ("b", 26379)), service="main", password="pw"),
                "redis+sentinel://:***@a:1,b:26379/main/0",
            ),
            (
                "rediss+sentinel://a/main/4",
                StoreUrl("sentinel", tls=True, hosts=(("a", 26379),), service="main", db=4),
                "rediss+sentinel://a:26379/main/4",
            ),
            (
                "redis+sentinel://ann:pw@a/main?sentinel_username=w&sentinel_password=x+%26",
                StoreUrl(
                    "sentinel",
                    hosts=(("a", 26379),),
                    service="main",
                    username="ann",
                    password="pw",
                    sentinel_username="w",
                    sentinel_password="x+&",
                ),
                "redis+sentinel://ann:***@a:26379/main/0",
            ),
            (
                "redis+cluster://a/1",
                StoreUrl("cluster", hosts=(("a", 6379),), db=1),
                "redis+cluster://a:6379/1",
            ),
            (
                " valkeys://a:7001/2/\n",
                StoreUrl("tcp", tls=True, hosts=(("a", 7001),), db=2),
                "rediss://a:7001/2",
            ),
            (
                "rediss://a?ssl_cert_reqs=CERT_REQUIRED&ssl_ca_certs=/ca&ssl_certfile=/c&ssl_keyfile=/k",
                StoreUrl(
                    "tcp",
                    tls=True,
                    hosts=(("a", 6379),),
                    ca_file="/ca",
                    certificate_file="/c",
                    key_file="/k",
                ),
                "rediss://a:6379/0",
            ),
            (
                "Valkey+Sentinel://a/main/",
                StoreUrl("sentinel", hosts=(("a", 26379),), service="main"),
                "redis+sentinel://a:26379/main/0",
            ),
            (
                "redis://[fe80::1%25eth0]",
                StoreUrl("tcp", hosts=(("fe80::1%eth0", 6379),)),
                "redis://[fe80::1%eth0]:6379/0",
            ),
            (
                "redis+cluster://a,b:7001",
                StoreUrl("cluster", hosts=(("a", 6379), ("b", 7001))),
                "redis+cluster://a:6379,b:7001",
            ),
            (
                "rediss+cluster://:pw@a/",
                StoreUrl("cluster", tls=True, hosts=(("a", 6379),), password="pw"),
                "rediss+cluster://:***@a:6379",
            ),
        ],
    )
    def test_is_read(self, text, url, redacted):
        parsed = parse_store_url(text)
        assert parsed == url
        assert parsed.redacted == str(parsed) == redacted
        assert url.password == "" or url.password not in repr(parsed) + str(parsed)
        if not (url.password or url.ca_file):
            assert parse_store_url(redacted) == url

    @pytest.mark.parametrize(
        ("text", "what"),
        [
            ("", "has no scheme"),
            ("localhost:6379", "has no scheme"),
            ("http://localhost", "has an unknown scheme"),
            ("redis://", "has no host"),
            ("redis:///0", "has no host"),
            ("redis://a,b", "has more than one host"),
            ("redis://a:99999", "host and port that cannot be read (number 1)"),
            ("redis://a:0", "host and port that cannot be read (number 1)"),
            ("redis://:hidden", "host and port that cannot be read (number 1)"),
            ("redis+cluster://a:1,,b:2", "host and port that cannot be read (number 2)"),
            ("redis://::1:6379", "host and port that cannot be read"),
            ("redis://[::1", "cannot be read"),
            ("redis://hidden@a", "has a user name but no password"),
            ("redis://:hid#den@a", "contains '#'"),
            ("redis://:hidden/x@a/1", "has too long a path"),
            ("redis://a/zero", "has a database that is not a number"),
            ("redis://a/-1", "has a database that is not a number"),
            ("redis://a/1/2", "has too long a path"),
            ("redis://a/1?db=2", "names the database twice"),
            ("redis://a?db=", "has a database that is not a number"),
            ("rediss://a?ssl_validate_ocsp=1", "cannot be applied: ssl_validate_ocsp; remove"),
            ("rediss://a?ssl_cert_reqs=never", "has an unknown ssl_cert_reqs"),
            ("rediss://a?ssl_min_version=1.3", "has an unknown ssl_min_version"),
            ("redis://a?ssl_certfile=x", "ssl_certfile; remove them, or write rediss"),
            ("redis://a?hidden=1", "has unknown options after '?'"),
            ("redis://a?db=1&db=2", "has unknown options after '?'"),
            ("unix://", "has no absolute path"),
            ("unix:///", "has no absolute path"),
            ("unix://run/r.sock", "has no absolute path"),
            ("redis+sentinel://a", "does not name the service"),
            ("redis+sentinel://a/", "does not name the service"),
            ("redis+sentinel://a/main/x", "has a database that is not a number"),
            ("redis+cluster://a/1/2", "has too long a path"),
            ("redis+sentinel://a/main?db=1", "has unknown options after '?'"),
            ("redis+cluster://a?db=1", "has unknown options after '?'"),
        ],
    )
    def test_is_refused(self, text, what):
        with pytest.raises(ConfigError) as caught:
            parse_store_url(text)
        assert what in str(caught.value)
        assert caught.value.hint
        assert "hid" not in str(caught.value)


class TestClient:
    """The client of a link."""

    @on_every_server
    @on_both_addresses
    @pytest.mark.asyncio
    async def test_reaches_the_server(self, tmp_path, binary, tcp):
        async with (
            started(tmp_path, binary, tcp=tcp) as server,
            connected(link_to(server.url)) as client,
        ):
            await client.ask("SET", KEY, "ü")
            assert await client.ask("GET", KEY) == "ü"
            assert not client.lost.done()

    @on_every_server
    @pytest.mark.asyncio
    async def test_uses_the_database_of_the_url(self, tmp_path, binary):
        async with started(tmp_path, binary) as server:
            async with connected(link_to(server.url[:-1] + "5")) as client:
                await client.ask("SET", KEY, "five")
            async with connected(link_to(server.url)) as client:
                assert await client.ask("GET", KEY) is None
                assert "db5:" in await client.ask("INFO", "keyspace")

    @on_every_server
    @pytest.mark.asyncio
    async def test_waits_for_a_free_connection(self, tmp_path, binary):
        async with started(tmp_path, binary) as server, connected(link_to(server.url)) as client:
            assert await asyncio.gather(*(client.ask("INCR", KEY) for _ in range(50)))
            assert await client.ask("GET", KEY) == "50"

    @on_every_server
    @pytest.mark.asyncio
    async def test_a_command_is_never_sent_twice(self, tmp_path, binary):
        async with started(tmp_path, binary) as server:
            link = link_to(server.url, timeout_s=1.0)
            async with connected(link) as client:
                await client.ask("SET", KEY, 0)
                os.kill(server.pid, signal.SIGSTOP)
                # It goes on while a second attempt, if there were one, would be under way.
                loop = asyncio.get_running_loop()
                loop.call_later(1.5, os.kill, server.pid, signal.SIGCONT)
                with pytest.raises(UnavailableError), redis_errors(link.url, "count"):
                    async with asyncio.timeout(120):
                        await client.ask("INCR", KEY)
                await asyncio.sleep(1.0)
            async with connected(link_to(server.url)) as client:
                assert int(await client.ask("GET", KEY)) <= 1

    @on_every_server
    @on_both_addresses
    @pytest.mark.asyncio
    async def test_works_again_after_a_restart(self, tmp_path, binary, tcp):
        async with started(tmp_path, binary, tcp=tcp) as server:
            link = link_to(server.url)
            async with connected(link) as client:
                await server.kill()
                with pytest.raises(UnavailableError), redis_errors(link.url, "ping"):
                    await client.ask("PING")
            await server.start()
            async with connected(link) as client:
                assert await client.ask("PING")

    @pytest.mark.asyncio
    async def test_uses_tls_where_the_url_says_so(self, tmp_path, monkeypatch):
        tls, certificate = own_authority(tmp_path)
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        async with answering(greet, ssl=tls) as port:
            async with connected(link_to(f"rediss://localhost:{port}")) as client:
                assert client._redis._writer.get_extra_info("cipher")
            with pytest.raises(ConfigError, match=r"certificate is not valid for '127\.0\.0\.1'"):
                await link_to(f"rediss://127.0.0.1:{port}").connect()
            monkeypatch.delenv("SSL_CERT_FILE")
            with pytest.raises(ConfigError, match=r"self-signed certificate.*SSL_CERT_FILE"):
                await link_to(f"rediss://localhost:{port}").connect()
            await asyncio.sleep(0.1)  # the server closes those connections, too

    @pytest.mark.asyncio
    async def test_shows_its_certificate_to_a_server_that_requires_one(self, tmp_path):
        """As Redis does by default."""

        tls, certificate = own_authority(tmp_path)
        tls.verify_mode = ssl.CERT_REQUIRED
        tls.load_verify_locations(certificate)
        async with answering(greet, ssl=tls) as port:
            url = f"rediss://localhost:{port}?ssl_ca_certs={certificate}"
            own = f"{url}&ssl_certfile={certificate}&ssl_keyfile="
            async with connected(link_to(f"{own}{tmp_path / 'key'}")) as client:
                assert client._redis._writer.get_extra_info("cipher")
            for wrong in (certificate, "missing"):
                with pytest.raises(ConfigError, match="cannot use the certificates of rediss://"):
                    await link_to(f"{own}{wrong}").connect()

    @pytest.mark.asyncio
    async def test_checks_of_the_certificate_can_be_turned_off(self, tmp_path, caplog):
        tls, certificate = own_authority(tmp_path)
        async with answering(greet, ssl=tls) as port:
            url = f"rediss://127.0.0.1:{port}?ssl_min_version=772&"
            any_name = "ssl_check_hostname=false"
            for options in ("ssl_cert_reqs=none", f"{any_name}&ssl_ca_certs={certificate}"):
                async with connected(link_to(url + options)) as client:
                    assert client._redis._writer.get_extra_info("cipher")
                assert f"{options.partition('&')[0]} accepts" in caplog.text
            with pytest.raises(ConfigError, match="self-signed certificate"):
                await link_to(url + any_name).connect()
            await asyncio.sleep(0.1)  # the server closes those connections, too

    def test_a_url_can_be_shared_with_redis_py(self):
        options = "health_check_interval=30&client_name=web&socket_timeout=5&db=1&password=pw"
        assert parse_store_url(f"redis://a/1?{options}") == parse_store_url("redis://:pw@a/1")

    def test_a_missing_certificate_of_the_client_is_named(self):
        error = ssl.SSLError(1, "x")
        error.reason = "TLSV13_ALERT_CERTIFICATE_REQUIRED"
        pattern = r"requires a certificate of its clients .* append \?ssl_certfile"
        with (
            pytest.raises(ConfigError, match=pattern),
            redis_errors(parse_store_url("rediss://h"), "read"),
        ):
            raise error

    @on_every_server
    @pytest.mark.asyncio
    async def test_reads_its_url_again_when_the_password_has_changed(self, tmp_path, binary):
        async with started(tmp_path, binary) as server:
            urls = [server.url.replace(PASSWORD, "new"), "not a URL"]
            access = Access(parse_store_url(server.url), lambda: urls[0])
            link = RedisLink(access, timeout_s=2.0, slot_key=KEY)
            async with connected(link) as client:
                await client.ask("CONFIG", "SET", "requirepass", "new")
                assert await client.ask("PING")
            async with connected(link) as client:
                await client.ask("CONFIG", "SET", "requirepass", "newer")
            for other in ("not a URL", server.url.replace(PASSWORD, "newer") + "1"):
                urls[0] = other
                with pytest.raises(ConfigError, match="refused the user name or password"):
                    await link.connect()

    @on_every_server
    @pytest.mark.asyncio
    async def test_finds_a_vanished_peer_in_seconds(self, tmp_path, binary):
        async with (
            started(tmp_path, binary) as server,
            connected(link_to(server.url)) as client,
        ):
            sock = client._redis._writer.get_extra_info("socket")
            assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 3000


class TestErrors:
    """Errors of a connection attempt."""

    @on_every_server
    @on_both_addresses
    @pytest.mark.asyncio
    async def test_wrong_password(self, tmp_path, binary, tcp):
        async with started(tmp_path, binary, tcp=tcp) as server:
            link = link_to(server.url.replace(PASSWORD, "hidden"))
            with pytest.raises(ConfigError) as caught:
                await link.connect()
        assert str(caught.value) == (
            f"cannot connect: {link.url} refused the user name or password; correct the password "
            "in the URL ('redis://:password@host'), with %-escapes for / ? # @"
        )
        assert "hidden" not in str(caught.value)

    @on_every_server
    @on_both_addresses
    @pytest.mark.asyncio
    async def test_no_password(self, tmp_path, binary, tcp):
        async with started(tmp_path, binary, tcp=tcp) as server:
            link = link_to(server.url.replace(f":{PASSWORD}@", ""))
            with pytest.raises(ConfigError, match="requires a password, but the URL has none"):
                await link.connect()

    @on_every_server
    @pytest.mark.asyncio
    async def test_a_needless_password_is_ignored(self, tmp_path, binary):
        async with (
            started(tmp_path, binary) as server,
            connected(link_to(server.url)) as client,
        ):
            await client.ask("CONFIG", "SET", "requirepass", "")
            async with connected(link_to(server.url)) as other:
                assert await other.ask("PING") == "PONG"

    @pytest.mark.asyncio
    async def test_dead_port(self):
        port = free_port()
        with pytest.raises(UnavailableError) as caught:
            await link_to(f"redis://:{PASSWORD}@127.0.0.1:{port}").connect()
        assert str(caught.value) == (
            f"cannot connect: redis://:***@127.0.0.1:{port}/0 refused the connection; "
            "start the server there, or correct the address"
        )

    @pytest.mark.asyncio
    async def test_missing_socket(self, tmp_path):
        with pytest.raises(UnavailableError, match="has no socket at that path"):
            await link_to(f"unix://{tmp_path}/none").connect()

    @on_every_server
    @pytest.mark.asyncio
    async def test_no_tls_there(self, tmp_path, binary):
        async with started(tmp_path, binary) as server:
            link = link_to(server.url.replace("redis:", "rediss:"))
            with pytest.raises((ConfigError, UnavailableError)) as caught:
                await link.connect()
            assert str(link.url) in str(caught.value)

    @on_every_server
    @on_both_addresses
    @pytest.mark.asyncio
    async def test_a_hung_server_costs_the_timeout(self, tmp_path, binary, tcp):
        async with started(tmp_path, binary, tcp=tcp) as server:
            link = link_to(server.url, timeout_s=60)
            os.kill(server.pid, signal.SIGSTOP)
            begin = time.monotonic()
            try:
                with pytest.raises(UnavailableError, match="did not answer in time"):
                    await link.connect(timeout_s=0.3)
            finally:
                os.kill(server.pid, signal.SIGCONT)
            assert 0.2 < time.monotonic() - begin < 5

    @pytest.mark.asyncio
    async def test_the_timeout_also_covers_the_choice_of_the_database(self):
        async with answering(greet) as port:
            link = link_to(f"redis://:{PASSWORD}@127.0.0.1:{port}/1", timeout_s=0.5)
            with pytest.raises(UnavailableError, match="did not answer in time"):
                await link.connect()

    @on_every_server
    @pytest.mark.asyncio
    async def test_cancelling_passes_through(self, tmp_path, binary):
        async with started(tmp_path, binary) as server:
            os.kill(server.pid, signal.SIGSTOP)
            try:
                task = asyncio.create_task(link_to(server.url, 60).connect())
                await asyncio.sleep(0.1)
                task.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await task
            finally:
                os.kill(server.pid, signal.SIGCONT)

    @on_every_server
    @pytest.mark.asyncio
    async def test_error_messages_of_real_servers(self, tmp_path, binary):
        extra = ["replica-read-only yes", "rename-command FLUSHALL ''"]
        async with (
            started(tmp_path, binary, *extra) as server,
            connected(link_to(server.url)) as client,
        ):
            url = parse_store_url(server.url)
            write = "return redis.call('SET', KEYS[1], '1')"

            async def refused(kind, text, *command):
                with pytest.raises(kind, match=text), redis_errors(url, "try"):
                    await client.ask(*command)

            await refused(ConfigError, "does not know the command NOSUCH", "NOSUCH")
            await refused(ConfigError, "does not know the command FLUSHALL", "FLUSHALL")
            lua = "return redis.call('NOSUCH')"
            await refused(ConfigError, "does not know the command", "EVAL", lua, 0)
            await refused(ConfigError, "has no database of that number", "SELECT", 99)
            await client.ask("CONFIG", "SET", "min-replicas-to-write", 1)
            await refused(UnavailableError, "fewer working replicas", "SET", KEY, 1)
            if binary.version >= (6, 2, 7):  # older ones do it
                await refused(UnavailableError, "fewer working replicas", "EVAL", write, 1, KEY)
            await client.ask("CONFIG", "SET", "min-replicas-to-write", 0)
            await client.ask("CONFIG", "SET", "maxmemory", 1)
            await refused(UnavailableError, "is out of memory", "SET", KEY, 1)
            await refused(UnavailableError, "is out of memory", "EVAL", write, 1, KEY)
            await client.ask("CONFIG", "SET", "maxmemory", 0)
            await client.ask("REPLICAOF", "127.0.0.1", 1)
            await refused(UnavailableError, "is a read-only replica", "SET", KEY, 1)
            await refused(UnavailableError, "is a read-only replica", "EVAL", write, 1, KEY)
            await client.ask("REPLICAOF", "NO", "ONE")
            await client.ask("ACL", "SETUSER", "weak", "on", ">pw", "+ping")
            async with connected(link_to(f"redis://weak:pw@127.0.0.1:{port_of(server)}")) as weak:
                with (
                    pytest.raises(ConfigError, match="the necessary permissions"),
                    redis_errors(url, "try"),
                ):
                    await weak.ask("GET", KEY)
                await client.ask("ACL", "SETUSER", "weak", "+eval")
                read = "return redis.call('GET', KEYS[1])"
                for missing in ((), ("+get",)):  # the command, then the key
                    await client.ask("ACL", "SETUSER", "weak", *missing)
                    with (
                        pytest.raises(ConfigError, match="the necessary permissions"),
                        redis_errors(url, "try"),
                    ):
                        await weak.ask("EVAL", read, 1, KEY)

    @on_every_server
    @pytest.mark.asyncio
    async def test_a_busy_server(self, tmp_path, binary):
        async with (
            started(tmp_path, binary, "lua-time-limit 10") as server,
            connected(link_to(server.url, timeout_s=20)) as busy,
            connected(link_to(server.url, timeout_s=20)) as client,
        ):
            loop = asyncio.create_task(busy.ask("EVAL", "while true do end", 0))
            messages = []
            deadline = time.monotonic() + PATIENCE_S
            while not messages:  # the script may not have begun
                assert time.monotonic() < deadline
                try:
                    with redis_errors(parse_store_url(server.url), "write"):
                        await client.ask("SET", KEY, 1)
                except UnavailableError as error:
                    messages.append(str(error))
            assert "is busy with a long-running script" in messages[0]
            await client.ask("SCRIPT", "KILL")
            with pytest.raises(ReplyError):
                await loop

    @pytest.mark.parametrize(
        ("error", "kind", "text"),
        [
            (ReplyError("LOADING x"), UnavailableError, "loading"),
            (
                ReplyError("MOVED 1 h:1"),
                ConfigError,
                r"belongs to a Redis Cluster.* use redis\+cluster://",
            ),
            (ReplyError("MISCONF Errors"), UnavailableError, "cannot write to its"),
            (
                ReplyError(
                    "ERR Error running script (call to f_1): @user_script:1: -READONLY You can't"
                ),
                UnavailableError,
                "is a read-only replica",
            ),
            (
                ReplyError("WRONGTYPE Operation"),
                UnavailableError,
                r"with a different type \(\"WRONGTYPE Operation\"\)",
            ),
            (ConnectionResetError(), UnavailableError, "closed the connection"),
            (ProtocolError("x"), UnavailableError, "does not speak .* TLS needs rediss://"),
            (TimeoutError(), UnavailableError, "did not answer in time"),
            (socket.gaierror(-2, "x"), UnavailableError, "host name that cannot be resolved"),
            (PermissionError(13, "x"), ConfigError, "that this user may not use"),
        ],
        ids=lambda value: type(value).__name__ if isinstance(value, Exception) else "",
    )
    def test_each_has_a_meaning(self, error, kind, text):
        url = parse_store_url(f"redis://:{PASSWORD}@h")
        pattern = rf"^cannot read: redis://:\*\*\*@h:6379/0 .*{text}"
        with pytest.raises(kind, match=pattern) as got, redis_errors(url, "read"):
            raise error
        assert got.value.__cause__ is error
        assert got.value.hint

    def test_a_moved_slot_of_a_cluster_needs_no_new_setting(self):
        url = parse_store_url("redis+cluster://h")
        with pytest.raises(UnavailableError, match="connect again"), redis_errors(url, "read"):
            raise ReplyError("MOVED 1 h:1")

    def test_other_errors_pass_through(self):
        with pytest.raises(KeyError), redis_errors(parse_store_url("redis://h"), "read"):
            raise KeyError


class TestPreflight:
    """Server settings that are problems."""

    @on_every_server
    @pytest.mark.asyncio
    async def test_facts(self, tmp_path, binary):
        async with started(tmp_path, binary) as server, connected(link_to(server.url)) as client:
            facts = await preflight(client)
            assert (facts.product, facts.version) == (binary.name, binary.version)
            assert facts.run_id == (await preflight(client)).run_id
            assert facts == ServerFacts(
                product=facts.product,
                version=facts.version,
                run_id=facts.run_id,
                role="primary",
                connected_replicas=0,
                maxmemory_bytes=0,
                maxmemory_policy="noeviction",
                appendonly=True,
                appendfsync="always",
                uptime_s=facts.uptime_s,
                connections_max=facts.connections_max,
            )
            assert problems(facts) == []

    @on_every_server
    @pytest.mark.asyncio
    async def test_bad_settings_are_seen(self, tmp_path, binary):
        extra = ["maxmemory 64mb", "maxmemory-policy allkeys-lru", "rename-command CONFIG ''"]
        async with (
            started(tmp_path, binary, *extra, "appendonly no") as server,
            connected(link_to(server.url)) as client,
        ):
            await client.ask("REPLICAOF", "127.0.0.1", 1)
            facts = await preflight(client)
        assert facts.appendfsync == ""
        assert facts.maxmemory_bytes == 64 * 1024 * 1024
        assert problems(facts) == [
            ServerProblem(
                "error",
                "the server is a replica and accepts no writes",
                "give the URL of the primary, or of its Sentinels",
            ),
            ServerProblem(
                "error",
                "the server evicts keys when its memory is full (allkeys-lru)",
                "set maxmemory-policy noeviction",
            ),
            ServerProblem(
                "warning",
                "the server does not log writes, so a crash loses the latest ones",
                "set appendonly yes and appendfsync always",
            ),
        ]

    def test_eviction_without_a_limit_and_a_new_enough_server_are_no_problem(self):
        assert problems(facts_of(version=(6, 2, 0), maxmemory_policy="allkeys-lru")) == []

    def test_a_log_that_is_synced_late_is(self):
        (problem,) = problems(facts_of(appendfsync="everysec"))
        assert problem.hint == "set appendfsync always"

    def test_a_primary_that_would_write_alone_is(self):
        (problem,) = problems(facts_of(connected_replicas=1))
        assert "min-replicas-to-write 1" in problem.hint

    @pytest.mark.parametrize(("replicas", "safe"), [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)])
    def test_one_that_would_write_with_a_minority_is(self, replicas, safe):
        for number in range(replicas + 1):
            given = {"needs_replicas": number > 0, "replicas_to_write": number}
            flaws = problems(facts_of(connected_replicas=replicas, **given))
            assert [flaw.level for flaw in flaws] == ["warning"] * (number < safe)
            assert all(f"set min-replicas-to-write {safe} " in flaw.hint for flaw in flaws)

    def test_an_old_server_is(self):
        assert problems(facts_of(version=(6, 0, 16))) == [
            ServerProblem("error", "the server is redis 6.0.16", "use 6.2 or newer")
        ]

    def test_one_that_ignores_its_missing_replicas_is(self):
        (problem,) = problems(facts_of(version=(6, 2, 6), needs_replicas=True))
        assert "min-replicas-to-write" in problem.text
        assert problems(facts_of(version=(6, 2, 7), needs_replicas=True)) == []


def facts_of(**changed):
    return ServerFacts(
        **{
            "product": "redis",
            "version": (7, 0, 0),
            "run_id": "r",
            "role": "primary",
            "connected_replicas": 0,
            "maxmemory_bytes": 0,
            "maxmemory_policy": "noeviction",
            "appendonly": True,
            "appendfsync": "always",
            "uptime_s": 1,
            **changed,
        }
    )
