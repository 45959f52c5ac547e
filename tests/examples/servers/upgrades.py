"""The node of all programs in this directory, which `tests/integrations/test_servers.py` runs."""

import peerupgrade

node = peerupgrade.Node(
    peerupgrade.Settings.from_env(cluster="shop", ephemeral=True, changes=["note-titles", "cents"])
)
notes = node.collection("notes")
notes.format("0")
