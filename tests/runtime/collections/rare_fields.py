"""The part of a generated history in which few records use the field that a release has brought.

Each format of the collection `orders` adds a coupon, which its `downgrade` leaves out. An order is
written only once, and its key names the coupon that it was given. The model lets a coupon disappear
only if the program or the operator has named it as lossy.
"""

from contextlib import suppress
from functools import partial
from itertools import count, pairwise

from peerupgrade.core.messages.requests import Resolve
from peerupgrade.core.model.ways import Act
from peerupgrade.errors import DataError, StaleVersionError, UnavailableError

_ORDINARY_ORDERS = 8


def _with_field(name, order):
    return order | {name: None}


def _without_field(name, order):
    return {key: value for key, value in order.items() if key != name}


def _is_lossy(format_):
    return format_ % 3 == 0


def declare_orders(release, node):
    orders = node.collection("orders")
    orders.format(f"{release.formats[0]}.0")
    for _, newer in pairwise(release.formats):
        name = f"coupon_{newer}"
        orders.format(
            f"{newer}.0",
            upgrade=partial(_with_field, name),
            downgrade=partial(_without_field, name),
            lossy=[name] if _is_lossy(newer) else [],
        )


class RareFields:
    def __init__(self):
        self._numbers = count()
        self._excused = set()  # the keys of orders whose loss was named

    async def write(self, node, release):
        """Write a few orders, of which one has the newest coupon. That may be refused."""
        name, batch = f"coupon_{release.formats[-1]}", node.collection("orders").batch()
        for number in range(_ORDINARY_ORDERS):
            batch.put(f"ordinary {number}", {name: None})
        batch.put(key := f"{name} {next(self._numbers)}", {name: "given"})
        if _is_lossy(release.formats[-1]):
            self._excused.add(key)
        # The model goes by the orders that exist.
        with suppress(UnavailableError, StaleVersionError, DataError):
            await batch.commit()

    async def accept_losses(self, node, report):
        """Let the operator run the command with which `why` offers to give a coupon up."""
        for way in (way for blocker in report.blockers for way in blocker.ways):
            if way.act == Act.RETRY_DATA and way.command.lossy:
                collection, fields = way.command.collection, list(way.command.lossy)
                assert collection == "orders", f"{collection} would lose {fields}"
                self._excused |= {k for k in await self._coupons(node) if k.split()[0] in fields}
                await node.operations.shared_data.accept_loss(collection, fields, "ann")
                await node.operations.submit(Resolve(collection, "", "retry", "ann"))
                return

    async def check(self, node):
        for key, is_kept in (await self._coupons(node)).items():
            assert is_kept or key in self._excused, f"nobody has named the loss of {key}"

    async def _coupons(self, node):
        """Return for each order with a coupon whether the coupon is still there."""
        return {
            record.key: record.value.get(record.key.split()[0]) == "given"
            async for record in node.collection("orders").scan()
            if record.key.startswith("coupon")
        }
