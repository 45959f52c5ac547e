from peerupgrade.integrations.alembic import remove_column

revision, down_revision = "no_fax", "cents"
release, phase = "no-fax", "expand"


def upgrade():
    remove_column("account", "fax", default="''")
