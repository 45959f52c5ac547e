"""The test of an endpoint."""

from fastapi.testclient import TestClient
from fastapi_app import app, node

from peerupgrade.testing import acting_at, stand_alone

stand_alone(node)


def test_a_note_has_a_link_once_every_node_has_2_0():
    with TestClient(app) as client:
        with acting_at(node, "1.0"):
            client.put("/notes/monday?text=milk")
            assert client.get("/notes/monday").json() == {"text": "milk"}
        assert client.get("/notes/monday").json() == {"text": "milk", "link": "/notes/monday"}
