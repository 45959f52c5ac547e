"""An ordinary test, which knows nothing of peerupgrade. Set PEERUPGRADE_STANDALONE=true for it."""

from uuid import uuid4

from app import app
from fastapi.testclient import TestClient


def test_deposits_add_up():
    with TestClient(app) as client:
        account = client.post(f"/accounts?holder={uuid4()}").json()
        client.post(f"/accounts/{account['id']}?amount=7")
        assert client.post(f"/accounts/{account['id']}?amount=1").json() == account | {"balance": 8}
