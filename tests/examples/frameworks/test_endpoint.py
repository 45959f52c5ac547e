"""The test of an endpoint."""

from fastapi.testclient import TestClient
from fastapi_app import app, node


def test_a_note_has_a_link_once_every_node_has_2_0():
    with TestClient(app) as client:  # without `with`, the node does not run all the time
        client.put("/notes/monday?text=milk")
        client.portal.call(node.wait_settled, "2.0")
        assert client.get("/notes/monday").json() == {"text": "milk", "link": "/notes/monday"}
