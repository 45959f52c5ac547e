from peerupgrade.integrations.alembic import replace_column

revision, down_revision = "owner", "first"
release, phase = "owner", "expand"


def upgrade():
    replace_column("account", "name", "owner")
