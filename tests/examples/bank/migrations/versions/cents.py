from peerupgrade.integrations.alembic import replace_column

revision, down_revision = "cents", "owner"
release, phase = "cents", "expand"


def upgrade():
    replace_column("account", "euros", "cents", up="euros * 100", down="cents / 100")
