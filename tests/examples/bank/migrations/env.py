import asyncio
import os

from alembic import context
from app import Base
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import create_async_engine


def migrate(connection):
    context.configure(connection=connection, target_metadata=Base.metadata)
    with context.begin_transaction():
        context.run_migrations()


async def main():
    async with create_async_engine(
        os.environ["DATABASE_URL"], poolclass=NullPool
    ).connect() as connection:
        await connection.run_sync(migrate)


asyncio.run(main())
