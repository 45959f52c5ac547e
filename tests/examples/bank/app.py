"""A bank with FastAPI and async SQLAlchemy, after three changes of its table. It has no gate."""

import os

from fastapi import FastAPI
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column
from upgrades import node

from peerupgrade.integrations.asgi import NodeMiddleware


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "account"

    id: Mapped[int] = mapped_column(primary_key=True)
    owner: Mapped[str] = mapped_column(index=True, unique=True)
    cents: Mapped[int] = mapped_column(default=0)

    def shown(self):
        return {"id": self.id, "holder": self.owner, "balance": self.cents / 100}


sessions = async_sessionmaker(create_async_engine(os.environ["DATABASE_URL"]))
app = FastAPI()
app.add_middleware(NodeMiddleware, node=node)


@app.post("/accounts")
async def open_account(holder: str):
    async with sessions.begin() as session:
        session.add(account := Account(owner=holder))
        await session.flush()
        return account.shown()


@app.post("/accounts/{number}")
async def deposit(number: int, amount: int):
    async with sessions.begin() as session:
        account = await session.get_one(Account, number, with_for_update=True)
        account.cents += amount * 100
        return account.shown()
