"""The application of `celery_app.py`, with one more task."""

from celery_app import app, price
from upgrades import node
from work import start_up, work


@app.task
@node.guard_sync()
def job(action, key):
    work(action, key, price=price)


start_up()
