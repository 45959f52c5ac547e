"""A request for every endpoint, and a real client at a real server to send it."""

import contextlib

from aiohttp.test_utils import TestClient, TestServer
from fake_node import tokens

from peerupgrade.api.server import make_app

PUBLIC = ["/livez", "/readyz", "/guide", "/guide/store", "/ui", "/ui/app.js", "/ui/app.css"]
QUESTIONS = [
    "/metrics",
    "/openapi.json",
    "/v1/node",
    "/v1/cluster",
    "/v1/members",
    "/v1/topology",
    "/v1/why",
    "/v1/history",
    "/v1/raises",
    "/v1/raises/picture",
    "/v1/acting",
    "/v1/events",
    "/v1/board",
    "/ui/plain",
    "/v1/doctor",
    "/v1/can-deploy?version=2.0&lowest_supported=1.0",
    "/v1/upgrade",
    "/v1/upgrade/timeline",
]
COMMANDS = {
    "/v1/notify": {"by": "ann"},
    "/v1/hold": {"by": "ann", "reason": "closing"},
    "/v1/release": {"by": "ann"},
    "/v1/freeze/add": {"period": "2099-01-01..2099-01-02", "by": "ann", "reason": "sales"},
    "/v1/freeze/remove": {"period": "2099-01-01..2099-01-02", "by": "ann"},
    "/v1/exclude": {"name": "n2", "by": "ann", "reason": "gone", "confirm_stopped": True},
    "/v1/slot/take": {"name": "n2", "by": "ann", "budget": 2},
    "/v1/slot/return": {"name": "n2", "by": "ann", "outcome": "unused"},
    "/v1/resign": {},
    "/v1/away": {"away": True},
    "/v1/data/pause": {"by": "ann", "reason": "peak"},
    "/v1/data/resume": {"by": "ann"},
    "/v1/data/skip-migration": {"version": "2.0", "name": "fill", "by": "ann"},
    "/v1/data/run-migration": {"version": "2.0", "name": "fill", "by": "ann"},
    "/v1/data/rehearse": {"version": "2.0", "collection": "notes"},
    "/v1/data/resolve": {"collection": "notes", "action": "skip", "by": "ann"},
    "/v1/data/delete": {"collection": "notes", "formats": ["1.0"], "by": "ann"},
    "/v1/data/partitions": {"partitions": 2, "by": "ann"},
    "/v1/upgrade/rehearse": {"version": "2.0", "sample": 10},
    "/v1/upgrade/plan": {"version": "2.0", "lowest_supported": "1.0", "sample": 10},
    "/v1/rollback/plan": {"version": "0.9"},
    "/v1/rollback": {"version": "0.9", "by": "ann", "reason": "slow"},
    "/v1/downgrade/plan": {"version": "0.9"},
    "/v1/downgrade/start": {"version": "0.9", "by": "ann", "reason": "slow"},
    "/v1/upgrade/start": {
        "version": "2.0",
        "by": "ann",
        "reason": "new",
        "strategy": {"budget": 2},
    },
    "/v1/task/start": {"by": "ann", "reason": "new certificate"},
    "/v1/upgrade/change": {"by": "ann", "strategy": {"canary": 1, "soak_s": 2.5}},
    "/v1/upgrade/pause": {"by": "ann", "reason": "peak"},
    "/v1/upgrade/resume": {"by": "ann"},
    "/v1/upgrade/retry": {"name": "n2", "by": "ann"},
    "/v1/upgrade/skip": {"name": "n2", "by": "ann", "reason": "broken"},
    "/v1/bake/end": {"by": "ann"},
    "/v1/upgrade/abort": {"by": "ann"},
}
BEARER = {"Authorization": "Bearer secret"}


@contextlib.asynccontextmanager
async def asking(node, *, token="secret", loopback=True):
    async with TestClient(TestServer(make_app(node, tokens(token), loopback))) as client:
        yield client


async def call(client, path, *, body=None, headers=BEARER, method=None):
    """Status and JSON of one request; a command if it has a body."""
    method = method or ("GET" if body is None else "POST")
    async with client.request(method, path, json=body, headers=headers) as response:
        assert response.content_type == "application/json"
        assert response.headers["Cache-Control"] == "no-store"
        return response.status, await response.json()
