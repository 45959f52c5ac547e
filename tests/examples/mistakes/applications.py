"""Thirteen usual mistakes between two releases, each with its correction."""

import json
import os
import pickle
from enum import Enum

from kit import RELEASE, Application, enqueue, get, pick, sql, store


class Items(Application):
    def write(self, price):
        sql("INSERT INTO item (name, price) VALUES ('tea', ?)", price)

    def read(self):
        return sql("SELECT price FROM item")[-1][0]


class DroppedColumn(Items):
    migration = pick(old=[], broken=["ALTER TABLE item DROP name"], corrected=[])

    if RELEASE != "old":

        def write(self, price):
            sql("INSERT INTO item (price) VALUES (?)", price)


class RenamedColumn(Items):
    migration = pick(
        old=[],
        broken=["ALTER TABLE item RENAME price TO cost"],
        corrected=["ALTER TABLE item ADD cost int"],
    )

    def write(self, price):
        values = pick(
            old="(price) VALUES (?)",
            broken="(cost) VALUES (?)",
            corrected="(price, cost) VALUES (?1, ?1)",
        )
        sql(f"INSERT INTO item {values}", price)

    def read(self):
        column = pick(old="price", broken="cost", corrected="coalesce(cost, price)")
        return sql(f"SELECT {column} FROM item")[-1][0]


class RequiredColumn(Items):
    migration = pick(
        old=[],
        broken=[
            "ALTER TABLE item RENAME TO earlier",
            "CREATE TABLE item (name text, price int, stock int NOT NULL)",
            "INSERT INTO item SELECT *, 0 FROM earlier",
        ],
        corrected=["ALTER TABLE item ADD stock int NOT NULL DEFAULT 0"],
    )

    if RELEASE != "old":

        def write(self, price):
            sql("INSERT INTO item VALUES ('tea', ?, 1)", price)


class EnumValue(Items):
    Kind = Enum("Kind", "tea" if RELEASE == "old" else "tea coffee")

    def write(self, price):
        sql(
            "INSERT INTO item VALUES (?, ?)",
            pick(old="tea", broken="coffee", corrected="tea"),
            price,
        )

    def read(self):
        return [price for kind, price in sql("SELECT * FROM item") if self.Kind[kind]][-1]


class ChangedUnit(Items):
    """No request fails, so only the check can notice this one."""

    factor = pick(old=1, broken=100, corrected=1)

    def write(self, price):
        super().write(price * self.factor)

    def read(self):
        return super().read() / self.factor


class RefusedSchema(Items):
    """The correction leaves the number alone, because the old release can ignore the column."""

    _add = "ALTER TABLE item ADD note text"
    migration = pick(old=[], broken=[_add, "PRAGMA user_version = 1"], corrected=[_add])

    def serve(self):
        if RELEASE == "old" and sql("PRAGMA user_version") != [(0,)]:
            raise SystemExit("the database is newer than this release")
        super().serve()


class ChangedJson(Application):
    def write(self, price):
        keys = pick(old=["price"], broken=["amount"], corrected=["price", "amount"])
        store().set("item", json.dumps(dict.fromkeys(keys, price)))

    def read(self):
        item = json.loads(store().get("item"))
        return item["price"] if RELEASE == "old" else item.get("amount") or item["price"]


class Price(int):
    pass


if RELEASE != "old":

    class Money:
        Price = Price

    Price.__qualname__ = "Money.Price"


class MovedClass(Application):
    key = pick(old="price", broken="price", corrected="price:2")

    def read(self):
        store().set(self.key, pickle.dumps(Price(7)), nx=True)
        return pickle.loads(store().get(self.key))

    def write(self, price):
        store().set(self.key, pickle.dumps(Price(price)))


class SessionFormat(Application):
    def write(self, user):
        self.cookie = pick(old=f"{user}", broken=f"v2.{user}", corrected=f"{user}")

    def read(self):
        return int(self.cookie if RELEASE == "old" else self.cookie.removeprefix("v2."))


class JobArgument(Application):
    def write(self, price):
        enqueue("bill", *pick(old=[price], broken=[price, "EUR"], corrected=[price]))

    def read(self):
        return int(store().blpop("bills", 60)[1])

    if RELEASE == "old":

        def bill(self, price):
            store().rpush("bills", price)
    else:

        def bill(self, price, currency="EUR"):
            store().rpush("bills", price)


class RemovedJob(Items):
    """The check does not wait for the job."""

    def write(self, price):
        super().write(price)
        if RELEASE == "old":
            enqueue("send_fax")

    if RELEASE != "broken":

        def send_fax(self):
            store().incr("faxes")


class HashedFile(Application):
    hashes = pick(old=[3141], broken=[2718], corrected=[3141, 2718])

    def page(self):
        return f"static/{self.hashes[-1]}"

    def prepare(self):
        if RELEASE == "corrected":  # it uploads its files to a place that both releases read
            store().sadd("uploaded", *self.hashes)

    def static(self, digest):
        if digest not in self.hashes and not store().sismember("uploaded", digest):
            raise FileNotFoundError

    def check(self):
        get(get("page"))


class OpenGate(Application):
    """Its node reads no variables of peerupgrade, and has the default bake time."""

    def serve(self):
        from peerupgrade import Node, Settings

        changes = [] if RELEASE == "old" else ["cents"]
        self.node = Node(Settings(store=os.environ["REDIS_URL"], ephemeral=True, changes=changes))
        self.node.start_in_thread()
        super().serve()

    def write(self, price):
        is_open = RELEASE != "old" and self.node.is_active("cents")
        store().set("item", json.dumps({"cents": price * 100} if is_open else {"euros": price}))

    def read(self):
        item = json.loads(store().get("item"))
        return item["cents"] / 100 if RELEASE == "corrected" and "cents" in item else item["euros"]
