import os

from peerupgrade import Node, Settings
from peerupgrade.integrations.alembic import Schema

node = Node(Settings.from_env(cluster="bank", ephemeral=True, changes=["owner", "cents", "no-fax"]))
Schema(node, os.environ["DATABASE_URL"], "migrations")
