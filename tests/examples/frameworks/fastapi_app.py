"""FastAPI: a collection with two formats, and a gate."""

from fastapi import FastAPI, HTTPException

import peerupgrade
from peerupgrade.integrations.asgi import NodeMiddleware

node = peerupgrade.Node(peerupgrade.Settings(name="web-1", cluster="shop", installed="2.0"))
notes = node.collection("notes")
notes.format("1.0")  # a string
notes.format("2.0", upgrade=lambda text: {"text": text}, downgrade=lambda note: note["text"])

app = FastAPI()
app.add_middleware(NodeMiddleware, node=node)


@app.put("/notes/{key}")
async def write(key: str, text: str) -> None:
    await notes.put(key, {"text": text})


@app.get("/notes/{key}")
async def read(key: str) -> dict[str, str]:
    record = await notes.get(key)
    if record is None:
        raise HTTPException(404)
    if node.is_active("2.0"):
        return {"text": record.value["text"], "link": f"/notes/{key}"}
    return record.value
