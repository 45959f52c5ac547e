# celery_app.py
import os

from celery import Celery
from upgrades import node

from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.celery import add_node

app = Celery(broker=os.environ.get("REDIS_URL"))  # CHANGE: your application and its configuration

backlog = Backlog(node)
add_node(app, node, backlog)
