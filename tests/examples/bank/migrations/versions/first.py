import sqlalchemy as sa
from alembic import op

revision, down_revision = "first", None


def upgrade():
    op.create_table(
        "account",
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("name", sa.String, nullable=False, index=True, unique=True),
        sa.Column("euros", sa.Integer, nullable=False),
        sa.Column("fax", sa.String, nullable=False),
    )
