"""An aiohttp application with a node."""

import sys

from aiohttp import web
from upgrades import node
from work import start_up, work

from peerupgrade.integrations.aiohttp import add_node


async def view(request):
    work(*request.match_info.values())
    return web.Response()


async def on_startup(_app):
    start_up()


app = web.Application()
app.router.add_get("/{action}/{key}", view)
app.on_startup.append(on_startup)
add_node(app, node)
web.run_app(app, host="127.0.0.1", port=int(sys.argv[1]))
