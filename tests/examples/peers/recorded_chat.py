"""Runs the chat of the guide under aiohttp or uvicorn, and records what it does in a shared file.

The record takes nothing from peerupgrade: a file lock shows whether the job runs twice. The startup
and one route are slow, as those of real services are.
"""

import asyncio
import fcntl
import json
import logging
import os
import sys
import time
from contextlib import asynccontextmanager
from contextvars import ContextVar

import aiohttp
import chat as guide
import uvicorn
from aiohttp import web
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

from peerupgrade.integrations.asgi import NodeMiddleware

server, name, version, port = sys.argv[1:]
RECORD = os.open("record", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
SLOW_S = 0.7
errors = ContextVar("errors")
send, job = guide.Chat.send, guide.Chat.report_departures


def record(kind, **facts):
    entry = {"kind": kind, "by": name, "at": time.monotonic(), **facts}
    os.write(RECORD, f"{json.dumps(entry)}\n".encode())


def note_error(entry):
    errors.get([]).append(entry.getMessage())
    return True


async def recorded_send(self, peer, message):
    errors.set([])
    began = time.monotonic()
    await send(self, peer, message)
    record("call", at=began, to=peer.name, message=message, errors=errors.get())


async def report_departures(self, epoch):
    lock = os.open("job-lock", os.O_WRONLY | os.O_CREAT)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        record("twice")
    record("job", epoch=epoch)
    try:
        await job(self, epoch)
    finally:
        await asyncio.sleep(0.2)
        os.close(lock)


async def warm_up(app=None):
    await asyncio.sleep(SLOW_S)
    record("start")


def run_aiohttp(chat):
    async def slow(request):
        record("slow")
        await asyncio.sleep(SLOW_S)
        return web.Response()

    app = guide.make_app(chat)
    app.router.add_get("/slow", slow)
    app.on_startup.append(warm_up)
    web.run_app(app, host="127.0.0.1", port=int(port), print=None)


def run_uvicorn(chat):
    @asynccontextmanager
    async def lifespan(app):
        await chat.node.peers()
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(2)) as chat.session:
            await warm_up()
            yield

    async def say(request):
        await chat.say(request.path_params["author"], (await request.body()).decode())
        return Response()

    async def hear(request):
        chat.receive(await request.json())
        return Response()

    async def slow(request):
        record("slow")
        await asyncio.sleep(SLOW_S)
        return Response()

    routes = [
        Route("/say/{author}", say, methods=["POST"]),
        Route("/peer", hear, methods=["POST"]),
        Route("/slow", slow),
    ]
    app = NodeMiddleware(Starlette(routes=routes, lifespan=lifespan), chat.node)
    uvicorn.run(app, host="127.0.0.1", port=int(port), log_level="warning")


logging.getLogger().addFilter(note_error)
guide.Chat.send, guide.Chat.report_departures = recorded_send, report_departures
(run_aiohttp if server == "aiohttp" else run_uvicorn)(guide.make_chat(name, version, int(port)))
