"""Opens an ordinary redis-py client, to examine the store as other programs see it.

The client is set up to repeat no command. A node's own connections (see `line`) are faster, but
serve only its own requests.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import NoPermissionError, OutOfMemoryError, RedisError

from peerupgrade.adapters.redis.connect import RedisLink
from peerupgrade.adapters.redis.errors import ReplyError

# The library removes these codes from the text of a reply.
_CODES: Mapping[type[RedisError], str] = {NoPermissionError: "NOPERM", OutOfMemoryError: "OOM"}


@asynccontextmanager
async def open_client(link: RedisLink) -> AsyncIterator[Redis]:
    """Open a redis-py client for the store's primary server, for one `async with` block.

    Call this inside a `redis_errors` block, which turns Redis errors into errors for users.

    Raises:
        ReplyError: The server refused a command.
    """
    url, address = link.url, await link.find_primary()
    # Older releases of redis-py do not have this argument.
    authorities: dict[str, Any] = {"ssl_ca_path": url.ca_path} if url.ca_path else {}
    client = Redis(
        host=address[0] if address else "",
        port=address[1] if address else 0,
        unix_socket_path=None if address else url.path,
        ssl=url.tls,
        ssl_ca_certs=url.ca_file or None,
        ssl_certfile=url.certificate_file or None,
        ssl_keyfile=url.key_file or None,
        ssl_cert_reqs="required" if url.checks_certificate else "none",
        ssl_check_hostname=url.checks_name,
        ssl_min_version=url.tls_version_min,
        ssl_ciphers=url.ciphers or None,
        **authorities,
        username=url.username or None,
        password=url.password or None,
        db=url.db,
        decode_responses=True,
        protocol=2,
        single_connection_client=True,
        socket_timeout=link.timeout_s,
        retry=Retry(NoBackoff(), 0),
    )
    async with client:
        try:
            yield client
        except RedisError as error:
            code = _CODES.get(type(error), "")
            raise ReplyError(f"{code} {error}".strip()) from error
