"""Servers in the test's own process."""

import asyncio
import contextlib
from asyncio.selector_events import BaseSelectorEventLoop

HELLO = b"%1\r\n+proto\r\n:3\r\n"  # the least that redis-py accepts


async def greet(reader, writer):
    """Answer the login of a client, as a Redis server does."""
    if await reader.read(1000):
        writer.write(HELLO)


def close_late_connections():
    """Close a connection whose server ends between accepting and serving it.

    asyncio leaves it to the garbage collector, whose warning then fails whichever test is running.
    """
    serve = BaseSelectorEventLoop._accept_connection2

    async def serve_or_close(loop, protocol, connection, extra, tls, server, *more, **named):
        if server.is_serving():
            await serve(loop, protocol, connection, extra, tls, server, *more, **named)
        else:
            connection.close()

    BaseSelectorEventLoop._accept_connection2 = serve_or_close


async def stop_listening(server):
    """Close a server, and wait until all connections that it has accepted reach its handler."""
    server.close()
    for _ in range(5):
        await asyncio.sleep(0)


@contextlib.asynccontextmanager
async def answering(handler, **options):
    """Run a server, and yield its port; its connections are closed when it ends."""
    writers = []

    async def serve(reader, writer):
        writers.append(writer)
        await handler(reader, writer)

    server = await asyncio.start_server(serve, "127.0.0.1", 0, **options)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        await stop_listening(server)
        for writer in writers:
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()
