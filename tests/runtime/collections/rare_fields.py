"""The part of a generated history in which few records use the field that a release has brought.

Each format of the collection `orders` adds a coupon, which its `downgrade` leaves out. An order is
written only once, and its key names the coupon that it was given. The model lets a coupon disappear
only if an output of that very rollback has named it.
"""

from contextlib import suppress
from functools import partial
from itertools import pairwise

from peerupgrade.core.data.rehearsal import END, Part
from peerupgrade.errors import RefusedError, UnavailableError

_ORDINARY_ORDERS = 8


def _with_field(name, order):
    return order | {name: None}


def _without_field(name, order):
    return {key: value for key, value in order.items() if key != name}


def declare_orders(release, node):
    orders = node.collection("orders")
    orders.format(f"{release.formats[0]}.0")
    for _, newer in pairwise(release.formats):
        name = f"coupon_{newer}"
        orders.format(
            f"{newer}.0",
            upgrade=partial(_with_field, name),
            downgrade=partial(_without_field, name),
        )


class RareFields:
    def __init__(self, rng):
        self._rng = rng
        self._written = 0
        self._excused = set()  # the keys of orders whose loss an output has named

    async def write(self, node, release):
        """Write a few orders, of which one has the newest coupon; the cluster must be at rest."""
        name, batch = f"coupon_{release.formats[-1]}", node.collection("orders").batch()
        self._written += 1
        for number in range(_ORDINARY_ORDERS):
            batch.put(f"ordinary {number}", {name: None})
        batch.put(f"{name} {self._written}", {name: "given"})
        with suppress(UnavailableError):  # the model goes by the orders that exist
            await batch.commit()

    async def before_rollback(self, node, release, version):
        """Let the operator look at a preview, and let a customer use a coupon before or after."""
        is_early = self._rng.random() < 0.5
        if is_early:
            await self.write(node, release)
        with suppress(RefusedError):  # the old format is deleted
            named = await self._preview(node, version)
            self._excused |= {key for key in await self._coupons(node) if key.split()[0] in named}
        if not is_early:
            await self.write(node, release)

    async def _preview(self, node, version):
        report = await node.operations.report()
        wanted = (await node.operations.read_scheme()).parse(version)
        named, part = set(), Part()
        while part.cursor != END and "orders" in report.snapshot.parts:
            tried = await node.operations.shared_data.rehearse_part(
                report.snapshot, wanted, report.liveness, "orders", part
            )
            named, part = named | tried.unkept, Part(tried.cursor)
        return named

    async def after_rollback(self, node):
        """Let the operator read what the history says about the conversion that has just ended."""
        entries = await node.operations.history(100)
        said = next(one["inputs"] for one in entries if one["kind"] == "converted back")
        assert "given" not in said, f"the history shows a value: {said}"
        self._excused |= {
            key for key in await self._coupons(node) if key.split()[0] in said.split()
        }

    async def check(self, node):
        for key, is_kept in (await self._coupons(node)).items():
            assert is_kept or key in self._excused, f"no output has named the loss of {key}"

    async def _coupons(self, node):
        """Return for each order with a coupon whether the coupon is still there."""
        return {
            record.key: record.value.get(record.key.split()[0]) == "given"
            async for record in node.collection("orders").scan()
            if record.key.startswith("coupon")
        }
