"""A Celery application that starts its node at its import, as programs did without `add_node`."""

import os

from celery import Celery
from upgrades import node

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


@app.task
@node.guard_sync()
def price():
    return "150" if node.is_active("cents") else "1.50"


node.start_in_thread()
