"""Run these with `PEERUPGRADE_STANDALONE=true python manage.py test`."""

from django.test import TestCase


class Scores(TestCase):
    def test_points_add_up(self):
        self.client.post("/score/ann/7")
        assert self.client.post("/score/ann/1").json() == {"name": "ann", "points": 8}

    async def test_under_asgi(self):
        response = await self.async_client.post("/score/bob/2")
        assert response.json() == {"name": "bob", "points": 2}
