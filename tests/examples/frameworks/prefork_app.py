"""Several worker processes, each a member of the cluster.

uvicorn prefork_app:app --workers 4
gunicorn prefork_app:app --workers 4 --worker-class uvicorn_worker.UvicornWorker
"""

from fastapi import FastAPI

import peerupgrade
from peerupgrade.integrations.asgi import NodeMiddleware
from peerupgrade.integrations.prefork import worker_settings

settings = worker_settings(peerupgrade.Settings(name="web-6", cluster="shop", installed="2.0"))
node = peerupgrade.Node(settings)
app = FastAPI()
app.add_middleware(NodeMiddleware, node=node)


@app.get("/worker")
async def worker() -> str:
    return settings.name
