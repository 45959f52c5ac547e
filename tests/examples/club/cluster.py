import peerupgrade
from peerupgrade.integrations.django import migrate_after_deploy, node_middleware

node = peerupgrade.Node(peerupgrade.Settings.from_env(cluster="shop", ephemeral=True, changes=[]))
middleware = node_middleware(node)
migrate_after_deploy(node)
