# The node of each process of your application. Change only the lines marked CHANGE.
import os

import peerupgrade

CLUSTER = "shop"  # CHANGE: the name of your application; PEERUPGRADE_CLUSTER overrides it
CHANGES: list[str] = []  # CHANGE: append a name for each change that needs a gate

# The image of peerupgrade sets this for an agent, but this node opens no port.
os.environ.pop("PEERUPGRADE_LISTEN", None)

# Variables such as PEERUPGRADE_STORE give the other settings.
settings = peerupgrade.Settings.from_env(cluster=CLUSTER, ephemeral=True, changes=CHANGES)
node = peerupgrade.Node(settings)

# from peerupgrade.integrations.django import node_middleware  # CHANGE: uncomment for Django
# middleware = node_middleware(node, unguarded={"/health"})  # CHANGE: the same, with your probes
