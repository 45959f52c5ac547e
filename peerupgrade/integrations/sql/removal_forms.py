"""Words the safe form of a revision that would remove a table or a column at once.

A contraction is postponed as a whole. So its label repairs only a revision that does nothing but
remove: the new release would lack whatever else the revision adds, renames or copies.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from peerupgrade.base.reading.footprint import Footprint, Name
from peerupgrade.integrations.sql import copies, fills
from peerupgrade.integrations.sql.tables import Tables


def safe_form(
    names: Collection[Name], own: Footprint, deploy: Sequence[Footprint], old: Tables, release: str
) -> str:
    """Say how to remove `names`, which the revision `own` of `deploy` removes from `old`.

    `release` is the one in the revision's label, or "" if it has none.
    """
    label = f'release, phase = "{release or "NAME"}"'
    contraction = (
        f'a revision of its own, with `{label}, "contract"`, which the cluster runs once the'
        " previous release is gone"
    )
    listing = "" if release else " Append NAME to `changes`."
    forms, plain = [], []
    for name in sorted(names):
        if call := _replacement(name, own, deploy, old):
            forms.append(
                f'call {call} in a revision with `{label}, "expand"`, instead of the operations'
                " on those two columns"
            )
        elif name in own.renamed:
            forms.append(f"keep the name {name} in the database, and rename only your model")
        elif name in own.added:
            forms.append(f"give the new {name} another name")
        elif _is_copied(name, deploy):
            forms.append(
                f"copy {name} with a trigger and a backfill (see `peerupgrade guide sql`), and move"
                f" its removal to {contraction}"
            )
        else:
            plain.append(str(name))
    does_more = own.added or own.altered or copies.writes_rows(own) or not own.is_complete
    if not (forms or release or does_more):
        return (
            f'write `{label}, "contract"` at its top, so that the cluster runs it once the previous'
            f" release is gone.{listing}"
        )
    if plain or not forms:
        what = f"the removal of {' and '.join(plain)}" if forms else "that"
        forms.append(f"move {what} to {contraction}")
    advice = "; and ".join(forms)
    return f"{advice}.{listing if label in advice else ''}"


def _replacement(name: Name, own: Footprint, deploy: Sequence[Footprint], old: Tables) -> str:
    """Return the call of `replace_column` for a column that is renamed or converted, or ""."""
    if not name.column:
        return ""
    for new, former in own.renamed_to.items():
        if former == name and new in own.added - own.removed and new not in old:
            unchanged = fills.Fill(new, frozenset([name]), name.column)
            return fills.replacement(unchanged, name, own.types.get(new, ""))
    types = {new: type_ for one in deploy for new, type_ in one.types.items()}
    added = {new for one in deploy for new in one.added if new.column and new not in old}
    found = [fill for new in added for one in deploy if (fill := fills.fill_of(one, new, old))]
    users = {fill.column: fill for fill in found if name in fill.sources}
    if len(users) != 1 or not _is_copied(name, deploy):
        return ""
    (fill,) = users.values()
    return fills.replacement(fill, name, types.get(fill.column, "")) if fill.original else ""


def _is_copied(name: Name, deploy: Sequence[Footprint]) -> bool:
    """Return True if the deploy copies `name`, and no trigger passes on later writes."""
    is_synced = any(copies.syncs(one, name) for one in deploy)
    return not is_synced and any(copies.copies(one, name) for one in deploy)
